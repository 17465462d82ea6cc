//! The commands without keys that scripts can call. Outside scripts, the front end serves them.

use super::listing;
use crate::args::Args;
use crate::command::{Command, frees, read};
use crate::error::{Error, Result, ensure};
use crate::keys::{DATABASES, PREFIX};
use crate::transaction::Transaction;
use crate::{Publication, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("dbsize", 1, listing::dbsize).keys_at(0, 0),
    read("echo", 2, ping).keys_at(0, 0),
    read("info", -1, info).keys_at(0, 0),
    read("keys", 2, listing::keys).keys_at(0, 0),
    read("ping", -1, ping).keys_at(0, 0),
    read("randomkey", 1, listing::randomkey).keys_at(0, 0),
    read("scan", -2, listing::scan).keys_at(0, 0),
    read("select", 2, select).keys_at(0, 0),
    read("time", 1, time).keys_at(0, 0),
    read("wait", 3, wait).keys_at(0, 0),
    // Publishing needs the permission to write a key of the channel's name.
    frees("publish", 3, |tx, args| publish(tx, args, false)),
    frees("spublish", 3, |tx, args| publish(tx, args, true)),
];

const MAX_CHANNEL_BYTES: usize = 1 << 10;

fn info(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(Reply::Verbatim(tx.ask("info", args.rest)?.first().cloned().unwrap_or_default()))
}

fn ping(_: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    match args.rest {
        [] => Ok(Reply::Status("PONG")),
        [message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(Error::arity(args.command)),
    }
}

fn select(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    tx.database = args.database(DATABASES)?;
    Ok(Reply::OK)
}

fn time(tx: &mut Transaction<'_>, _: Args<'_>) -> Result<Reply> {
    Ok(Reply::bulks([tx.now_ms / 1000, tx.now_ms % 1000 * 1000].map(|part| part.to_string().into())))
}

/// No replica has the script's writes before it ends.
fn wait(_: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (_replicas, _timeout) = (args.integer()?, args.integer()?);
    Ok(Reply::Integer(0))
}

/// The message is sent after the commit, so it has no receivers yet.
fn publish(tx: &mut Transaction<'_>, mut args: Args<'_>, sharded: bool) -> Result<Reply> {
    let (channel, payload) = (args.bytes()?.clone(), args.bytes()?.clone());
    ensure(channel.len() <= MAX_CHANNEL_BYTES, Error::limit("ERR a channel name exceeds the limit of 1 KiB"))?;
    ensure(!channel.starts_with(PREFIX), Error::new("ERR this channel name is reserved"))?;
    tx.publish(Publication { channel, payload, sharded })?;
    Ok(Reply::Integer(0))
}
