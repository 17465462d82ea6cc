//! Reads keys of any shards with one call to each node, and finds out which records belong to one moment.
//!
//! Every engine stamps its writes with a counter. A page carries the counter's value, its *mark*, and the stamp of each key. Before a
//! round of calls starts, the reader notes the latest mark that it has from each node. A key whose stamp is not above that mark has
//! not been written since before the round, so it is *stable*: its record is the one that it had when the round started. This needs
//! neither a clock nor a second round trip.
//!
//! If an atomic read needs a further round, that fetches only the keys whose stamps have passed the marks of their pages.

use std::pin::pin;

use bytes::Bytes;
use thermocline_proto::replica::v1::{self as wire, WriteMark};
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;

use super::{Dispatcher, ReadLimit};
use crate::environment::Feature;
use crate::in_flight::InFlight;
use crate::{Call, Context, ErrorKind, PAGE_KEYS, Result};

/// The calls that one read has in flight.
const CONCURRENCY: usize = 8;
/// A read of more than a page is divided into calls of this many keys, so that nodes go on reading while responses travel.
const PART_KEYS: usize = 256;
/// The keys that are divided at a time.
const PLANNED_KEYS: usize = 4 * PAGE_KEYS;
/// A round starts no further call once it has this much.
const ROUND_BYTES: usize = 4 << 20;
/// The rounds in which an atomic read tries to find all its keys stable.
const ATOMIC_ROUNDS: usize = 3;
/// Bounds the heads of collections that a read of watch tokens holds.
const TOKENS_PER_ROUND: usize = 256;

/// The result of reading one key.
#[derive(Debug, Clone)]
pub struct Found {
    /// The live record. A stub has no value.
    pub record: Option<v1::DetailedRecord>,
    pub staleness_ms: u64,
    is_stable: bool,
    revision: Option<Revision>,
    /// The page's stamp for the key.
    stamp: Option<u64>,
    /// The record is current while the key's stamp is not above this. `None` if it can expire, which takes no write.
    valid_through: Option<WriteMark>,
}

/// A state that a key never returns to. Absence alone is none: the key may be created and deleted again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Revision {
    Version(u64),
    /// The shard's clock has passed this expiry, so no later record has it.
    Expired(u64),
    Absent {
        incarnation: u64,
        stamp: u64,
    },
}

impl Revision {
    /// `None` for a missing key without a stamp, or during a write to its stripe.
    fn of(record: &v1::DetailedRecord, mark: Option<WriteMark>, stamp: Option<u64>) -> Option<Self> {
        Some(match (record.version, record.expires_at_ms) {
            (0, 0) => Self::Absent { incarnation: mark?.incarnation, stamp: stamp.filter(|stamp| *stamp != u64::MAX)? },
            (0, expires_at_ms) => Self::Expired(expires_at_ms),
            (version, _) => Self::Version(version),
        })
    }
}

/// The positions of keys that one call reads.
struct Part {
    /// The node that seems to lead all their shards. `None`: the call is for one shard, and is routed like any other.
    node: Option<NodeId>,
    /// The mark at which the round before has read all of them.
    changed_since: Option<WriteMark>,
    positions: Vec<usize>,
}

/// One pass over some keys.
struct Round<'a> {
    dispatcher: &'a Dispatcher,
    context: &'a Context,
    keys: &'a [Bytes],
    /// A call without its keys.
    template: wire::ReadKeys,
    /// From before the first call.
    marks: Option<Vec<WriteMark>>,
    /// By position. `None`: not read yet.
    results: Vec<Option<Result<Found>>>,
    /// The results of the round before, if any. Each gives up its record once this round has that key.
    earlier: Vec<Found>,
}

impl Dispatcher {
    /// Reads the first keys, at least one, each at a moment of its own.
    pub async fn read_each(
        &self,
        context: &Context,
        keys: &[Bytes],
        read: Option<v1::ReadOptions>,
    ) -> Result<Vec<Found>> {
        let mut round = Round::new(self, context, &keys[..keys.len().min(PAGE_KEYS)]);
        round.template.read = read;
        round.advance().await;
        round.results.into_iter().map_while(|result| result).collect()
    }

    /// Reads the first keys, at least one, as if one after the other.
    pub(crate) async fn read_in_order(&self, keys: &[Bytes]) -> Vec<Result<Option<v1::DetailedRecord>>> {
        // A released node sends no stamps, so its further keys would be read in vain.
        let count = if self.node.require(Feature::RequestCore).is_ok() { PAGE_KEYS } else { 1 };
        let keys = &keys[..keys.len().min(count)];
        let context = Context::unrouted();
        let mut round = Round::new(self, &context, keys);
        round.advance().await;
        ordered_prefix(round.results)
    }

    /// Reads all keys, each at a moment of its own.
    pub(crate) async fn read_all(
        &self,
        keys: &[Bytes],
        options: &wire::ReadKeys,
        limit: &mut ReadLimit<'_>,
    ) -> Result<Vec<Option<v1::DetailedRecord>>> {
        let context = Context::unrouted();
        let mut round = Round::new(self, &context, keys);
        round.template = wire::ReadKeys { any_order: true, ..options.clone() };
        Ok(round.complete(limit).await?.into_iter().map(|found| found.record).collect())
    }

    /// The keys' watch tokens at their leaders. A key that exists has none: it could expire without a write.
    pub(crate) async fn watch_tokens(&self, keys: &[Bytes], holds_locks: bool) -> Result<Vec<Option<u64>>> {
        let (context, mut tokens) = (Context::unrouted(), Vec::with_capacity(keys.len()));
        for keys in keys.chunks(TOKENS_PER_ROUND) {
            let mut round = Round::new(self, &context, keys);
            round.template = wire::ReadKeys { watch: true, omit_plain_values: true, holds_locks, ..round.template };
            let found = round.complete(&mut ReadLimit::none()).await?;
            tokens.extend(found.into_iter().map(|found| found.stamp.filter(|_| found.record.is_none())));
        }
        Ok(tokens)
    }

    /// Reads all keys at one moment. `None` if writers kept changing them.
    pub(crate) async fn read_atomically(
        &self,
        keys: &[Bytes],
        omit_plain_values: bool,
        limit: &mut ReadLimit<'_>,
    ) -> Result<Option<Vec<Option<v1::DetailedRecord>>>> {
        let (context, mut earlier) = (Context::unrouted(), Vec::<Found>::new());
        for _ in 0..ATOMIC_ROUNDS {
            let mut round = Round::new(self, &context, keys);
            round.template.omit_plain_values = omit_plain_values;
            let revisions: Vec<_> = earlier.iter().map(|found| found.revision).collect();
            round.earlier = earlier;
            let mut found = round.complete(limit).await?;
            if self.node.require(Feature::RequestCore).is_err() {
                // A released node sends no stamps and locks no keys for a read, so absence has to count as a version.
                for missing in found.iter_mut().filter(|found| found.record.is_none()) {
                    missing.revision = Some(Revision::Version(0));
                }
            }
            if is_snapshot(&found, &revisions) {
                return Ok(Some(found.into_iter().map(|found| found.record).collect()));
            }
            earlier = found;
        }
        Ok(None)
    }
}

/// The stable records were read when the round started, and the first other one later. Those behind it may have been read before it.
fn ordered_prefix(results: Vec<Option<Result<Found>>>) -> Vec<Result<Option<v1::DetailedRecord>>> {
    let mut is_ordered = true;
    let prefix = results.into_iter().map_while(|result| {
        let result = result.filter(|_| is_ordered)?;
        is_ordered = result.as_ref().map_or(true, |found| found.is_stable);
        Some(result.map(|found| found.record))
    });
    prefix.collect()
}

/// Whether all records were current when their round started. A revision that the round before saw too has lasted across that moment.
fn is_snapshot(found: &[Found], earlier: &[Option<Revision>]) -> bool {
    let held = |(position, found): (usize, &Found)| {
        found.is_stable || (found.revision.is_some() && earlier.get(position) == Some(&found.revision))
    };
    found.len() == 1 || found.iter().enumerate().all(held)
}

impl<'a> Round<'a> {
    fn new(dispatcher: &'a Dispatcher, context: &'a Context, keys: &'a [Bytes]) -> Self {
        let template = wire::ReadKeys { any_order: true, ..wire::ReadKeys::default() };
        Self { dispatcher, context, keys, template, marks: None, results: vec![None; keys.len()], earlier: Vec::new() }
    }

    async fn complete(mut self, limit: &mut ReadLimit<'_>) -> Result<Vec<Found>> {
        let mut bytes = 0;
        while self.results.iter().any(Option::is_none) && self.results.iter().flatten().all(Result::is_ok) {
            bytes += self.advance().await;
            if !limit.try_hold(bytes)? {
                self.results.fill(None);
                (bytes, self.marks, self.earlier) = (0, None, Vec::new());
                limit.await_turn().await;
            }
        }
        self.results.into_iter().flatten().collect()
    }

    /// Reads the first unread key, and as many others as fit into the pages. Returns the size of their values.
    async fn advance(&mut self) -> usize {
        let (mut parts, mut running, mut bytes) = (self.parts(), InFlight::new(), 0);
        let first = parts.iter().filter_map(|part| part.positions.first().copied()).min();
        self.note_marks(&parts);
        loop {
            while running.len() < CONCURRENCY
                && let Some(part) = parts.pop()
            {
                if bytes < ROUND_BYTES || part.positions.first().copied() == first {
                    let keys = part.positions.iter().map(|position| self.keys[*position].clone()).collect();
                    let read = wire::ReadKeys {
                        keys,
                        any_shard: part.node.is_some(),
                        changed_since: part.changed_since,
                        ..self.template.clone()
                    };
                    running.push(read_part(self.dispatcher, self.context, part, read));
                }
            }
            match running.next().await {
                None => return bytes,
                Some((part, Ok(page))) => bytes += self.accept(&part, page),
                Some((part, Err(_))) if part.node.is_some() => parts.push(Part { node: None, ..part }),
                Some((Part { changed_since, positions, .. }, Err(error))) => {
                    match error.boundary().filter(|_| self.context.is_unrouted()) {
                        Some(boundary) => {
                            let (left, right) =
                                positions.into_iter().partition(|position| self.keys[*position] < *boundary);
                            parts.extend([right, left].map(|positions| Part { node: None, changed_since, positions }));
                        }
                        None => {
                            positions.into_iter().for_each(|position| self.results[position] = Some(Err(error.clone())))
                        }
                    }
                }
            }
        }
    }

    /// Groups the next unread keys by their leaders' nodes.
    fn parts(&self) -> Vec<Part> {
        let Dispatcher { node, router, .. } = self.dispatcher;
        let needs_leader = self.template.read.is_none_or(|read| read.consistency() <= v1::Consistency::Leader);
        let by_node = needs_leader
            && !self.template.holds_locks
            && !self.template.watch
            && self.context.is_unrouted()
            && node.require(Feature::RequestCore).is_ok();
        let (planned_keys, part_keys) =
            if by_node && self.keys.len() > PAGE_KEYS { (PLANNED_KEYS, PART_KEYS) } else { (PAGE_KEYS, PAGE_KEYS) };
        let mut parts = Vec::<Part>::new();
        for position in (0..self.keys.len()).filter(|position| self.results[*position].is_none()).take(planned_keys) {
            let key = self.keys[position].as_ref();
            let node = (by_node && key < FIRST_OWN_KEY).then(|| router.leader_of(key)).flatten();
            let changed_since = self.earlier.get(position).and_then(|found| found.valid_through);
            match parts.iter_mut().rfind(|part| part.node == node && part.changed_since == changed_since) {
                Some(part) if part.positions.len() < part_keys => part.positions.push(position),
                _ => parts.push(Part { node, changed_since, positions: vec![position] }),
            }
        }
        parts
    }

    fn note_marks(&mut self, parts: &[Part]) {
        self.marks.get_or_insert_with(|| {
            let of_peers = parts.iter().filter_map(|part| self.dispatcher.marks.get(part.node?));
            of_peers.chain([self.dispatcher.replicas.mark()]).collect()
        });
    }

    /// Returns the size of the page's values.
    fn accept(&mut self, part: &Part, page: wire::Page) -> usize {
        // A page with all keys is a round of its own.
        let is_whole = page.records.len() == self.keys.len();
        let noted =
            |own: WriteMark| self.marks.iter().flatten().copied().find(|mark| mark.incarnation == own.incarnation);
        let mark = if is_whole { page.mark } else { page.mark.and_then(noted) };
        let since =
            part.changed_since.filter(|since| page.mark.is_some_and(|own| own.incarnation == since.incarnation));
        let mut bytes = 0;
        for (index, (position, record)) in part.positions.iter().zip(page.records).enumerate() {
            let stamp = page.stamps.get(index).copied();
            let precedes = |mark: Option<WriteMark>| mark.zip(stamp).is_some_and(|(mark, stamp)| stamp <= mark.stamp);
            let earlier = self.earlier.get_mut(*position).map(|found| Found { record: found.record.take(), ..*found });
            let found = match earlier.filter(|_| precedes(since)) {
                Some(unchanged) => Found { is_stable: true, ..unchanged },
                None => Found {
                    staleness_ms: page.staleness_ms,
                    is_stable: precedes(mark),
                    revision: Revision::of(&record, page.mark, stamp),
                    stamp,
                    valid_through: page.mark.filter(|_| record.expires_at_ms == 0),
                    record: (record.version != 0)
                        .then(|| v1::DetailedRecord { key: self.keys[*position].clone(), ..record }),
                },
            };
            bytes += found.record.as_ref().map_or(0, |record| record.value.len());
            self.results[*position] = Some(Ok(found));
        }
        bytes
    }
}

async fn read_part(
    dispatcher: &Dispatcher,
    context: &Context,
    part: Part,
    read: wire::ReadKeys,
) -> (Part, Result<wire::Page>) {
    let Dispatcher { router, replicas, marks, .. } = dispatcher;
    let peer = part.node.filter(|node| *node != router.topology().me());
    let first = read.keys.first().cloned().unwrap_or_default();
    let outcome = match peer {
        Some(peer) => {
            let call = Call::GetMany(read);
            router.watching_leader(&first, pin!(router.try_read(context, peer, &call))).await
        }
        None if read.any_shard => router.watching_leader(&first, pin!(replicas.read_led_keys(context, &read))).await,
        None => dispatcher.dispatch(context, &Call::GetMany(read)).await,
    };
    let page = outcome.and_then(|outcome| match outcome {
        Outcome::Page(page) if (1..=part.positions.len()).contains(&page.records.len()) => Ok(page),
        _ => Err(ErrorKind::Internal.error("the shard's replica did not answer a read with a record for each key")),
    });
    if let (Some(peer), Ok(wire::Page { mark: Some(mark), .. })) = (peer, &page) {
        marks.set(peer, *mark);
    }
    (part, page)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(version: u64, is_stable: bool) -> Found {
        let record = Some(v1::DetailedRecord { version, ..v1::DetailedRecord::default() });
        Found {
            record,
            staleness_ms: 0,
            is_stable,
            revision: Some(Revision::Version(version)),
            stamp: None,
            valid_through: None,
        }
    }

    #[test]
    fn an_ordered_read_ends_with_the_first_record_that_may_have_changed() {
        let answered = |stable: &[Option<bool>]| {
            ordered_prefix(stable.iter().map(|is_stable| Some(Ok(found(1, (*is_stable)?)))).collect()).len()
        };
        assert_eq!(answered(&[Some(true), Some(true), Some(true)]), 3);
        assert_eq!(answered(&[Some(true), Some(false), Some(true)]), 2);
        assert_eq!(answered(&[Some(false), Some(true)]), 1);
        assert_eq!(answered(&[Some(true), None, Some(true)]), 1);
    }

    #[test]
    fn a_snapshot_needs_each_record_stable_or_seen_in_the_round_before() {
        assert!(is_snapshot(&[found(1, true), found(2, true)], &[]));
        let doubtful = [found(1, true), found(2, false)];
        assert!(!is_snapshot(&doubtful, &[]));
        assert!(!is_snapshot(&doubtful, &[Some(Revision::Version(1)); 2]));
        assert!(is_snapshot(&doubtful, &[None, Some(Revision::Version(2))]));
    }

    #[test]
    fn a_key_that_is_missing_in_two_rounds_may_have_existed_between_them() {
        let missing = |(incarnation, stamp, expires_at_ms): (u64, u64, u64)| {
            let record = v1::DetailedRecord { expires_at_ms, ..v1::DetailedRecord::default() };
            Revision::of(&record, Some(WriteMark { incarnation, stamp: 0 }), Some(stamp))
        };
        let held = |before, after| {
            let again = Found { record: None, revision: missing(after), ..found(0, false) };
            is_snapshot(&[found(1, true), again], &[None, missing(before)])
        };
        assert!(held((1, 5, 0), (1, 5, 0)));
        assert!(!held((1, 5, 0), (1, 7, 0)), "created and deleted");
        assert!(!held((1, 5, 0), (2, 5, 0)), "another node");
        assert!(!held((1, u64::MAX, 0), (1, u64::MAX, 0)), "being written");
        assert!(held((1, u64::MAX, 900), (1, u64::MAX, 900)));
        assert!(!held((1, u64::MAX, 900), (1, u64::MAX, 901)), "created and expired");
    }
}
