//! `XGROUP` and `XACK`.

use bytes::Bytes;

use super::ids;
use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, ensure, excerpt};
use crate::stream::{GroupState, Stream};
use crate::subcommands::Subcommand;
use crate::transaction::Transaction;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        usage: "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
        arguments: 3..=usize::MAX,
        handler: create,
    },
    Subcommand { usage: "CREATECONSUMER <key> <group> <consumer>", arguments: 3..=3, handler: create_consumer },
    Subcommand { usage: "DELCONSUMER <key> <group> <consumer>", arguments: 3..=3, handler: delete_consumer },
    Subcommand { usage: "DESTROY <key> <group>", arguments: 2..=2, handler: destroy },
    Subcommand {
        usage: "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
        arguments: 3..=usize::MAX,
        handler: set_id,
    },
];

const NO_STREAM: Error = Error::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

/// Opens a group for a subcommand. `missing` is the error for a missing key.
pub(super) fn open(tx: &mut Transaction<'_>, key: &Bytes, name: &[u8], missing: Error) -> Result<(Stream, GroupState)> {
    let stream = Stream::open(tx, key)?;
    ensure(stream.exists(), missing)?;
    let no_group = || format!("NOGROUP No such consumer group '{}' for key name '{}'", excerpt(name), excerpt(key));
    let group = stream.group(tx, name)?.ok_or_else(no_group)?;
    Ok((stream, group))
}

fn parse_entries_read(args: &mut Args<'_>) -> Result<Option<u64>> {
    ensure(args.flag("entriesread"), Error::SYNTAX)?;
    let count = args.integer()?;
    ensure(count >= -1, Error::new("ERR value for ENTRIESREAD must be positive or -1"))?;
    Ok(u64::try_from(count).ok())
}

fn create(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, name, id, option_words) = (args.bytes()?, args.bytes()?, args.bytes()?, args.rest.len());
    let (mut make_stream, mut entries_read) = (false, None);
    while args.more() {
        if args.flag("mkstream") {
            make_stream = true;
        } else {
            entries_read = parse_entries_read(&mut args)?;
        }
    }
    let mut stream = Stream::open(tx, key)?;
    ensure(make_stream || stream.exists(), NO_STREAM)?;
    ensure(option_words <= 3, Error::SYNTAX)?;
    let last_id = if id == "$" { stream.metadata.last_id } else { ids::parse(id)? };
    ensure(stream.group(tx, name)?.is_none(), Error::new("BUSYGROUP Consumer Group name already exists"))?;
    stream.create_group(tx, name, last_id, entries_read)?;
    stream.save(tx)?;
    Ok(Reply::OK)
}

fn set_id(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, name, id) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let entries_read = if args.more() { parse_entries_read(&mut args)? } else { None };
    args.end()?;
    let (stream, group) = open(tx, key, name, NO_STREAM)?;
    let last_id = if id == "$" { stream.metadata.last_id } else { ids::parse_bound(id, 0)? };
    stream.save_with(tx, GroupState { last_id, entries_read, ..group })?;
    tx.wake(key);
    Ok(Reply::OK)
}

fn destroy(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let mut stream = Stream::open(tx, key)?;
    ensure(stream.exists(), NO_STREAM)?;
    let Some(group) = stream.group(tx, args.bytes()?)? else { return Ok(Reply::Integer(0)) };
    stream.destroy_group(tx, &group)?;
    stream.save(tx)?;
    tx.wake(key);
    Ok(Reply::Integer(1))
}

fn create_consumer(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let ((mut stream, group), name) = (open(tx, args.bytes()?, args.bytes()?, NO_STREAM)?, args.bytes()?);
    if stream.consumer(tx, &group, name)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    stream.see_consumer(tx, &group, name, 0)?;
    stream.save(tx)?;
    Ok(Reply::Integer(1))
}

fn delete_consumer(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (mut stream, mut group) = open(tx, args.bytes()?, args.bytes()?, NO_STREAM)?;
    let Some(consumer) = stream.consumer(tx, &group, args.bytes()?)? else { return Ok(Reply::Integer(0)) };
    stream.delete_consumer(tx, &mut group, &consumer)?;
    stream.save_with(tx, group)?;
    Ok(Reply::count(consumer.backlog.count))
}

pub(super) fn xack(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut stream = Stream::open(tx, args.bytes()?)?;
    let Some(mut group) = stream.group(tx, args.bytes()?)? else { return Ok(Reply::Integer(0)) };
    let mut acknowledged = 0;
    for id in ids::parse_all(args.rest)? {
        acknowledged += i64::from(stream.acknowledge(tx, &mut group, id)?);
    }
    stream.save_with(tx, group)?;
    Ok(Reply::Integer(acknowledged))
}
