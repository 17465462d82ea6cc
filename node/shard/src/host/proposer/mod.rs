//! The task through which all writes of a shard pass. Concurrent writes share a log entry, because consensus costs by the entry.
//!
//! A `request` waits for its `latches`. The `scheduler` has it evaluated if it reads, and puts it in the `outbox`, from which it goes
//! into an `entry` in one of the node's `rounds`. It keeps its latches until the outcome of that entry is known, even if its caller
//! has gone.

mod cpu_load;
mod entry;
mod latches;
mod outbox;
mod request;
mod rounds;
mod scheduler;

use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures::future::{Fuse, FusedFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use thermocline_engine::KeyRange;
use thermocline_proto::LONGEST_WRITE;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::entry::Entries;
use self::outbox::{Last, UnderWay};
use self::request::{Caller, RangeLatch, Request};
pub(super) use self::rounds::Rounds;
use self::scheduler::Scheduler;
use super::WallClock;
use crate::command::Write;
use crate::evaluation::{Evaluator, ReadFailure};
use crate::machine::Answer;
use crate::operation::{Operation, Outcome};
use crate::waits::{Stage, Wait};
use crate::{Replica, ReplicaId};

/// Writes that wait to be proposed, at most: over it a write is refused. As many may wait for latches and reads.
const QUEUE: usize = 4096;
/// While writes wait, abandoned ones are looked for so often.
const ABANDONED: Duration = Duration::from_millis(200);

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

/// Why a write has no outcome. Internal to Thermocline's crates.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum SubmitError {
    /// It was not proposed, or its entry has no answer.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// Its evaluation failed. Nothing was written.
    #[error("cannot read the records that the write depends on")]
    Read(#[source] ReadFailure),
}

impl SubmitError {
    /// [`WriteError`] is exhaustive, so its users get a failed read as `retry`, the answer that means "send it again".
    pub(super) fn or_retry<T>(self, retry: T) -> Result<T, WriteError> {
        match self {
            Self::Write(error) => Err(error),
            Self::Read(_) => Ok(retry),
        }
    }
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

/// Gathers the writes of one shard.
pub struct Proposer {
    replica: ReplicaId,
    asks: mpsc::Sender<Box<Request>>,
}

impl Proposer {
    /// Proposes to a replica, as long as it is not dropped; no more than so many bytes a second while `rate` says a number.
    pub fn start<R: Replica>(replica: Arc<R>, rate: watch::Receiver<Option<u64>>) -> Self {
        Self::with_clock(replica, rate, Arc::new(|| 0), Arc::default(), Rounds::start())
    }

    /// As [`start`](Self::start), with the wall clock by which records expire, and the node's evaluator and rounds.
    pub(super) fn with_clock<R: Replica>(
        replica: Arc<R>,
        rate: watch::Receiver<Option<u64>>,
        wall: WallClock,
        evaluator: Arc<OnceLock<Evaluator>>,
        rounds: Rounds,
    ) -> Self {
        // The other half is between the queue and the entries.
        let (asks, queue) = mpsc::channel(QUEUE / 2);
        let id = replica.id();
        tokio::spawn(propose(Entries::new(replica, wall), evaluator, rounds, queue, rate));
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
            place.send(Box::new(Request::new(write.into(), Caller::Batched(waiter))));
        }
    }

    /// Has an operation applied. Only a plain write may leave the clock of its shard stopped.
    pub(super) async fn submit(&self, operation: Operation, starts_clock: bool) -> Result<Outcome, SubmitError> {
        let (replica, (reply, outcome)) = (self.replica, oneshot::channel());
        self.asks.try_send(Box::new(Request::new(operation, Caller::Single { reply, starts_clock }))).map_err(
            |refused| match refused {
                mpsc::error::TrySendError::Full(_) => WriteError::Busy { replica },
                mpsc::error::TrySendError::Closed(_) => WriteError::Stopped { replica },
            },
        )?;
        let mut wait = Wait::start(Stage::Commit);
        let (result, waits) = outcome.await.map_err(|_| WriteError::Stopped { replica })?;
        wait.end(waits, Stage::Commit);
        result
    }

    /// Keeps evaluations out of a range, for an entry that the caller proposes. `None` if the replica is busy or does not lead.
    pub(super) async fn latch(&self, range: &KeyRange) -> Option<RangeLatch> {
        let (granted, latch) = oneshot::channel();
        self.asks.send(Box::new(Request::for_range(range, granted))).await.ok()?;
        latch.await.ok()
    }
}

async fn propose<R: Replica>(
    entries: Entries<R>,
    evaluator: Arc<OnceLock<Evaluator>>,
    rounds: Rounds,
    mut queue: mpsc::Receiver<Box<Request>>,
    mut rates: watch::Receiver<Option<u64>>,
) {
    let (mut proposed, mut under_way) = (FuturesUnordered::new(), UnderWay::default());
    let mut last = Last { at: Instant::now(), bytes: 0 };
    let (mut scheduler, mut received) = (Scheduler::new(&entries, &evaluator), Vec::new());
    // Goes on whatever else happens: writes that keep coming do not put the look off.
    let mut looks = tokio::time::interval(ABANDONED);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut next_round, mut round, mut joined_urgently) = (Fuse::terminated(), None, false);
    loop {
        scheduler.grant();
        // Evaluations that need no device end at once, and share the next entry.
        while let Poll::Ready(Some(event)) = futures::poll!(scheduler.running.next()) {
            scheduler.on_event(event);
            scheduler.grant();
        }
        // Held back, writes gather; when the queue is full the next one is refused.
        let rate = *rates.borrow_and_update();
        let may_go = |last: &Last| last.next_at(rate).is_some_and(|at| at <= Instant::now());
        while under_way.leaves_room_for(scheduler.outbox.requests()) && may_go(&last) {
            if round.is_none() && scheduler.outbox.is_small() {
                let is_urgent = scheduler.outbox.has_urgent();
                if next_round.is_terminated() || (is_urgent && !joined_urgently) {
                    next_round = rounds.join(is_urgent).fuse();
                    joined_urgently = is_urgent;
                }
                break;
            }
            let (entry, abandoned) = scheduler.outbox.next_entry();
            if !entry.requests.is_empty() {
                last = Last { at: Instant::now(), bytes: entry.bytes };
                under_way.begin(entry.requests.len());
                let ticket = round.clone().and_then(Result::ok);
                let ticket = ticket.inspect(|ticket: &rounds::Ticket| _ = ticket.send(entry.requests.len()));
                proposed.push(entries.propose(entry, scheduler.evaluates()).inspect(move |_| drop(ticket)));
            }
            scheduler.withdraw(abandoned);
            scheduler.grant();
        }
        round = None;
        let room = scheduler.outbox.room();
        // Of one that could go now but for the rate: else this would come at once, again and again.
        let paid_at = last
            .next_at(rate)
            .filter(|_| next_round.is_terminated() && under_way.leaves_room_for(scheduler.outbox.requests()));
        let (has_waiters, next_yield) = (scheduler.has_waiters(), scheduler.next_yield());
        tokio::select! {
            taken = queue.recv_many(&mut received, room), if room > 0 => {
                if taken == 0 {
                    break;
                }
                scheduler.admit(received.drain(..).map(|request| *request));
            }
            Some(entry) = proposed.next(), if !proposed.is_empty() => {
                under_way.end(entry.0.len());
                scheduler.on_proposed(entry);
            }
            Some(event) = scheduler.running.next(), if !scheduler.running.is_empty() => scheduler.on_event(event),
            started = &mut next_round => round = Some(started),
            Ok(()) = rates.changed(), if rate.is_some() => {}
            () = tokio::time::sleep_until(paid_at.unwrap_or(last.at)), if paid_at.is_some() => {}
            () = tokio::time::sleep_until(next_yield.unwrap_or(last.at)), if next_yield.is_some() => scheduler.sweep(),
            // Held back, behind a latch, or behind entries that no quorum acknowledges.
            _ = looks.tick(), if has_waiters => scheduler.sweep(),
        }
    }
    while let Some(entry) = proposed.next().await {
        scheduler.on_proposed(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::outbox::{Outbox, Proposal};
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
            let Caller::Batched(waiter) = queue.try_recv().unwrap().caller else { panic!("not a write") };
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
        let mut outbox = Outbox::default();
        std::iter::from_fn(|| queue.try_recv().ok())
            .for_each(|request| outbox.push(Proposal::new(vec![*request], None)));
        assert_eq!((outbox.next_entry().0.requests.len(), outbox.requests()), (1, 1));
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
        let mut waiting = Outbox::default();
        let mut callers = Vec::new();
        let mut ask = |until| {
            let (told, caller) = mpsc::channel(1);
            let write = Write { request: None, epoch: Epoch(1), conditions: Vec::new(), mutations: Vec::new() };
            let request = Request::new(write.into(), Caller::Batched(Waiter { number: 0, told, until }));
            waiting.push(Proposal::new(vec![request], None));
            callers.push(caller);
        };
        ask(Some(Instant::now()));
        (1..QUEUE / 2).for_each(|_| ask(None));
        assert_eq!(waiting.room(), 0);
        callers.truncate(4);
        waiting.take_abandoned();
        assert_eq!((waiting.requests(), waiting.room()), (3, QUEUE / 2 - 3), "the time of the first one is up");
    }
}
