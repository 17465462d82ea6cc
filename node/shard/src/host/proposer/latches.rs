//! The key latches of one shard, and the requests that wait for them. Pure.
//!
//! A request gets all its latches at once, and never before an earlier request that conflicts with it. So none starves, and latches
//! cannot deadlock. Keys are compared exactly: requests for different keys never wait for each other.

use std::collections::hash_map::{Entry, HashMap};

use bytes::Bytes;
use thermocline_engine::KeyRange;

/// An empty table keeps room for this many keys.
const KEPT_KEYS: usize = 128;

/// How a request holds its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// With other shared holders: the leader reads nothing for it.
    Shared,
    /// Exclusively, but in one group with the conflicting requests that become ready at the same time.
    Grouped,
    /// Exclusively.
    Alone,
}

/// The latches that a request needs.
#[derive(Debug)]
pub(super) enum Claim {
    Keys(Vec<Bytes>, Mode),
    /// A shared latch on every key of the range.
    Range(KeyRange),
}

pub(super) trait Claimant {
    /// Must not change while the request waits or holds its latches, except in [`Latches::extend`].
    fn claim(&self) -> &Claim;

    /// Ascends in the order of arrival.
    fn ticket(&self) -> u64;
}

/// What holds for a request apart from latches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// It waits for holders, but not for earlier waiters, which may be waiting for its transaction.
    Overtakes,
    /// It waits for something else, and keeps its place.
    Blocked,
    GivesUp,
}

/// The requests that have left the queue.
pub(super) struct Granted<T> {
    pub(super) shared: Vec<T>,
    /// The exclusive holders. Each group is in the order of arrival.
    pub(super) groups: Vec<Vec<T>>,
    /// These hold nothing.
    pub(super) given_up: Vec<T>,
}

pub(super) struct Latches<T> {
    held: Table,
    /// By ticket.
    waiting: Vec<T>,
    /// So many of the first waiters are known to be unable to go on.
    checked: usize,
    /// The claims of those.
    wanted: Table,
}

impl<T: Claimant> Latches<T> {
    pub(super) fn new() -> Self {
        Self { held: Table::default(), waiting: Vec::new(), checked: 0, wanted: Table::default() }
    }

    pub(super) const fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether [`grant`](Self::grant) has anything to check.
    pub(super) const fn has_unchecked(&self) -> bool {
        self.checked < self.waiting.len()
    }

    /// Queues a request that holds nothing. One that comes back gets its old place.
    pub(super) fn enqueue(&mut self, request: T) {
        let place = self.waiting.partition_point(|other| other.ticket() < request.ticket());
        if place < self.checked {
            self.recheck();
        }
        self.waiting.insert(place, request);
    }

    pub(super) fn release(&mut self, claim: &Claim) {
        self.held.remove(claim);
        if self.wanted.conflicts(claim) {
            self.recheck();
        }
    }

    /// Whether a group of holders could also have `claim` at once: no other request holds its keys, and no earlier request waits for them.
    pub(super) fn is_free_for(&mut self, group: &[T], claim: &Claim) -> bool {
        group.iter().for_each(|member| self.held.remove(member.claim()));
        let is_held = self.held.conflicts(claim);
        group.iter().for_each(|member| self.held.add(member.claim()));
        let (first, mut earlier) = (group.first().map_or(0, T::ticket), Table::default());
        self.waiting.iter().take_while(|waiter| waiter.ticket() < first).for_each(|waiter| earlier.add(waiter.claim()));
        !is_held && !earlier.conflicts(claim)
    }

    /// Lets a holder add keys to its claim. They must be [free for](Self::is_free_for) its group.
    pub(super) fn extend(&mut self, holder: &mut T, add_keys: impl FnOnce(&mut T)) {
        self.held.remove(holder.claim());
        add_keys(holder);
        self.held.add(holder.claim());
    }

    /// To be called when the readiness of a waiter may have changed.
    pub(super) fn recheck(&mut self) {
        if std::mem::take(&mut self.checked) > 0 {
            self.wanted = Table::default();
        }
    }

    pub(super) fn take_waiting(&mut self) -> Vec<T> {
        self.recheck();
        std::mem::take(&mut self.waiting)
    }

    /// Gives their latches to all waiters that can have them. Each must [`release`](Self::release) its own claim.
    pub(super) fn grant(&mut self, mut readiness: impl FnMut(&T) -> Readiness) -> Granted<T> {
        let mut granted = Granted { shared: Vec::new(), groups: Vec::new(), given_up: Vec::new() };
        let mut forming = Forming { keys: HashMap::new(), members: Vec::new(), parents: Vec::new() };
        let unchecked =
            if self.checked == 0 { std::mem::take(&mut self.waiting) } else { self.waiting.split_off(self.checked) };
        for request in unchecked {
            let claim = request.claim();
            let is_next = match readiness(&request) {
                Readiness::Ready => !self.wanted.conflicts(claim),
                Readiness::Overtakes => true,
                Readiness::Blocked => false,
                Readiness::GivesUp => {
                    granted.given_up.push(request);
                    continue;
                }
            };
            let meets_group = (is_next && !self.held.conflicts(claim)).then(|| forming.conflicts(claim));
            match (claim, meets_group) {
                (Claim::Keys(_, Mode::Grouped), Some(_)) | (Claim::Keys(_, Mode::Shared), Some(true)) => {
                    forming.join(request);
                }
                (Claim::Keys(_, Mode::Alone), Some(false)) => {
                    self.held.add(claim);
                    granted.groups.push(vec![request]);
                }
                (_, Some(false)) => {
                    self.held.add(claim);
                    granted.shared.push(request);
                }
                _ => {
                    self.wanted.add(claim);
                    self.waiting.push(request);
                }
            }
        }
        self.checked = self.waiting.len();
        forming.members.iter().for_each(|member| self.held.add(member.claim()));
        granted.groups.extend(forming.into_groups());
        granted
    }
}

/// A multiset of claims.
#[derive(Default)]
struct Table {
    keys: HashMap<Bytes, Counts>,
    ranges: Vec<KeyRange>,
    /// The number of exclusive claims. Without any, a shared claim needs no lookup.
    exclusive: usize,
}

#[derive(Default)]
struct Counts {
    all: u32,
    exclusive: u32,
}

impl Table {
    fn conflicts(&self, claim: &Claim) -> bool {
        match claim {
            Claim::Keys(_, Mode::Shared) | Claim::Range(_) if self.exclusive == 0 => false,
            Claim::Keys(keys, Mode::Shared) => {
                keys.iter().any(|key| self.keys.get(key).is_some_and(|counts| counts.exclusive > 0))
            }
            Claim::Keys(keys, _) => {
                keys.iter().any(|key| self.keys.contains_key(key) || self.ranges.iter().any(|one| one.contains(key)))
            }
            Claim::Range(range) => self.keys.iter().any(|(key, counts)| counts.exclusive > 0 && range.contains(key)),
        }
    }

    fn add(&mut self, claim: &Claim) {
        let (keys, is_exclusive) = match claim {
            Claim::Keys(keys, mode) => (keys, *mode != Mode::Shared),
            Claim::Range(range) => return self.ranges.push(range.clone()),
        };
        self.exclusive += usize::from(is_exclusive);
        for key in keys {
            let counts = self.keys.entry(key.clone()).or_default();
            counts.all += 1;
            counts.exclusive += u32::from(is_exclusive);
        }
    }

    fn remove(&mut self, claim: &Claim) {
        let (keys, is_exclusive) = match claim {
            Claim::Keys(keys, mode) => (keys, *mode != Mode::Shared),
            Claim::Range(range) => return drop(self.ranges.extract_if(.., |held| held == range).next()),
        };
        self.exclusive -= usize::from(is_exclusive);
        for key in keys {
            match self.keys.entry(key.clone()) {
                Entry::Occupied(last) if last.get().all == 1 => drop(last.remove_entry()),
                Entry::Occupied(mut counts) => {
                    counts.get_mut().all -= 1;
                    counts.get_mut().exclusive -= u32::from(is_exclusive);
                }
                Entry::Vacant(_) => {}
            }
        }
        if self.keys.is_empty() {
            self.keys.shrink_to(KEPT_KEYS);
        }
    }
}

/// The groups of one grant: a union-find over their members, which are connected by common keys.
struct Forming<T> {
    /// The last member that claims a key, and whether any claims it exclusively.
    keys: HashMap<Bytes, (usize, bool)>,
    members: Vec<T>,
    parents: Vec<usize>,
}

impl<T: Claimant> Forming<T> {
    fn conflicts(&self, claim: &Claim) -> bool {
        match claim {
            Claim::Keys(keys, mode) => {
                let mut claimed = keys.iter().filter_map(|key| self.keys.get(key));
                claimed.any(|(_, is_exclusive)| *is_exclusive || *mode != Mode::Shared)
            }
            Claim::Range(range) => self.keys.iter().any(|(key, (_, exclusive))| *exclusive && range.contains(key)),
        }
    }

    fn join(&mut self, request: T) {
        let member = self.members.len();
        self.parents.push(member);
        if let Claim::Keys(keys, mode) = request.claim() {
            for key in keys {
                let (last, is_exclusive) = self.keys.entry(key.clone()).or_insert((member, false));
                *is_exclusive |= *mode != Mode::Shared;
                let other = std::mem::replace(last, member);
                let root = self.root(other);
                self.parents[root] = member;
            }
        }
        self.members.push(request);
    }

    fn root(&mut self, mut member: usize) -> usize {
        while self.parents[member] != member {
            self.parents[member] = self.parents[self.parents[member]];
            member = self.parents[member];
        }
        member
    }

    fn into_groups(mut self) -> impl Iterator<Item = Vec<T>> {
        let mut groups: Vec<Vec<T>> = self.members.iter().map(|_| Vec::new()).collect();
        for (member, request) in std::mem::take(&mut self.members).into_iter().enumerate() {
            groups[self.root(member)].push(request);
        }
        groups.into_iter().filter(|group| !group.is_empty())
    }
}

#[cfg(test)]
#[path = "latches_test.rs"]
mod tests;
