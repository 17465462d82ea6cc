//! Commands that list pending entries and move them between consumers.

use bytes::Bytes;

use super::{SEEN_RESOLUTION_MS, entry_reply, ids, now_ms};
use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, ensure, excerpt};
use crate::stream::{GroupState, Id, Pending, Stream};
use crate::transaction::Transaction;

const DEFAULT_CLAIMS: usize = 100;
/// The largest `COUNT` that Redis accepts in `XAUTOCLAIM`.
const MAX_CLAIMS: usize = isize::MAX as usize / 16;
/// `XAUTOCLAIM` examines this many pending entries for each that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

fn open(tx: &mut Transaction<'_>, key: &Bytes, name: &[u8]) -> Result<(Stream, GroupState)> {
    let stream = Stream::open(tx, key)?;
    let no_group = || format!("NOGROUP No such key '{}' or consumer group '{}'", excerpt(key), excerpt(name));
    let group = stream.group(tx, name)?.ok_or_else(no_group)?;
    Ok((stream, group))
}

fn idle_ms(pending: &Pending, now_ms: u64) -> i64 {
    i64::try_from(now_ms.saturating_sub(pending.delivered_ms)).unwrap_or(i64::MAX)
}

pub(super) fn xpending(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, name) = (args.bytes()?, args.bytes()?);
    if !args.more() {
        return summary(tx, key, name);
    }
    ensure((3..=6).contains(&args.rest.len()), Error::SYNTAX)?;
    let min_idle_ms = if args.flag("idle") { args.integer()? } else { 0 };
    let (start, end, count) = (args.bytes()?, args.bytes()?, usize::try_from(args.integer()?).unwrap_or(0));
    let range = ids::parse_start(start)?..=ids::parse_end(end)?;
    let ((stream, group), now_ms) = (open(tx, key, name)?, now_ms(tx));
    // An unknown consumer is one without pending entries.
    let owner = args.rest.first().map(|name| stream.consumer(tx, &group, name).map(Option::unwrap_or_default));
    let is_idle = |pending: &Pending| idle_ms(pending, now_ms) >= min_idle_ms;
    let found = stream.pending_in(tx, &group, owner.transpose()?.as_ref(), range, count, is_idle)?;
    let row = |pending: Pending| {
        let (idle, deliveries) = (Reply::Integer(idle_ms(&pending, now_ms)), Reply::count(pending.deliveries));
        Reply::Array(vec![ids::reply(pending.id), Reply::Bulk(pending.consumer), idle, deliveries])
    };
    Ok(Reply::Array(found.into_iter().map(row).collect()))
}

fn summary(tx: &mut Transaction<'_>, key: &Bytes, name: &[u8]) -> Result<Reply> {
    let (stream, group) = open(tx, key, name)?;
    if group.backlog.count == 0 {
        return Ok(Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let owners = stream.consumers(tx, &group)?.into_iter().filter(|consumer| consumer.backlog.count > 0);
    Ok(Reply::Array(vec![
        Reply::count(group.backlog.count),
        ids::reply(stream.outermost_pending(tx, &group, false)?),
        ids::reply(stream.outermost_pending(tx, &group, true)?),
        Reply::Array(owners.map(|owner| Reply::bulks([owner.name, owner.backlog.count.to_string().into()])).collect()),
    ]))
}

/// An integer whose error names the `argument`.
fn named_integer(args: &mut Args<'_>, argument: &str) -> Result<i64> {
    let command = args.command;
    args.integer().map_err(|_| format!("ERR Invalid {argument} argument for {}", command.to_ascii_uppercase()).into())
}

/// The conditions and effects of claiming an entry.
struct Claim<'a> {
    consumer: &'a Bytes,
    min_idle_ms: i64,
    delivered_ms: i64,
    deliveries: Option<u64>,
    force: bool,
    just_id: bool,
}

enum Outcome {
    Claimed(Reply),
    /// The entry is gone, and so no longer pending.
    Deleted,
    Skipped,
}

impl<'a> Claim<'a> {
    fn parse(args: &mut Args<'a>, now_ms: i64) -> Result<Self> {
        let (consumer, min_idle_ms) = (args.bytes()?, named_integer(args, "min-idle-time")?);
        Ok(Self { consumer, min_idle_ms, delivered_ms: now_ms, deliveries: None, force: false, just_id: false })
    }

    fn apply(&self, tx: &mut Transaction<'_>, stream: &mut Stream, group: &mut GroupState, id: Id) -> Result<Outcome> {
        if !stream.contains(tx, id)? {
            return stream.acknowledge(tx, group, id).map(|_| Outcome::Deleted);
        }
        let now_ms = now_ms(tx);
        let earlier = match stream.pending(tx, group, id)? {
            Some(pending) if idle_ms(&pending, now_ms) >= self.min_idle_ms => pending.deliveries,
            None if self.force => 1,
            _ => return Ok(Outcome::Skipped),
        };
        let deliveries = self.deliveries.unwrap_or_else(|| earlier.saturating_add(u64::from(!self.just_id)));
        let delivered_ms = u64::try_from(self.delivered_ms).unwrap_or(now_ms).min(now_ms);
        stream.assign(tx, group, &Pending { id, consumer: self.consumer.clone(), delivered_ms, deliveries })?;
        let reply =
            if self.just_id { ids::reply(id) } else { entry_reply(stream.entry(tx, id)?.ok_or(Error::CORRUPT)?) };
        Ok(Outcome::Claimed(reply))
    }
}

pub(super) fn xclaim(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (mut stream, mut group) = open(tx, args.bytes()?, args.bytes()?)?;
    let (mut claim, mut last_id) = (Claim::parse(&mut args, tx.now_ms)?, 0);
    let wanted: Vec<_> = args.rest.iter().map_while(|text| ids::parse(text).ok()).collect();
    args.several(wanted.len())?;
    while args.more() {
        if args.flag("force") {
            claim.force = true;
        } else if args.flag("justid") {
            claim.just_id = true;
        } else if args.option("idle", 1) {
            claim.delivered_ms = tx.now_ms.saturating_sub(named_integer(&mut args, "IDLE option")?);
        } else if args.option("time", 1) {
            claim.delivered_ms = named_integer(&mut args, "TIME option")?;
        } else if args.option("retrycount", 1) {
            claim.deliveries = u64::try_from(named_integer(&mut args, "RETRYCOUNT option")?).ok();
        } else if args.option("lastid", 1) {
            last_id = ids::parse(args.bytes()?)?;
        } else {
            return Err(format!("ERR Unrecognized XCLAIM option '{}'", excerpt(args.bytes()?)).into());
        }
    }
    group.last_id = group.last_id.max(last_id);
    stream.see_consumer(tx, &group, claim.consumer, SEEN_RESOLUTION_MS)?;
    let mut claimed = Vec::new();
    for id in wanted {
        if let Outcome::Claimed(reply) = claim.apply(tx, &mut stream, &mut group, id)? {
            claimed.push(reply);
        }
    }
    stream.save_with(tx, group)?;
    Ok(Reply::Array(claimed))
}

pub(super) fn xautoclaim(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const BAD_COUNT: Error = Error::new("ERR COUNT must be > 0");
    let (key, name, mut claim) = (args.bytes()?, args.bytes()?, Claim::parse(&mut args, tx.now_ms)?);
    let (start, mut count) = (ids::parse_start(args.bytes()?)?, DEFAULT_CLAIMS);
    while args.more() {
        if args.flag("count") {
            count = args.at_least(1, BAD_COUNT)?;
            ensure(count <= MAX_CLAIMS, BAD_COUNT)?;
        } else {
            claim.just_id = args.choice(&[("justid", true)])?;
        }
    }
    let (mut stream, mut group) = open(tx, key, name)?;
    stream.see_consumer(tx, &group, claim.consumer, SEEN_RESOLUTION_MS)?;
    let attempts = count * ATTEMPTS_PER_CLAIM;
    // One more than are examined, for the cursor.
    let mut candidates = stream.pending_in(tx, &group, None, start..=Id::MAX, attempts + 1, |_| true)?.into_iter();
    let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
    for Pending { id, .. } in candidates.by_ref().take(attempts) {
        match claim.apply(tx, &mut stream, &mut group, id)? {
            Outcome::Claimed(reply) => claimed.push(reply),
            Outcome::Deleted => deleted.push(ids::reply(id)),
            Outcome::Skipped => {}
        }
        if claimed.len() + deleted.len() == count {
            break;
        }
    }
    stream.save_with(tx, group)?;
    let cursor = candidates.next().map_or(0, |pending| pending.id);
    Ok(Reply::Array(vec![ids::reply(cursor), Reply::Array(claimed), Reply::Array(deleted)]))
}
