//! `XREAD` and `XREADGROUP`.

use bytes::Bytes;

use super::{SEEN_RESOLUTION_MS, count_or_all, entries_reply, entry_reply, ids, now_ms};
use crate::args::Args;
use crate::error::{Error, Result, ensure, excerpt};
use crate::stream::{GroupState, Id, Pending, Stream};
use crate::transaction::Transaction;
use crate::{Block, Protocol, Reply};

/// Coarser than [`SEEN_RESOLUTION_MS`], because every write to a stream makes its blocked readers try again.
const BLOCKED_SEEN_RESOLUTION_MS: u64 = 5000;

#[derive(Default)]
struct Request<'a> {
    /// The names of the group and of the consumer.
    reader: Option<(&'a Bytes, &'a Bytes)>,
    count: i64,
    timeout_ms: Option<u64>,
    no_ack: bool,
    keys: &'a [Bytes],
    positions: &'a [Bytes],
}

/// The keys among all words of either command.
pub(super) fn keys(words: &[Bytes]) -> &[Bytes] {
    let args = Args::new("xreadgroup", words.get(1..).unwrap_or_default());
    Request::parse(args, 0, false).map_or(&[], |request| request.keys)
}

fn parse_timeout(args: &mut Args<'_>, now_ms: i64) -> Result<u64> {
    let timeout_ms = args.integer().map_err(|_| Error::new("ERR timeout is not an integer or out of range"))?;
    ensure(now_ms.checked_add(timeout_ms).is_some(), Error::new("ERR timeout is out of range"))?;
    u64::try_from(timeout_ms).map_err(|_| Error::new("ERR timeout is negative"))
}

impl<'a> Request<'a> {
    fn parse(mut args: Args<'a>, now_ms: i64, in_script: bool) -> Result<Self> {
        const GROUP: &str = "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.";
        const NOACK: &str = "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.";
        let (command, grouped, mut request) = (args.command, args.command == "xreadgroup", Self::default());
        while !args.option("streams", 1) {
            if args.option("block", 1) {
                if in_script {
                    return Err(format!("ERR {command} command is not allowed with BLOCK option from scripts").into());
                }
                request.timeout_ms = Some(parse_timeout(&mut args, now_ms)?);
            } else if args.flag("count") {
                request.count = args.integer()?;
            } else if args.option("group", 2) {
                ensure(grouped, Error::new(GROUP))?;
                request.reader = Some((args.bytes()?, args.bytes()?));
            } else {
                request.no_ack = args.choice(&[("noack", true)])?;
                ensure(grouped, Error::new(NOACK))?;
            }
        }
        (request.keys, request.positions) = args.rest.split_at(args.rest.len() / 2);
        if request.keys.len() != request.positions.len() {
            let latest = if grouped { '>' } else { '$' };
            let rule = format!("for each stream key an ID or '{latest}' must be specified.");
            return Err(format!("ERR Unbalanced '{command}' list of streams: {rule}").into());
        }
        Ok(request)
    }

    /// The age from which a read that finds nothing renews the consumer's seen time.
    fn seen_resolution_ms(&self) -> u64 {
        match self.timeout_ms {
            None => SEEN_RESOLUTION_MS,
            Some(0) => u64::MAX,
            Some(_) => BLOCKED_SEEN_RESOLUTION_MS,
        }
    }

    /// The command for later attempts. The session keeps the first deadline, and `BLOCK 0` makes a fruitless attempt
    /// write nothing, so blocked consumers cannot keep waking each other.
    fn retry(&self, positions: Vec<Bytes>) -> Vec<Bytes> {
        let mut words = match self.reader {
            Some((group, consumer)) => vec!["xreadgroup".into(), "group".into(), group.clone(), consumer.clone()],
            None => vec!["xread".into()],
        };
        words.extend(self.no_ack.then(|| "noack".into()));
        words.extend(["count".into(), self.count.to_string().into(), "block".into(), "0".into(), "streams".into()]);
        words.extend(self.keys.iter().cloned().chain(positions));
        words
    }

    /// Replies with the entries that were `found` under each key, or blocks at `positions`.
    fn answer(&self, tx: &mut Transaction<'_>, found: Vec<(Reply, Reply)>, positions: Vec<Bytes>) -> Reply {
        if found.is_empty() {
            if let Some(timeout_ms) = self.timeout_ms {
                tx.block(Block { timeout_ms, retry: self.retry(positions) });
            }
            return Reply::NullArray;
        }
        match tx.protocol() {
            Protocol::Resp2 => {
                Reply::Array(found.into_iter().map(|(key, read)| Reply::Array(vec![key, read])).collect())
            }
            Protocol::Resp3 => Reply::Map(found),
        }
    }
}

pub(super) fn xread(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    const UNDELIVERED: &str =
        "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
    let request = Request::parse(args, tx.now_ms, tx.in_script())?;
    let (mut found, mut resolved) = (Vec::new(), Vec::new());
    for (key, position) in request.keys.iter().zip(request.positions) {
        let stream = Stream::open(tx, key)?;
        let after = match position.as_ref() {
            b"$" => stream.metadata.last_id,
            b">" => return Err(Error::new(UNDELIVERED)),
            id => ids::parse(id)?,
        };
        let entries = stream.after(tx, after, count_or_all(request.count))?;
        if entries.is_empty() {
            resolved.push(ids::text(after));
        } else {
            found.push((Reply::Bulk(key.clone()), entries_reply(entries)));
        }
    }
    Ok(request.answer(tx, found, resolved))
}

pub(super) fn xreadgroup(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    const NO_READER: Error = Error::new("ERR Missing GROUP option for XREADGROUP");
    const LATEST: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                          consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
                          return an empty result set.";
    let request = Request::parse(args, tx.now_ms, tx.in_script())?;
    let (name, consumer) = request.reader.ok_or(NO_READER)?;
    let mut found = Vec::new();
    for (key, position) in request.keys.iter().zip(request.positions) {
        let mut stream = Stream::open(tx, key)?;
        let mut group = stream.group(tx, name)?.ok_or_else(|| {
            let (key, name) = (excerpt(key), excerpt(name));
            format!("NOGROUP No such key '{key}' or consumer group '{name}' in XREADGROUP with GROUP option")
        })?;
        // As in Redis, the highest id means the same as `>`.
        let history_start = match position.as_ref() {
            b"$" => return Err(Error::new(LATEST)),
            b">" => None,
            id => ids::parse(id)?.checked_add(1),
        };
        let read = match history_start {
            Some(start) => Some(redeliver(tx, &mut stream, &group, consumer, start, count_or_all(request.count))?),
            None => deliver(tx, &mut stream, &mut group, consumer, &request)?,
        };
        found.extend(read.map(|read| (Reply::Bulk(key.clone()), read)));
        stream.save_with(tx, group)?;
    }
    Ok(request.answer(tx, found, request.positions.to_vec()))
}

/// Hands the group's next entries, if there are any, to a consumer.
fn deliver(
    tx: &mut Transaction<'_>,
    stream: &mut Stream,
    group: &mut GroupState,
    consumer: &Bytes,
    request: &Request<'_>,
) -> Result<Option<Reply>> {
    let (entries, delivered_ms) = (stream.after(tx, group.last_id, count_or_all(request.count))?, now_ms(tx));
    stream.see_consumer(tx, group, consumer, if entries.is_empty() { request.seen_resolution_ms() } else { 0 })?;
    for id in entries.iter().map(|entry| entry.id) {
        stream.metadata.advance(group, id);
        if !request.no_ack {
            stream.assign(tx, group, &Pending { id, consumer: consumer.clone(), delivered_ms, deliveries: 1 })?;
        }
    }
    Ok((!entries.is_empty()).then(|| entries_reply(entries)))
}

/// Repeats a consumer's pending entries. One that was deleted has null for its fields.
fn redeliver(
    tx: &mut Transaction<'_>,
    stream: &mut Stream,
    group: &GroupState,
    consumer: &Bytes,
    start: Id,
    count: usize,
) -> Result<Reply> {
    stream.see_consumer(tx, group, consumer, SEEN_RESOLUTION_MS)?;
    let owner = stream.consumer(tx, group, consumer)?.ok_or(Error::CORRUPT)?;
    let mut replies = Vec::new();
    for pending in stream.pending_in(tx, group, Some(&owner), start..=Id::MAX, count, |_| true)? {
        replies.push(match stream.entry(tx, pending.id)? {
            Some(entry) => stream.redeliver(tx, group, pending).map(|()| entry_reply(entry))?,
            None => Reply::Array(vec![ids::reply(pending.id), Reply::NullArray]),
        });
    }
    Ok(Reply::Array(replies))
}
