//! The requests that are ready to be proposed, and when they are worth an entry.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::QUEUE;
use super::request::Request;
use crate::MAX_WRITES_PER_ENTRY;
use crate::evaluation::GROUP_OPERATIONS;
use crate::operation::Kind;

/// Writes of one entry, at most.
const PER_ENTRY: usize = 512;
const _: () = assert!(GROUP_OPERATIONS <= PER_ENTRY && PER_ENTRY <= MAX_WRITES_PER_ENTRY);
/// Keys and values of one entry, unless its only write is larger.
const ENTRY_BYTES: usize = 1 << 20;
/// Entries under way, at most: enough to keep the log's device and the followers busy.
const UNDER_WAY: usize = 4;
/// An entry of this size waits for no other shard.
const MANY_REQUESTS: usize = 64;
const MANY_BYTES: usize = 128 << 10;

/// Requests that hold their latches and go into one entry, in this order.
#[derive(Default)]
pub(super) struct Proposal {
    pub(super) requests: Vec<Request>,
    pub(super) bytes: usize,
    /// Reserved for their effects.
    pub(super) memory: Option<OwnedSemaphorePermit>,
}

impl Proposal {
    pub(super) fn new(requests: Vec<Request>, memory: Option<OwnedSemaphorePermit>) -> Self {
        Self { bytes: requests.iter().map(Request::bytes).sum(), requests, memory }
    }

    fn is_abandoned(&self) -> bool {
        self.requests.iter().any(Request::is_abandoned)
    }

    fn needs_own_entry(&self) -> bool {
        self.requests.first().is_some_and(|first| matches!(first.operation.kind, Some(Kind::DeleteRange(_))))
    }

    fn has_room_for(&self, next: &Self) -> bool {
        let fits = self.requests.len() + next.requests.len() <= PER_ENTRY && self.bytes + next.bytes <= ENTRY_BYTES;
        self.requests.is_empty() || (fits && !self.needs_own_entry() && !next.needs_own_entry())
    }

    fn append(&mut self, next: Self) {
        self.requests.extend(next.requests);
        self.bytes += next.bytes;
        match (&mut self.memory, next.memory) {
            (Some(memory), Some(more)) => memory.merge(more),
            (None, more) => self.memory = more,
            (Some(_), None) => {}
        }
    }
}

/// Proposals in their order.
#[derive(Default)]
pub(super) struct Outbox {
    proposals: VecDeque<Proposal>,
    requests: usize,
}

impl Outbox {
    pub(super) const fn requests(&self) -> usize {
        self.requests
    }

    /// Whether its entry would cost less than a log sync and a message do.
    pub(super) fn is_small(&self) -> bool {
        self.requests < MANY_REQUESTS
            && self.proposals.iter().map(|proposal| proposal.bytes).sum::<usize>() < MANY_BYTES
    }

    pub(super) fn has_urgent(&self) -> bool {
        self.proposals.iter().flat_map(|proposal| &proposal.requests).any(Request::is_urgent)
    }

    pub(super) const fn room(&self) -> usize {
        (QUEUE / 2).saturating_sub(self.requests)
    }

    pub(super) fn push(&mut self, proposal: Proposal) {
        self.requests += proposal.requests.len();
        self.proposals.push_back(proposal);
    }

    /// Returns the content of one entry, and the abandoned proposals that it has skipped.
    pub(super) fn next_entry(&mut self) -> (Proposal, Vec<Proposal>) {
        let (mut entry, mut abandoned) = (Proposal::default(), Vec::new());
        entry.requests.reserve_exact(self.requests.min(PER_ENTRY));
        while self.proposals.front().is_some_and(|next| entry.has_room_for(next))
            && let Some(next) = self.proposals.pop_front()
        {
            self.requests -= next.requests.len();
            if next.is_abandoned() { abandoned.push(next) } else { entry.append(next) }
        }
        (entry, abandoned)
    }

    pub(super) fn take_abandoned(&mut self) -> Vec<Proposal> {
        let (abandoned, kept): (Vec<_>, _) =
            std::mem::take(self).proposals.into_iter().partition(Proposal::is_abandoned);
        kept.into_iter().for_each(|proposal| self.push(proposal));
        abandoned
    }
}

/// Entries and the writes in them that are proposed and not answered.
#[derive(Default)]
pub(super) struct UnderWay {
    entries: usize,
    writes: usize,
}

impl UnderWay {
    /// Whether those that wait are worth an entry: beside others only where they are as many as all of those have, or fewer would
    /// share what an entry costs, the more clients there are.
    pub(super) const fn leaves_room_for(&self, waiting: usize) -> bool {
        waiting > 0 && (self.entries == 0 || (self.entries < UNDER_WAY && waiting >= self.writes))
    }

    pub(super) const fn begin(&mut self, writes: usize) {
        self.entries += 1;
        self.writes += writes;
    }

    pub(super) const fn end(&mut self, writes: usize) {
        self.entries -= 1;
        self.writes -= writes;
    }
}

/// The last entry that was proposed: held back, the next one waits until this one is paid for.
pub(super) struct Last {
    pub(super) at: Instant,
    pub(super) bytes: usize,
}

impl Last {
    /// When the next one may follow at a rate in bytes a second; `None`: not as long as that is the rate.
    pub(super) fn next_at(&self, rate: Option<u64>) -> Option<Instant> {
        match rate {
            None => Some(self.at),
            Some(0) => None,
            Some(rate) => Some(self.at + Duration::from_secs_f64(self.bytes as f64 / rate as f64)),
        }
    }
}
