//! `XINFO`.

use super::{count_or_all, entries_reply, entry_reply, groups, ids, now_ms};
use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, ensure};
use crate::stream::{ALL_IDS, ConsumerState, GroupState, Pending, Stream};
use crate::subcommands::Subcommand;
use crate::transaction::Transaction;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand { usage: "CONSUMERS <key> <group>", arguments: 2..=2, handler: list_consumers },
    Subcommand { usage: "GROUPS <key>", arguments: 1..=1, handler: list_groups },
    Subcommand { usage: "STREAM <key> [FULL [COUNT <count>]]", arguments: 1..=usize::MAX, handler: describe },
];

const DEFAULT_COUNT: i64 = 10;
const NEVER: Reply = Reply::Integer(-1);

type Field = (&'static str, Reply);

fn map(fields: impl IntoIterator<Item = Field>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}

fn array<T>(items: Vec<T>, describe: impl FnMut(T) -> Result<Reply>) -> Result<Reply> {
    items.into_iter().map(describe).collect::<Result<_>>().map(Reply::Array)
}

fn open(tx: &mut Transaction<'_>, args: &mut Args<'_>) -> Result<Stream> {
    Some(Stream::open(tx, args.bytes()?)?).filter(Stream::exists).ok_or(Error::NO_SUCH_KEY)
}

fn list_consumers(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let ((stream, group), now_ms) = (groups::open(tx, args.bytes()?, args.bytes()?, Error::NO_SUCH_KEY)?, now_ms(tx));
    let since = |time_ms| Reply::count(now_ms.saturating_sub(time_ms));
    array(stream.consumers(tx, &group)?, |consumer| {
        Ok(map([
            ("name", Reply::Bulk(consumer.name)),
            ("pending", Reply::count(consumer.backlog.count)),
            ("idle", since(consumer.seen_ms)),
            ("inactive", consumer.active_ms.map_or(NEVER, since)),
        ]))
    })
}

fn progress(stream: &Stream, group: &GroupState) -> [Field; 3] {
    [
        ("last-delivered-id", ids::reply(group.last_id)),
        ("entries-read", group.entries_read.map_or(Reply::Null, Reply::count)),
        ("lag", stream.metadata.lag(group).map_or(Reply::Null, Reply::count)),
    ]
}

fn list_groups(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let stream = open(tx, &mut args)?;
    array(stream.groups(tx)?, |group| {
        let counts = [
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", Reply::count(stream.consumers(tx, &group)?.len())),
            ("pending", Reply::count(group.backlog.count)),
        ];
        Ok(map(counts.into_iter().chain(progress(&stream, &group))))
    })
}

fn describe(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (stream, full) = (open(tx, &mut args)?, args.flag("full"));
    ensure(!args.more() || (full && args.rest.len() == 2 && args.flag("count")), Error::SYNTAX)?;
    let count = args.more().then(|| args.integer()).transpose()?;
    let count = count_or_all(count.filter(|count| *count >= 0).unwrap_or(DEFAULT_COUNT));
    let (metadata, batches, groups) = (stream.metadata, stream.len().div_ceil(stream.batch_len()), stream.groups(tx)?);
    let mut fields = vec![
        ("length", Reply::count(metadata.length)),
        ("radix-tree-keys", Reply::count(batches)),
        ("radix-tree-nodes", Reply::count(batches.saturating_add(1))),
        ("last-generated-id", ids::reply(metadata.last_id)),
        ("max-deleted-entry-id", ids::reply(metadata.max_deleted_id)),
        ("entries-added", Reply::count(metadata.entries_added)),
        ("recorded-first-entry-id", ids::reply(metadata.first_id)),
    ];
    if full {
        fields.push(("entries", entries_reply(stream.range(tx, ALL_IDS, false, count)?)));
        fields.push(("groups", array(groups, |group| describe_group(tx, &stream, &group, count))?));
    } else {
        fields.push(("groups", Reply::count(groups.len())));
        for (name, reverse) in [("first-entry", false), ("last-entry", true)] {
            fields.push((name, stream.range(tx, ALL_IDS, reverse, 1)?.pop().map_or(Reply::Null, entry_reply)));
        }
    }
    Ok(map(fields))
}

fn describe_group(tx: &mut Transaction<'_>, stream: &Stream, group: &GroupState, count: usize) -> Result<Reply> {
    let consumers = stream.consumers(tx, group)?;
    let mut pending_of = |owner: Option<&ConsumerState>| {
        let pending = stream.pending_in(tx, group, owner, ALL_IDS, count, |_| true)?;
        array(pending, |Pending { id, consumer, delivered_ms, deliveries }| {
            let mut row = vec![ids::reply(id)];
            row.extend(owner.is_none().then_some(Reply::Bulk(consumer)));
            row.extend([delivered_ms, deliveries].map(Reply::count));
            Ok(Reply::Array(row))
        })
    };
    let consumers = array(consumers, |consumer| {
        Ok(map([
            ("name", Reply::Bulk(consumer.name.clone())),
            ("seen-time", Reply::count(consumer.seen_ms)),
            ("active-time", consumer.active_ms.map_or(NEVER, Reply::count)),
            ("pel-count", Reply::count(consumer.backlog.count)),
            ("pending", pending_of(Some(&consumer))?),
        ]))
    })?;
    let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
    fields.extend(progress(stream, group));
    fields.push(("pel-count", Reply::count(group.backlog.count)));
    fields.extend([("pending", pending_of(None)?), ("consumers", consumers)]);
    Ok(map(fields))
}
