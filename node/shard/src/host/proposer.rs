//! Writes of clients that come at the same time become one entry of the log: consensus costs by the entry.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use prost::Message;
use thermocline_proto::LONGEST_WRITE;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::WallClock;
use super::entry::{Entries, Proposal};
use crate::command::Write;
use crate::machine::Answer;
use crate::operation::{Operation, Outcome};
use crate::{MAX_WRITES_PER_ENTRY, Replica, ReplicaId};

/// Writes that wait to be proposed, at most: over it a write is refused.
const QUEUE: usize = 4096;
/// While writes wait, abandoned ones are looked for so often.
const ABANDONED: Duration = Duration::from_millis(200);
/// Writes of one entry, at most.
const PER_ENTRY: usize = 512;
const _: () = assert!(PER_ENTRY <= MAX_WRITES_PER_ENTRY);
/// Keys and values of one entry, unless its only write is larger.
const ENTRY_BYTES: usize = 1 << 20;
/// Entries under way, at most: enough to keep the log's device and the followers busy.
const UNDER_WAY: usize = 4;

/// Why a write has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Another replica leads; nothing was done.
    #[error("{replica} is not the leader")]
    NotLeader {
        /// Who was asked.
        replica: ReplicaId,
        /// Who leads, as far as is known.
        leader: Option<ReplicaId>,
    },
    /// Too many writes wait; nothing was done.
    #[error("{replica} has {QUEUE} queued writes; reduce write concurrency, or spread writes over more shards")]
    Busy {
        /// Who was asked.
        replica: ReplicaId,
    },
    /// The replica stopped; whether the write is applied is not known.
    #[error("{replica} stopped before the write completed")]
    Stopped {
        /// Who was asked.
        replica: ReplicaId,
    },
}

/// What came of a write, by its number.
pub type Told = (usize, Result<Answer, WriteError>);

/// Who waits for a write.
#[derive(Debug, Clone)]
pub struct Waiter {
    /// The write's number among those that are told of together.
    pub number: usize,
    /// Has room for all of those.
    pub told: mpsc::Sender<Told>,
    /// Nobody waits any more then.
    pub until: Option<Instant>,
}

impl Waiter {
    pub(super) fn tell(self, outcome: Result<Answer, WriteError>) {
        // A receiver that is gone no longer wants its answer.
        drop(self.told.try_send((self.number, outcome)));
    }

    pub(super) fn is_gone(&self) -> bool {
        self.told.is_closed() || self.until.is_some_and(|until| until <= Instant::now())
    }
}

struct Ask {
    proposal: Proposal,
    bytes: usize,
}

/// Gathers the writes of one shard.
pub struct Proposer {
    replica: ReplicaId,
    asks: mpsc::Sender<Ask>,
}

impl Proposer {
    /// Proposes to a replica, as long as it is not dropped; no more than so many bytes a second while `rate` says a number.
    pub fn start<R: Replica>(replica: Arc<R>, rate: watch::Receiver<Option<u64>>) -> Self {
        Self::with_clock(replica, rate, Arc::new(|| 0))
    }

    /// As [`start`](Self::start), with the wall clock by which records expire.
    pub(super) fn with_clock<R: Replica>(replica: Arc<R>, rate: watch::Receiver<Option<u64>>, wall: WallClock) -> Self {
        // The other half is between the queue and the entries.
        let (asks, queue) = mpsc::channel(QUEUE / 2);
        let id = replica.id();
        tokio::spawn(propose(Entries::new(replica, wall), queue, rate));
        Self { replica: id, asks }
    }

    /// Has writes applied that came together. Each is told of by itself.
    pub fn write(&self, writes: Vec<(Write, Waiter)>) {
        let replica = self.replica;
        let places = match self.asks.try_reserve_many(writes.len()) {
            Ok(places) => places,
            Err(refused) => {
                let error = match refused {
                    mpsc::error::TrySendError::Full(()) => WriteError::Busy { replica },
                    mpsc::error::TrySendError::Closed(()) => WriteError::Stopped { replica },
                };
                return writes.into_iter().for_each(|(_, waiter)| waiter.tell(Err(error.clone())));
            }
        };
        let latest = Instant::now() + LONGEST_WRITE;
        for (place, (write, mut waiter)) in places.zip(writes) {
            waiter.until = Some(waiter.until.map_or(latest, |until| until.min(latest)));
            let bytes = write.bytes();
            place.send(Ask { proposal: Proposal::Write(write, waiter), bytes });
        }
    }

    /// Has an operation applied. It shares an entry with the writes that come at the same time.
    pub(super) async fn execute(&self, operation: Operation) -> Result<Outcome, WriteError> {
        let (replica, (reply, outcome)) = (self.replica, oneshot::channel());
        let ask = Ask { bytes: operation.encoded_len(), proposal: Proposal::Operation(Box::new(operation), reply) };
        self.asks.try_send(ask).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => WriteError::Busy { replica },
            mpsc::error::TrySendError::Closed(_) => WriteError::Stopped { replica },
        })?;
        outcome.await.unwrap_or(Err(WriteError::Stopped { replica }))
    }
}

/// Writes that are not proposed yet, in their order.
#[derive(Default)]
struct Waiting(VecDeque<Ask>);

impl Waiting {
    fn room(&self) -> usize {
        (QUEUE / 2).saturating_sub(self.0.len())
    }

    /// What one entry takes of them.
    fn next_entry(&mut self) -> Vec<Ask> {
        let (mut bytes, mut taken) = (0, Vec::<Ask>::new());
        while let Some(next) = self.0.front() {
            bytes += next.bytes;
            let is_apart = |first: &Ask| first.proposal.needs_own_entry() || next.proposal.needs_own_entry();
            if taken.len() == PER_ENTRY || taken.first().is_some_and(|first| bytes > ENTRY_BYTES || is_apart(first)) {
                break;
            }
            taken.extend(self.0.pop_front().filter(|ask| !ask.proposal.is_abandoned()));
        }
        taken
    }

    /// Lets go of those whose callers no longer wait: their memory is counted nowhere any more, and their places are others'.
    fn forget_abandoned(&mut self) {
        self.0.retain(|ask| !ask.proposal.is_abandoned());
    }
}

/// Entries and the writes in them that are proposed and not answered.
#[derive(Default)]
struct UnderWay {
    entries: usize,
    writes: usize,
}

impl UnderWay {
    /// Whether those that wait are worth an entry: beside others only where they are as many as all of those have, or fewer would
    /// share what an entry costs, the more clients there are.
    const fn leaves_room_for(&self, waiting: usize) -> bool {
        waiting > 0 && (self.entries == 0 || (self.entries < UNDER_WAY && waiting >= self.writes))
    }

    const fn begin(&mut self, writes: usize) {
        self.entries += 1;
        self.writes += writes;
    }

    const fn end(&mut self, writes: usize) {
        self.entries -= 1;
        self.writes -= writes;
    }
}

/// The last entry that was proposed: held back, the next one waits until this one is paid for.
struct Last {
    at: Instant,
    bytes: usize,
}

impl Last {
    /// When the next one may follow at a rate in bytes a second; `None`: not as long as that is the rate.
    fn next_at(&self, rate: Option<u64>) -> Option<Instant> {
        match rate {
            None => Some(self.at),
            Some(0) => None,
            Some(rate) => Some(self.at + Duration::from_secs_f64(self.bytes as f64 / rate as f64)),
        }
    }
}

async fn propose<R: Replica>(
    entries: Entries<R>,
    mut queue: mpsc::Receiver<Ask>,
    mut rates: watch::Receiver<Option<u64>>,
) {
    let (mut proposed, mut under_way) = (FuturesUnordered::new(), UnderWay::default());
    let mut last = Last { at: Instant::now(), bytes: 0 };
    let (mut waiting, mut received) = (Waiting::default(), Vec::new());
    // Goes on whatever else happens: writes that keep coming do not put the look off.
    let mut looks = tokio::time::interval(ABANDONED);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // Held back, writes gather; when the queue is full the next one is refused.
        let rate = *rates.borrow_and_update();
        let may_go = |last: &Last| last.next_at(rate).is_some_and(|at| at <= Instant::now());
        while under_way.leaves_room_for(waiting.0.len()) && may_go(&last) {
            let entry = waiting.next_entry();
            if !entry.is_empty() {
                last = Last { at: Instant::now(), bytes: entry.iter().map(|ask| ask.bytes).sum() };
                under_way.begin(entry.len());
                proposed.push(entries.propose(entry.into_iter().map(|ask| ask.proposal).collect(), last.bytes));
            }
        }
        let room = waiting.room();
        // Of one that could go now but for the rate: else this would come at once, again and again.
        let paid_at = last.next_at(rate).filter(|_| under_way.leaves_room_for(waiting.0.len()));
        tokio::select! {
            taken = queue.recv_many(&mut received, room), if room > 0 => {
                if taken == 0 {
                    break;
                }
                waiting.0.extend(received.drain(..));
            }
            Some(writes) = proposed.next(), if !proposed.is_empty() => under_way.end(writes),
            Ok(()) = rates.changed(), if rate.is_some() => {}
            () = tokio::time::sleep_until(paid_at.unwrap_or(last.at)), if paid_at.is_some() => {}
            // Held back, or behind entries that no quorum acknowledges.
            _ = looks.tick(), if !waiting.0.is_empty() => waiting.forget_abandoned(),
        }
    }
    while proposed.next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;

    #[test]
    fn an_entry_begins_beside_others_only_with_as_many_writes_as_they_have() {
        let mut under_way = UnderWay::default();
        assert!(!under_way.leaves_room_for(0) && under_way.leaves_room_for(1));
        under_way.begin(1);
        assert!(under_way.leaves_room_for(1));
        under_way.begin(63);
        assert!(!under_way.leaves_room_for(63) && under_way.leaves_room_for(64));
        under_way.end(1);
        under_way.begin(64);
        under_way.begin(127);
        under_way.begin(254);
        assert!(!under_way.leaves_room_for(10_000), "so many entries are enough");
        [63, 64, 127, 254].into_iter().for_each(|writes| under_way.end(writes));
        assert!(under_way.leaves_room_for(1));
    }

    #[test]
    fn a_write_waits_no_longer_than_shards_remember_it_whatever_its_caller_says() {
        let (asks, mut queue) = mpsc::channel(2);
        let proposer = Proposer { replica: ReplicaId(1), asks };
        let (told, _caller) = mpsc::channel(2);
        let write = Write { request: None, epoch: Epoch(1), conditions: Vec::new(), mutations: Vec::new() };
        let ever = Instant::now() + LONGEST_WRITE * 100;
        let waiter = |until| Waiter { number: 0, told: told.clone(), until };
        proposer.write(vec![(write.clone(), waiter(None)), (write, waiter(Some(ever)))]);
        for _ in 0..2 {
            let Proposal::Write(_, waiter) = queue.try_recv().unwrap().proposal else { panic!("not a write") };
            assert!(waiter.until.unwrap() <= Instant::now() + LONGEST_WRITE);
        }
    }

    #[test]
    fn the_keys_of_conditions_count_towards_the_size_of_an_entry() {
        let (asks, mut queue) = mpsc::channel(2);
        let (told, _caller) = mpsc::channel(2);
        let conditions = vec![thermocline_engine::Condition::Absent(vec![7; 4096].into()); 200];
        let write = Write { request: None, epoch: Epoch(1), conditions, mutations: Vec::new() };
        Proposer { replica: ReplicaId(1), asks }.write(vec![(write, Waiter { number: 0, told, until: None }); 2]);
        let mut waiting = Waiting(std::iter::from_fn(|| queue.try_recv().ok()).collect());
        assert_eq!((waiting.next_entry().len(), waiting.0.len()), (1, 1));
    }

    #[test]
    fn held_back_an_entry_waits_until_the_one_before_it_is_paid_for() {
        let last = Last { at: Instant::now(), bytes: 3 << 20 };
        assert_eq!(last.next_at(Some(1 << 20)), Some(last.at + Duration::from_secs(3)));
        assert_eq!(last.next_at(Some(0)), None);
        assert_eq!(last.next_at(None), Some(last.at), "nobody lags");
    }

    #[test]
    fn writes_whose_callers_gave_up_make_room_while_the_leader_is_held_back() {
        let mut waiting = Waiting::default();
        let mut callers = Vec::new();
        let mut ask = |until| {
            let (told, caller) = mpsc::channel(1);
            let write = Write { request: None, epoch: Epoch(1), conditions: Vec::new(), mutations: Vec::new() };
            waiting
                .0
                .push_back(Ask { proposal: Proposal::Write(write, Waiter { number: 0, told, until }), bytes: 1 << 20 });
            callers.push(caller);
        };
        ask(Some(Instant::now()));
        (1..QUEUE / 2).for_each(|_| ask(None));
        assert_eq!(waiting.room(), 0);
        callers.truncate(4);
        waiting.forget_abandoned();
        assert_eq!((waiting.0.len(), waiting.room()), (3, QUEUE / 2 - 3), "the time of the first one is up");
    }
}
