//! A follower's fast path: entries that are in the log store, and that openraft has not seen yet. Pure.
//!
//! With many shards an entry holds few writes, and a pass through openraft's tasks costs more than storing it. A follower therefore
//! stores and acknowledges client writes by itself while they extend the log of an unchanged leader. openraft gets them in one batch
//! with the next commit index.
//!
//! openraft must not vote, campaign or truncate on a log that lacks acknowledged entries. Two rules ensure that:
//! - A *call* that may lead there closes the fast path and hands the unseen entries over first.
//! - If openraft changes its vote or log anyway, the log store refuses ([`Diverged`]). The replica then restarts from the store.

use openraft::raft::AppendEntriesRequest;

use super::notices::is_writes;
use super::types::{Entry, LogId, TypeConfig, Vote, payload_bytes};

/// The limits of the unseen entries, which stay in memory.
const MAX_ENTRIES: usize = 64;
const MAX_BYTES: usize = 128 << 10;

type Request = AppendEntriesRequest<TypeConfig>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Raft core acted on a log that lacks acknowledged entries; the replica must be reopened")]
pub(super) struct Diverged;

/// A leader, and the last entry of the log, which is also in that leader's log.
pub(super) type End = (Vote, LogId);

#[derive(Default)]
pub(super) struct Tail {
    /// Set while the fast path is open.
    end: Option<End>,
    /// The unseen entries, as one request. Never empty.
    unseen: Option<Request>,
    calls: usize,
    /// Counts the events that outdate the response to a call.
    generation: u64,
}

impl Tail {
    /// Takes the entries of a request if they need no decision. `committed` is the commit index that openraft has.
    pub(super) fn extend(&mut self, request: &Request, committed: u64) -> bool {
        let (Some(previous), Some(last)) = (request.prev_log_id, request.entries.last()) else { return false };
        let unseen = self.unseen.as_ref().map_or(&[][..], |unseen| &unseen.entries);
        let is_routine = self.end == Some((request.vote, previous))
            && request.leader_commit.is_none_or(|commit| commit.index <= committed)
            && unseen.len() + request.entries.len() <= MAX_ENTRIES
            && payload_bytes(unseen) + payload_bytes(&request.entries) <= MAX_BYTES
            && request.entries.iter().all(|entry| is_writes(&entry.payload));
        if is_routine {
            self.end = Some((request.vote, last.log_id));
            let unseen = self.unseen.get_or_insert_with(|| Request { entries: Vec::new(), ..*request });
            unseen.entries.extend_from_slice(&request.entries);
        }
        is_routine
    }

    const fn has_unseen(&self) -> bool {
        self.unseen.is_some()
    }

    /// Whether there are unseen entries that no call is handing over.
    pub(super) const fn needs_call(&self) -> bool {
        self.has_unseen() && self.calls == 0
    }

    /// Closes the fast path. Returns the call's generation, and the request that openraft must get first.
    pub(super) fn begin_call(&mut self) -> (u64, Option<Request>) {
        self.calls += 1;
        self.close();
        (self.generation, self.unseen.clone())
    }

    /// Opens the fast path at the `end` that openraft has acknowledged, if nothing else happened during the call.
    pub(super) fn end_call(&mut self, generation: u64, end: Option<End>) {
        self.calls -= 1;
        let was_alone = self.calls == 0 && self.generation == generation && !self.has_unseen();
        self.close();
        self.end = end.filter(|_| was_alone);
    }

    /// openraft appends `entries`. Returns how many of them are in the store already.
    pub(super) fn on_append(&mut self, entries: &[Entry]) -> Result<usize, Diverged> {
        self.end = None;
        let Some(unseen) = &self.unseen else { return Ok(0) };
        let (stored, id) = (unseen.entries.len(), |entry: &Entry| entry.log_id);
        if !entries.iter().take(stored).map(id).eq(unseen.entries.iter().map(id)) {
            return Err(Diverged);
        }
        self.unseen = None;
        Ok(stored)
    }

    /// openraft may campaign, saves a vote or truncates the log.
    pub(super) const fn on_change(&mut self) -> Result<(), Diverged> {
        self.close();
        if self.has_unseen() { Err(Diverged) } else { Ok(()) }
    }

    /// openraft purges up to `index`. Only a snapshot takes it beyond the entries that it has seen.
    pub(super) fn on_purge(&mut self, index: u64) -> Result<(), Diverged> {
        let seen = self.unseen.as_ref().map_or_else(|| self.end.map(|(_, last)| last), |unseen| unseen.prev_log_id);
        if seen.is_some_and(|seen| index <= seen.index) { Ok(()) } else { self.on_change() }
    }

    const fn close(&mut self) {
        self.end = None;
        self.generation += 1;
    }
}

/// Puts the unseen entries in front of those of `request`, if that is a heartbeat or the next request of the same leader. Otherwise
/// returns them.
pub(super) fn prepend(mut unseen: Request, request: &mut Request) -> Option<Request> {
    let last = unseen.entries.last().map(|entry| entry.log_id);
    let follows = if request.entries.is_empty() { request.prev_log_id <= last } else { request.prev_log_id == last };
    if request.vote != unseen.vote || !follows {
        return Some(unseen);
    }
    unseen.entries.append(&mut request.entries);
    (request.prev_log_id, request.entries) = (unseen.prev_log_id, unseen.entries);
    None
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::ops::Range;
    use std::sync::Arc;

    use thermocline_engine::log::{LogOptions, LogStore, StateKey};

    use super::super::log::ReplicaLog;
    use super::super::types::{EncodedCommand, LeaderId, Payload};
    use super::*;
    use crate::ReplicaId;
    use crate::command::{Command, Writes};

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: ReplicaId(1) }, index)
    }

    fn leader(term: u64) -> Vote {
        Vote::new_committed(term, ReplicaId(1))
    }

    fn request(indices: Range<u64>) -> Request {
        let writes = EncodedCommand::from(&Command::Writes(Writes { at_millis: 0, writes: Vec::new() }));
        let prev_log_id = Some(id(indices.start - 1));
        let entries = indices.map(|index| Entry { log_id: id(index), payload: Payload::Normal(writes.clone()) });
        Request { vote: leader(1), prev_log_id, entries: entries.collect(), leader_commit: Some(id(3)) }
    }

    fn indices(request: &Request) -> Vec<u64> {
        request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id)).map(|id| id.index).collect()
    }

    /// openraft has seen entries up to 4, and the store has those up to 6.
    fn ahead() -> Tail {
        let mut tail = Tail::default();
        let (generation, _) = tail.begin_call();
        tail.end_call(generation, Some((leader(1), id(4))));
        assert!(tail.extend(&request(5..6), 3) && tail.extend(&request(6..7), 3));
        tail
    }

    #[tokio::test]
    async fn a_congested_log_store_leaves_appends_to_openraft() {
        for (queued, takes_fast_path) in [(0, true), (3, false)] {
            let directory = tempfile::tempdir().unwrap();
            let options = LogOptions { queue_requests: 4, ..LogOptions::default() };
            let store = LogStore::open(directory.path(), options).unwrap();
            // Notes stay in the queue until another request wakes the writer.
            (0..queued).for_each(|_| store.note_state(9, StateKey::Committed, "note".into()));
            let log = ReplicaLog::new(Arc::new(store), ReplicaId(2));
            *log.tail.lock() = ahead();
            let next = Request { leader_commit: None, ..request(7..8) };
            assert_eq!(log.append_unseen(&next).is_some(), takes_fast_path);
        }
    }

    #[test]
    fn only_a_few_writes_that_extend_the_same_leaders_log_take_the_fast_path() {
        let blank = vec![Entry { log_id: id(7), payload: Payload::Blank }];
        for (case, request) in [
            ("a gap", request(8..9)),
            ("a retry", request(6..8)),
            ("a heartbeat", request(7..7)),
            ("too many", request(7..70)),
            ("another term", Request { vote: leader(2), ..request(7..8) }),
            ("a new commit index", Request { leader_commit: Some(id(4)), ..request(7..8) }),
            ("no write", Request { entries: blank, ..request(7..8) }),
        ] {
            assert!(!ahead().extend(&request, 3), "{case}");
        }
        assert!(ahead().extend(&request(7..69), 3));
    }

    #[test]
    fn unseen_entries_are_handed_over_until_openraft_appends_them() {
        let mut tail = ahead();
        let (cancelled, _) = tail.begin_call();
        assert!(!tail.extend(&request(7..8), 3) && !tail.needs_call());
        tail.end_call(cancelled, None);
        assert!(tail.needs_call());
        assert_eq!(indices(&tail.begin_call().1.unwrap()), [4, 5, 6]);
        assert_eq!(tail.on_append(&request(5..9).entries), Ok(2));
        assert!(!tail.has_unseen());
    }

    #[test]
    fn a_call_that_overlaps_another_or_a_vote_leaves_the_fast_path_closed() {
        let overlaps: [fn(&mut Tail); 3] = [
            |tail| drop(tail.begin_call()),
            |tail| tail.on_change().unwrap(),
            |tail| {
                let (generation, _) = tail.begin_call();
                tail.end_call(generation, Some((leader(1), id(4))));
                assert!(!tail.extend(&request(5..6), 3));
            },
        ];
        for overlap in overlaps {
            let mut tail = Tail::default();
            let (generation, _) = tail.begin_call();
            overlap(&mut tail);
            tail.end_call(generation, Some((leader(1), id(4))));
            assert!(!tail.extend(&request(5..6), 3));
        }
    }

    #[test]
    fn openraft_cannot_vote_or_replace_entries_that_it_has_not_seen() {
        let mut other = request(5..7).entries;
        other[1].log_id.leader_id.term = 2;
        assert_eq!(ahead().on_append(&other), Err(Diverged));
        assert_eq!(
            [ahead().on_change(), ahead().on_purge(5), ahead().on_purge(4)],
            [Err(Diverged), Err(Diverged), Ok(())]
        );
    }

    #[test]
    fn unseen_entries_join_only_a_request_that_they_do_not_change() {
        let joined = |mut next: Request| prepend(request(5..7), &mut next).is_none().then(|| indices(&next));
        assert_eq!([request(7..8), request(3..3)].map(joined), [Some(vec![4, 5, 6, 7]), Some(vec![4, 5, 6])]);
        let other_term = Request { vote: leader(2), ..request(7..8) };
        assert_eq!([request(8..8), request(6..8), other_term].map(joined), [None, None, None]);
    }
}
