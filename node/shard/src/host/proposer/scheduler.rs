//! Moves the requests of one shard from their latches through evaluation to the outbox, and answers them.
//!
//! An effect is right if no write that its evaluation missed is applied before it. Latches exclude the writes of this proposer until
//! their outcome is known. A *fence* excludes those of earlier terms and those with an unknown outcome. Apply refuses the effect if
//! another leader, a split or a merge came between.
//!
//! A script may read keys whose latches it lacks. It takes them afterwards if nothing can have written to them meanwhile. Otherwise it
//! returns to its place in the queue with the larger claim, so no request waits while it holds a latch.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use thermocline_proto::v1::Record;
use thermocline_structures::head_of;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::entry::{Entries, Proposed};
use super::latches::{Claim, Latches, Mode, Readiness};
use super::outbox::{Outbox, Proposal};
use super::request::{Caller, RangeLatch, Request};
use super::{QUEUE, SubmitError, WriteError};
use crate::evaluation::{self, Context, Effects, Evaluated, Evaluator, GROUP_OPERATIONS, ReadFailure};
use crate::operation::{self, Kind, Obstacle, Operation, Outcome, blocked};
use crate::program::checked_code;
use crate::raft::ShardView;
use crate::waits::{self, Stage};
use crate::{Replica, offload};

/// A request that is still behind a transaction's lock after this time is refused, and its caller retries.
const LOCK_WAIT: Duration = Duration::from_secs(2);
/// A request whose effect was stale this often is refused in the same way.
const MAX_REFUSALS: u8 = 8;
/// So is a program that has found further keys in this many reruns.
const MAX_RERUNS: u8 = 16;

/// Changes before any write gives up its latches or locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteCount {
    ended_entries: u64,
    lock_changes: u64,
}

/// The end of something that the scheduler has started.
pub(super) enum Event {
    Evaluated(Vec<Request>, WriteCount, Result<Effects, ReadFailure>),
    Fenced(Result<u64, WriteError>),
    Unlatched { claim: Claim, is_applied: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fence {
    Missing,
    Proposed,
    /// It is proposed, but may precede an entry whose outcome is unknown.
    Outdated,
    /// In this term, every write that is not applied holds its latches.
    Applied(u64),
}

pub(super) struct Scheduler<'a, R> {
    entries: &'a Entries<R>,
    /// Set once the cluster allows evaluation.
    installed: &'a OnceLock<Evaluator>,
    evaluator: Option<&'a Evaluator>,
    latches: Latches<Request>,
    fence: Fence,
    tickets: u64,
    ended_entries: u64,
    /// The number of requests that are being evaluated.
    evaluating: usize,
    /// No waiter yields before this time.
    next_yield: Option<Instant>,
    pub(super) running: FuturesUnordered<BoxFuture<'a, Event>>,
    pub(super) outbox: Outbox,
}

impl<'a, R: Replica> Scheduler<'a, R> {
    pub(super) fn new(entries: &'a Entries<R>, installed: &'a OnceLock<Evaluator>) -> Self {
        Self {
            entries,
            installed,
            evaluator: None,
            latches: Latches::new(),
            fence: Fence::Missing,
            tickets: 0,
            ended_entries: 0,
            evaluating: 0,
            next_yield: None,
            running: FuturesUnordered::new(),
            outbox: Outbox::default(),
        }
    }

    pub(super) const fn evaluates(&self) -> bool {
        self.evaluator.is_some()
    }

    pub(super) const fn has_waiters(&self) -> bool {
        self.latches.waiting() + self.outbox.requests() > 0
    }

    pub(super) fn admit(&mut self, requests: impl Iterator<Item = Request>) {
        if self.evaluator.is_none() && self.installed.get().is_some() {
            self.evaluator = self.installed.get();
            self.latches.take_waiting().into_iter().for_each(|request| self.enqueue(request));
        }
        let now = Instant::now();
        for mut request in requests {
            // The end of a transaction must get past the requests that wait for it.
            if request.has_latches() && self.latches.waiting() + self.evaluating >= QUEUE {
                request.reply(Err(WriteError::Busy { replica: self.entries.replica.id() }.into()));
                continue;
            }
            self.tickets += 1;
            (request.ticket, request.arrived) = (self.tickets, Some(now));
            self.enqueue(request);
        }
    }

    fn enqueue(&mut self, mut request: Request) {
        request.evaluated = self.evaluate_blind(&request.operation);
        let kind = request.operation.kind.as_ref();
        request.must_read = self.evaluates() && request.evaluated.is_none() && kind.is_some_and(evaluation::reads);
        if request.must_read {
            request.restrict(if kind.is_some_and(evaluation::is_background) { Mode::Alone } else { Mode::Grouped });
        }
        self.wait(request);
    }

    fn wait(&mut self, request: Request) {
        self.next_yield = self.next_yield.into_iter().chain(request.yields_at()).min();
        self.latches.enqueue(request);
    }

    /// When a [`sweep`](Self::sweep) is due ahead of its interval.
    pub(super) fn next_yield(&self) -> Option<Instant> {
        self.next_yield.filter(|_| self.latches.waiting() > 0)
    }

    fn evaluate_blind(&self, operation: &Operation) -> Option<Evaluated> {
        let (Fence::Applied(term), Some(Kind::Program(program))) = (self.fence, &operation.kind) else { return None };
        let view = self.view();
        let range = operation::range_for(operation, view.descriptor.as_ref(), &view.jobs).ok()?;
        let now_ms = self.entries.ledger.clock_ms().max((self.entries.wall)()).max(1);
        offload::if_large(program.code.len(), || Context { range, term, now_ms }.evaluate_blind(operation))
    }

    fn view(&self) -> Arc<ShardView> {
        Arc::clone(&self.entries.replica.view().borrow())
    }

    /// Starts every request that can have its latches.
    pub(super) fn grant(&mut self) {
        while self.latches.has_unchecked() {
            // Before the locks are checked: a merge brings its locks before it changes the view.
            let (view, now) = (self.view(), Instant::now());
            let (entries, is_fenced, mut needs_fence) = (self.entries, matches!(self.fence, Fence::Applied(_)), false);
            let mut granted = self.latches.grant(|request| {
                if request.must_read && !is_fenced {
                    needs_fence = true;
                    return Readiness::Blocked;
                }
                readiness(request, entries, now)
            });
            let ended = granted.groups.iter_mut().flatten().chain(&mut granted.shared).chain(&mut granted.given_up);
            ended.for_each(|request| request.end_stage(Stage::Latch, now));
            granted.given_up.into_iter().for_each(|request| request.reply(Ok(blocked(Obstacle::Locked))));
            granted.shared.into_iter().for_each(|request| self.start_blind(request));
            granted.groups.into_iter().for_each(|group| self.start_group(group, &view));
            if self.latches.waiting() > 0 && !entries.replica.leads() {
                let replica = entries.replica.id();
                let leader = entries.replica.group().leader.filter(|leader| *leader != replica);
                self.refuse_waiters(&WriteError::NotLeader { replica, leader });
            } else if needs_fence && self.fence == Fence::Missing {
                self.fence = Fence::Proposed;
                self.running.push(Box::pin(async move { Event::Fenced(entries.fence().await) }));
            }
        }
    }

    fn refuse_waiters(&mut self, error: &WriteError) {
        self.latches.take_waiting().into_iter().for_each(|request| request.reply(Err(error.clone().into())));
    }

    fn start_blind(&mut self, request: Request) {
        let Caller::Latch(granted) = request.caller else {
            return self.outbox.push(Proposal::new(vec![request], None));
        };
        let (claim, (latch, applied)) = (request.claim, oneshot::channel());
        drop(granted.send(RangeLatch(latch)));
        self.running.push(Box::pin(async move { Event::Unlatched { is_applied: applied.await.is_ok(), claim } }));
    }

    fn start_group(&mut self, group: Vec<Request>, view: &ShardView) {
        let reads = group.iter().any(|request| request.must_read);
        let (true, Some(evaluator), Fence::Applied(term)) = (reads, self.evaluator, self.fence) else {
            return group.into_iter().for_each(|request| self.start_blind(request));
        };
        let (mut members, mut shard) = (Vec::with_capacity(group.len()), None);
        for request in group {
            match operation::range_for(&request.operation, view.descriptor.as_ref(), &view.jobs) {
                Ok(range) => {
                    shard = Some(range);
                    members.push(request);
                }
                Err(refusal) => self.finish(request, Ok(refusal)),
            }
        }
        let Some(range) = shard.cloned() else { return };
        let (ledger, wall) = (&self.entries.ledger, Arc::clone(&self.entries.wall));
        let mut operations: Vec<_> = members.iter().take(GROUP_OPERATIONS).map(|one| one.operation.clone()).collect();
        for kind in operations.iter_mut().flat_map(|operation| &mut operation.kind) {
            evaluation::skip_locked(kind, |key| ledger.is_locked(key));
            if let Kind::Program(program) = kind {
                program.code = checked_code(program, |watch| ledger.watch_token(&watch.key) != watch.token);
            }
        }
        let clock_ms = ledger.clock_ms().max(members.iter().any(Request::starts_clock).into());
        let (pinned_ms, writes) = (members.first().and_then(|request| request.pinned_ms), self.write_count());
        let now = Arc::new(move || if clock_ms == 0 { 0 } else { pinned_ms.unwrap_or_else(|| clock_ms.max(wall())) });
        self.evaluating += members.len();
        self.running.push(Box::pin(waits::scope(async move {
            let effects = evaluator.evaluate(operations, range, term, now).await;
            let (reads, evaluated_at) = (waits::current(), Instant::now());
            for request in &mut members {
                request.waits.append(reads.clone());
                request.end_stage(Stage::Other, evaluated_at);
            }
            Event::Evaluated(members, writes, effects)
        })));
    }

    fn write_count(&self) -> WriteCount {
        WriteCount { ended_entries: self.ended_entries, lock_changes: self.entries.ledger.lock_changes() }
    }

    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::Evaluated(group, writes, effects) => self.on_evaluated(group, writes, effects),
            Event::Fenced(term) => {
                self.fence = match term {
                    Ok(term) if self.fence == Fence::Proposed => Fence::Applied(term),
                    _ => Fence::Missing,
                };
                match term {
                    Ok(_) => self.latches.recheck(),
                    Err(error) => self.refuse_waiters(&error),
                }
            }
            Event::Unlatched { claim, is_applied } => {
                self.ended_entries += 1;
                if !is_applied {
                    self.require_fence();
                }
                self.latches.release(&claim);
            }
        }
    }

    fn on_evaluated(&mut self, mut group: Vec<Request>, writes: WriteCount, effects: Result<Effects, ReadFailure>) {
        self.evaluating -= group.len();
        match effects {
            Ok(Effects { evaluated, memory }) => {
                group.drain(evaluated.len()..).for_each(|request| self.requeue(request));
                group.iter_mut().zip(evaluated).for_each(|(request, evaluated)| request.evaluated = Some(evaluated));
                self.return_cross_shard(&mut group);
                self.latch_undeclared(&mut group, writes);
                group.iter().filter_map(Request::script_keys).for_each(|keys| self.entries.ledger.note_script(keys));
                if !group.is_empty() {
                    self.outbox.push(Proposal::new(group, memory));
                }
            }
            Err(failure) if group.len() == 1 => self.finish(group.remove(0), Err(SubmitError::Read(failure))),
            // The failure may concern only one of them.
            Err(_) => group.into_iter().for_each(|mut request| {
                self.latches.release(&request.claim);
                request.restrict(Mode::Alone);
                self.enqueue(request);
            }),
        }
    }

    /// Answers the programs that need a coordinator.
    fn return_cross_shard(&mut self, group: &mut Vec<Request>) {
        for mut request in group.extract_if(.., |one| one.evaluated.as_ref().is_some_and(Evaluated::needs_coordinator))
        {
            let reply = request.evaluated.take().and_then(|evaluated| evaluated.reply);
            self.finish(request, Ok(reply.unwrap_or(const { blocked(Obstacle::Invalid) })));
        }
    }

    /// Latches the undeclared keys of an evaluated group, or else requeues its members from the first that has some. `writes` is from
    /// before the evaluation.
    fn latch_undeclared(&mut self, group: &mut Vec<Request>, writes: WriteCount) {
        let Some(first) = group.iter().position(|request| !request.undeclared().is_empty()) else { return };
        let keys: Vec<_> = group.iter().flat_map(Request::undeclared).cloned().collect();
        // The locks before the count: a transaction may finish at any time.
        let is_valid = !keys.iter().any(|key| self.entries.ledger.is_locked(key))
            && self.write_count() == writes
            && self.latches.is_free_for(group, &Claim::Keys(keys, Mode::Grouped));
        if is_valid {
            return group[first..].iter_mut().for_each(|request| self.latches.extend(request, Request::declare_keys));
        }
        for mut request in group.drain(first..) {
            self.latches.release(&request.claim);
            if !request.undeclared().is_empty() {
                request.prepare_rerun();
            }
            if request.reruns > MAX_RERUNS {
                request.reply(Ok(blocked(Obstacle::Locked)))
            } else {
                self.enqueue(request)
            }
        }
    }

    pub(super) fn on_proposed(&mut self, (requests, outcomes): Proposed) {
        self.ended_entries += 1;
        // Those may have released locks.
        if !requests.iter().all(Request::has_latches) {
            self.latches.recheck();
        }
        let (mut outcomes, error) = match outcomes {
            Ok(outcomes) => (outcomes.into_iter(), WriteError::Stopped { replica: self.entries.replica.id() }),
            Err(error) => (Vec::new().into_iter(), error),
        };
        for mut request in requests {
            let Some(outcome) = outcomes.next() else {
                self.require_fence();
                self.finish(request, Err(error.clone().into()));
                continue;
            };
            match request.evaluated.take() {
                Some(_) if outcome == blocked(Obstacle::Locked) && request.refusals < MAX_REFUSALS => {
                    if matches!(self.fence, Fence::Applied(term) if term != self.entries.replica.group().term) {
                        self.require_fence();
                    }
                    request.refusals += 1;
                    request.pinned_ms = None;
                    self.requeue(request);
                }
                evaluated => {
                    let reply = evaluated.and_then(|one| one.reply).filter(|_| matches!(outcome, Outcome::Done(_)));
                    self.finish(request, Ok(reply.unwrap_or(outcome)));
                }
            }
        }
    }

    const fn require_fence(&mut self) {
        self.fence = match self.fence {
            Fence::Proposed | Fence::Outdated => Fence::Outdated,
            Fence::Missing | Fence::Applied(_) => Fence::Missing,
        };
    }

    /// Drops the requests whose callers have gone, because nothing counts their memory any more. Also lets waits for locks time out.
    pub(super) fn sweep(&mut self) {
        let now = Instant::now();
        self.next_yield = None;
        for mut request in self.latches.take_waiting() {
            if request.is_abandoned() || request.yields_at().is_some_and(|at| at <= now) {
                request.end_stage(Stage::Latch, now);
                request.reply(Ok(blocked(Obstacle::Locked)));
            } else {
                self.wait(request);
            }
        }
        let abandoned = self.outbox.take_abandoned();
        self.withdraw(abandoned);
    }

    /// Takes back proposals with an abandoned request. The effects of the others may depend on it.
    pub(super) fn withdraw(&mut self, proposals: Vec<Proposal>) {
        for request in proposals.into_iter().flat_map(|proposal| proposal.requests) {
            if request.is_abandoned() { self.latches.release(&request.claim) } else { self.requeue(request) }
        }
    }

    fn requeue(&mut self, request: Request) {
        self.latches.release(&request.claim);
        self.enqueue(request);
    }

    fn finish(&mut self, request: Request, result: Result<Outcome, SubmitError>) {
        self.latches.release(&request.claim);
        request.reply(result);
    }
}

/// How the locks of transactions affect a request.
fn readiness<R>(request: &Request, entries: &Entries<R>, now: Instant) -> Readiness {
    let Some(kind) = &request.operation.kind else { return Readiness::Ready };
    // A transaction may write a trimmed element again, and its later steps take no latch.
    let has_locked_head = |record: &Record| head_of(&record.key).is_some_and(|head| entries.ledger.is_locked(head));
    let may_conflict = matches!(kind, Kind::Reclaim(list) if !list.orphans && list.records.iter().any(has_locked_head));
    if entries.ledger.blocks(kind) || may_conflict {
        let is_late = request.arrived.is_some_and(|arrived| now - arrived >= LOCK_WAIT);
        // A range delete spares the collections that its sender has seen, and staging may create another.
        let is_outdated = matches!(kind, Kind::DeleteRange(_)) && entries.ledger.waits_for_staging(kind);
        return if is_late || is_outdated { Readiness::GivesUp } else { Readiness::Blocked };
    }
    // It is not blocked, so a lock on one of its keys is its own.
    let is_locked = |key: &bytes::Bytes| entries.ledger.is_locked(key);
    match kind {
        Kind::Prepare(prepare) if operation::locked_by(prepare).any(is_locked) => Readiness::Overtakes,
        // It extends the locks of its transaction.
        Kind::Prepare(prepare) if operation::yields(kind) && !prepare.lock_keys.is_empty() => Readiness::Overtakes,
        _ => Readiness::Ready,
    }
}
