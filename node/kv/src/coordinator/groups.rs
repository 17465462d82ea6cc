//! Runs programs that read and write. Those that have queued for the same keys are evaluated together, and commit as one transaction.
//!
//! The first attempt is optimistic: it reads without locks, and commits if the heads that it used are unchanged. Every write to a
//! collection rewrites its head, so that covers the elements too. After a conflict the group locks its keys before it reads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::replica::v1::{AttemptId, Program};
use thermocline_shard::operation::Outcome;
use thermocline_shard::transaction::Failure;
use thermocline_shard::waits;
use thermocline_structures::is_dynamic;
use tokio::time::{Instant, sleep};

use super::Coordinator;
use super::commit::{Attempted, LOCK_OVERHEAD_BYTES, Open, committed, error_of};
use super::queue::Group;
use super::reply::Reply;
use super::view::Evaluated;
use crate::byte_bound::HeldBytes;
use crate::{ErrorKind, Result};

/// Without the feature `request-core`, keys cannot be locked before they are read. A group then repeats its attempt for this long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Job {
    program: Program,
    attempt: Option<AttemptId>,
    reply: Reply<Result<Outcome>>,
    /// While it is queued.
    memory: Option<HeldBytes>,
}

/// The result of an attempt without locks.
enum Optimistic {
    Done(Vec<Outcome>),
    /// It had no effect.
    Conflict {
        undeclared: Vec<Bytes>,
        evaluation_time: Duration,
    },
}

impl Coordinator {
    /// Runs a program on this node, after the earlier ones with the same keys.
    pub(crate) async fn enqueue(self: &Arc<Self>, program: Program, attempt: Option<AttemptId>) -> Result<Outcome> {
        self.reader.require_time(&program).await?;
        let (keys, (reply, replied)) = (program.keys.clone(), Reply::channel(self.dispatcher.router()));
        let bytes = program.code.len() + keys.len() * LOCK_OVERHEAD_BYTES;
        let job = Job { program, attempt, reply, memory: Some(self.hold(bytes)?) };
        let groups = self.programs.lock().push(job, keys, bytes)?;
        self.start_groups(groups);
        replied.await?
    }

    fn start_groups(self: &Arc<Self>, groups: Vec<Group<Job>>) {
        for Group { jobs, keys, .. } in groups {
            let this = Arc::clone(self);
            self.spawn_jobs(
                jobs,
                Box::new(move || {
                    let next = this.programs.lock().release(&keys);
                    this.start_groups(next);
                }),
            );
        }
    }

    fn spawn_jobs(self: &Arc<Self>, mut jobs: Vec<Job>, release: Box<dyn FnOnce() + Send>) {
        jobs.retain(|job| !job.reply.is_closed());
        jobs.iter_mut().for_each(|job| job.memory = None);
        tokio::spawn(waits::scope(Arc::clone(self).run_jobs(jobs, release)));
    }

    /// Runs the first jobs as one transaction, and then starts the rest.
    async fn run_jobs(self: Arc<Self>, mut jobs: Vec<Job>, release: Box<dyn FnOnce() + Send>) {
        let (programs, mut open): (Vec<_>, _) = (jobs.iter().map(|job| job.program.clone()).collect(), Open::new(None));
        open.attempts = jobs.iter().map(|job| job.attempt).collect();
        open.transaction.serve(jobs.iter().map(|job| job.reply.caller()));
        let have_same_keys = programs.windows(2).all(|pair| pair[0].keys == pair[1].keys);
        let results: Vec<_> = match Box::pin(self.run_together(&mut open, &programs)).await {
            Ok(outcomes) => outcomes.into_iter().map(Ok).collect(),
            // The cause may concern only some of them.
            Err(Failure::Refused(error)) if jobs.len() > 1 && !(have_same_keys && error.had_no_effect()) => {
                jobs.drain(..).for_each(|job| self.spawn_jobs(vec![job], Box::new(|| ())));
                Vec::new()
            }
            Err(failure) => vec![Err(error_of(failure)); jobs.len()],
        };
        let rest = jobs.split_off(results.len());
        let reply = move || jobs.into_iter().zip(results).for_each(|(job, result)| job.reply.send(result));
        self.close(open, reply, || if rest.is_empty() { release() } else { self.spawn_jobs(rest, release) }).await;
    }

    /// The outcomes of the first programs.
    async fn run_together(&self, open: &mut Open, programs: &[Program]) -> Attempted<Vec<Outcome>> {
        // A released node ignores steps, and would keep only the last change of a key.
        let programs = if self.has_request_core() { programs } else { &programs[..programs.len().min(1)] };
        // No condition can say that a missing key has stayed missing.
        if programs.iter().any(|program| !program.watches.is_empty()) {
            return Box::pin(self.run_under_locks(open, programs, Vec::new(), Duration::ZERO)).await;
        }
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while Instant::now() < deadline {
            let (undeclared, evaluation_time) = match self.run_optimistically(open, programs).await? {
                Optimistic::Done(outcomes) => return Ok(outcomes),
                Optimistic::Conflict { undeclared, evaluation_time } => (undeclared, evaluation_time),
            };
            self.count_conflict();
            if self.has_request_core() {
                return Box::pin(self.run_under_locks(open, programs, undeclared, evaluation_time)).await;
            }
            open.transaction.clean_up(&*self.dispatcher).await;
            sleep(RETRY_PAUSE).await;
        }
        let message = "the keys are in several shards and kept changing for 10 s; nothing was written";
        Err(Failure::Refused(ErrorKind::Unavailable.error(message).without_effect()))
    }

    /// Makes one optimistic attempt, outside the queue. `None`, without effect, after a conflict.
    pub(super) async fn try_once(self: &Arc<Self>, program: Program) -> Result<Option<Outcome>> {
        let (this, (reply, replied)) = (Arc::clone(self), Reply::channel(self.dispatcher.router()));
        tokio::spawn(waits::scope(async move {
            let mut open = Open::new(None);
            open.transaction.serve([reply.caller()]);
            let result = Box::pin(this.run_optimistically(&mut open, &[program])).await;
            let result = result.map(|attempt| match attempt {
                Optimistic::Done(mut outcomes) => outcomes.pop(),
                Optimistic::Conflict { .. } => {
                    this.count_conflict();
                    None
                }
            });
            this.close(open, || reply.send(result), || ()).await;
        }));
        replied.await?.map_err(error_of)
    }

    async fn run_optimistically(&self, open: &mut Open, programs: &[Program]) -> Attempted<Optimistic> {
        let started = Instant::now();
        let Evaluated { outcomes, update, undeclared, relies_on_deadline, .. } =
            self.reader.evaluate(programs).await.map_err(Failure::Refused)?;
        // Other programs are slow only while they wait for locks or devices.
        let has_scripts = programs.iter().any(|program| is_dynamic(&program.code));
        let evaluation_time = if has_scripts { started.elapsed() } else { Duration::ZERO };
        let is_valid = if update.changes.is_empty() {
            self.reader.still_hold(&update.conditions).await.map_err(Failure::Refused)?
        } else if relies_on_deadline && self.has_request_core() {
            // Without locks, a reader could see the field expire before this write revives it.
            false
        } else {
            open.stage_receipts(programs, &outcomes, &update);
            match self.write(open, update).await? {
                Outcome::ConditionFailed(_) => false,
                outcome => committed(&outcome).map(|()| true)?,
            }
        };
        Ok(if is_valid { Optimistic::Done(outcomes) } else { Optimistic::Conflict { undeclared, evaluation_time } })
    }
}
