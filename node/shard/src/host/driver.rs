//! The leader's work beside answering: it carries out the jobs of its shards, and ends changes of members that a leader before
//! it left half done.

mod merge;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use thermocline_engine::LogicalHash;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{AskError, Asks, Host, Progress, Resident, SendRate, SendRates, Step, next_step};
use crate::command::Command;
use crate::job::{Arrival, Job, JobChange, JobControl, JobEnd, JobOutcome};
use crate::machine::{Applied, ShardStore};
use crate::raft::{GroupView, HashError, Member, ProposeError};
use crate::{Consensus, NodeId, Replica, ReplicaId, Role};

/// How often the shards are looked at while one of them has a job ...
const EVERY: Duration = Duration::from_millis(20);
/// ... and for so long afterwards, because jobs come in series ...
const LINGER: Duration = Duration::from_secs(10);
/// ... and otherwise.
const SELDOM: Duration = Duration::from_millis(200);
/// How long a step may take before it is begun anew.
const STEP: Duration = Duration::from_secs(120);
/// After a step that failed.
const PAUSE: Duration = Duration::from_millis(500);
/// The timeout of the request to wipe a faulty replica.
const FAULTY_WIPE: Duration = Duration::from_secs(1);

/// Why a step was not done; it is tried again.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("a request to another node failed")]
    Ask(#[from] AskError),
    #[error("a Raft proposal failed")]
    Group(#[from] ProposeError),
    #[error("cannot hash the shard")]
    Hash(#[from] HashError),
    #[error("the data of {replica} differs from the leader's: hash {theirs:032x}, expected {ours:032x}")]
    Differs { replica: ReplicaId, ours: u128, theirs: u128 },
    #[error("the step took longer than {STEP:?}")]
    Slow,
}

/// Carries out the jobs of shards that are led here, until the host is gone.
pub(super) async fn drive<S: ShardStore, C: Consensus<S>, A: Asks>(
    host: Weak<Host<S, C>>,
    asks: Arc<A>,
    rates: Arc<SendRates>,
) {
    // What was done for the job of a replica's shard. Lost with the lead, and done again.
    let mut progress: BTreeMap<ReplicaId, (u64, Progress)> = BTreeMap::new();
    // Since when this one looks after a job, and which replicas had a fault meanwhile; as long as it leads.
    let mut since: BTreeMap<ReplicaId, (u64, Instant, BTreeSet<ReplicaId>)> = BTreeMap::new();
    let mut under_way: JoinSet<(ReplicaId, u64, Progress)> = JoinSet::new();
    let mut busy: BTreeSet<ReplicaId> = BTreeSet::new();
    let mut last_job: Option<Instant> = None;
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(Ok((replica, job, done))) = under_way.join_next(), if !under_way.is_empty() => {
                busy.remove(&replica);
                progress.insert(replica, (job, done));
            }
        }
        let Some(host) = host.upgrade() else { return };
        let all = host.all();
        progress.retain(|replica, _| all.iter().any(|resident| resident.replica().id() == *replica));
        since.retain(|replica, _| all.iter().any(|resident| resident.replica().id() == *replica));
        let mut sent = BTreeMap::new();
        for resident in all {
            let (replica, view) = (resident.replica().id(), resident.view());
            // The view of a halted replica is outdated.
            let is_whole = resident.replica().replaced().whole().is_some();
            if !resident.replica().leads() || resident.replica().role() == Role::Witness || !is_whole {
                progress.remove(&replica);
                since.remove(&replica);
                continue;
            }
            if let Some(job) = view.jobs.running()
                && let Some((arriving, ..)) = job.kind.arriving()
            {
                sent.insert(arriving, SendRate { bytes_per_second: job.bytes_per_second, paused: job.paused });
            }
            if busy.contains(&replica) {
                continue;
            }
            let Some(job) = view.jobs.running() else {
                since.remove(&replica);
                if resident.replica().is_joint() {
                    let group = resident.replica().group();
                    busy.insert(replica);
                    under_way.spawn(finish_joint(resident, group));
                }
                continue;
            };
            let mut group = resident.replica().group();
            // A less fit voter would hand leadership back, so the job treats it as one that does not respond.
            for voter in host.less_fit(&group) {
                group.answered_ago.remove(&voter);
            }
            let known = progress.get(&replica).filter(|(id, _)| *id == job.id);
            let mut done = known.map(|(_, done)| done.clone()).unwrap_or_default();
            let begun = since.entry(replica).or_insert_with(|| (job.id, Instant::now(), BTreeSet::new()));
            if begun.0 != job.id {
                *begun = (job.id, Instant::now(), BTreeSet::new());
            }
            done.waited = begun.1.elapsed();
            let step = next_step(job, &group, &done);
            if matches!(step, Step::Wait(_)) {
                continue;
            }
            busy.insert(replica);
            let (now, members_changed_at) = (host.now_millis(), group.members_changed_at);
            begun.2.extend(resident.faults().into_keys());
            let (asks, faulty) = (Arc::clone(&asks), begun.2.clone());
            let taking = Taking { now, members_changed_at, asks, resident, job: *job, done, faulty };
            under_way.spawn(taking.take(step));
        }
        if !busy.is_empty() || !since.is_empty() {
            last_job = Some(Instant::now());
        } else if last_job.is_none_or(|at| at.elapsed() > LINGER) {
            ticks.reset_after(SELDOM);
        }
        rates.replace(sent);
    }
}

async fn finish_joint<S: ShardStore, R: Replica>(
    resident: Arc<Resident<S, R>>,
    group: GroupView,
) -> (ReplicaId, u64, Progress) {
    let replica = resident.replica().id();
    let voters = group.wanted_voters().into_iter().collect();
    if let Err(error) = resident.replica().change_voters(voters, group.members_changed_at).await {
        tracing::debug!(replica = replica.0, %error, "the members are still changing");
        tokio::time::sleep(PAUSE).await;
    }
    (replica, 0, Progress::default())
}

/// A step that is being taken.
struct Taking<S: ShardStore, R: Replica, A> {
    resident: Arc<Resident<S, R>>,
    asks: Arc<A>,
    job: Job,
    done: Progress,
    /// Replicas that had a fault during the job. Their wipe is not awaited.
    faulty: BTreeSet<ReplicaId>,
    /// The members that it was decided by.
    members_changed_at: u64,
    now: u64,
}

impl<S: ShardStore, R: Replica, A: Asks> Taking<S, R, A> {
    async fn take(mut self, step: Step) -> (ReplicaId, u64, Progress) {
        let replica = self.resident.replica().id();
        let taken = tokio::time::timeout(STEP, self.try_step(&step)).await.unwrap_or(Err(StepError::Slow));
        if let Err(error) = taken {
            let error = super::chain(&error);
            tracing::warn!(replica = replica.0, job = self.job.id, ?step, error, "a job step failed; retrying");
            tokio::time::sleep(PAUSE).await;
        }
        (replica, self.job.id, self.done)
    }

    async fn try_step(&mut self, step: &Step) -> Result<(), StepError> {
        let raft = Arc::clone(self.resident.replica());
        match step {
            Step::Wait(_) => Ok(()),
            Step::Create(new) => self.create(*new).await,
            Step::Learn(Arrival { replica, node, role }) => {
                raft.lose_beginning().await?;
                Ok(raft.add_learner(*replica, Member { node: *node, role: *role }).await?)
            }
            Step::Verify(new) => self.verify(*new).await,
            Step::GiveUp(Arrival { replica, node, .. }) => {
                tracing::warn!(
                    job = self.job.id,
                    replica = replica.0,
                    node = node.0,
                    "abandoning a new replica because its node is lost"
                );
                self.done.given_up.insert(*replica);
                Ok(())
            }
            Step::CutOver => self.say(JobChange::CutOver(self.job.id)).await,
            Step::Voters(voters) => {
                Ok(raft.change_voters(voters.iter().copied().collect(), self.members_changed_at).await?)
            }
            Step::Forget(learner) => Ok(raft.forget_learner(*learner).await?),
            Step::HandOver(to) => {
                let candidates = [vec![*to], raft.group().other_data_voters(raft.id())].concat();
                let Some(successor) = raft.successor(&candidates) else {
                    tokio::time::sleep(EVERY).await;
                    return Ok(());
                };
                raft.transfer_to(successor).await?;
                // Its election takes a moment; asked again at once, it would begin anew.
                tokio::time::sleep(PAUSE).await;
                Ok(())
            }
            Step::Clear(replica, node) => {
                self.clear(*replica, *node).await;
                Ok(())
            }
            Step::Freeze(nodes) => self.freeze(nodes).await,
            Step::Absorb(right, replicas) => self.absorb(right, replicas).await,
            Step::Thaw(nodes) => self.thaw(nodes).await,
            Step::Cancel(reason) => {
                self.done.merging.refused.get_or_insert_with(|| (*reason).to_owned());
                let cancel = JobControl { job: self.job.id, cancel: true, ..JobControl::default() };
                self.say(JobChange::Control(cancel)).await
            }
            Step::End(outcome, message) => {
                let why = match outcome {
                    JobOutcome::Failed => self.done.merging.refused.clone(),
                    JobOutcome::Cancelled => self.done.undone_for.clone(),
                    JobOutcome::Done => None,
                };
                self.end(*outcome, why.unwrap_or_else(|| (*message).to_owned())).await
            }
        }
    }

    async fn create(&mut self, new: Arrival) -> Result<(), StepError> {
        let Arrival { replica, node, role } = new;
        let Some(descriptor) = self.resident.descriptor() else { return Ok(()) };
        match self.asks.create(node, replica, self.resident.shard(), role, descriptor.range).await {
            Ok(()) => {
                self.done.created.insert(replica);
                Ok(())
            }
            // It would be refused again. What was begun for the job before is taken back; where that is nothing, it ends.
            Err(AskError::Refused { reason, .. }) => self.give_up(new, reason).await,
            Err(unreachable) => Err(unreachable.into()),
        }
    }

    /// Asks a node once to wipe a replica that is no member. If that fails, the node retries by itself (`revival`, `sweeping`).
    async fn clear(&mut self, replica: ReplicaId, node: NodeId) {
        self.done.cleared.insert(replica);
        if self.faulty.contains(&replica) {
            let asks = Arc::clone(&self.asks);
            tokio::spawn(async move { tokio::time::timeout(FAULTY_WIPE, asks.remove(node, replica)).await.is_ok() });
        } else if let Ok(Err(error)) = tokio::time::timeout(STEP, self.asks.remove(node, replica)).await {
            tracing::warn!(job = self.job.id, replica = replica.0, %error, "a removed replica is left for its node to wipe");
        }
    }

    /// Ends a job that cannot go on.
    async fn give_up(&mut self, at: Arrival, reason: String) -> Result<(), StepError> {
        let is_first = self.job.kind.arrivals().first() == Some(&at);
        if is_first {
            return self.end(JobOutcome::Failed, reason).await;
        }
        tracing::warn!(job = self.job.id, replica = at.replica.0, reason, "a job cannot continue; rolling it back");
        self.done.undone_for = Some(reason);
        let cancel = JobControl { job: self.job.id, cancel: true, ..JobControl::default() };
        self.say(JobChange::Control(cancel)).await
    }

    /// Has both hash what the shard holds at the same entry. Where that takes longer than the step, the next one waits for the same.
    async fn verify(&mut self, new: Arrival) -> Result<(), StepError> {
        let raft = self.resident.replica();
        let index = match self.done.comparing {
            Some(index) => index,
            None => raft.propose_at(&Command::Verify(vec![raft.id(), new.replica])).await?,
        };
        self.done.comparing = Some(index);
        // A repair has no budget, and its new replica is to vote as soon as it can.
        let unhurried = (self.job.bytes_per_second > 0).then(|| raft.at_leisure(new.replica));
        let hashed = self.hashes(new, index).await;
        drop(unhurried);
        if !matches!(hashed, Ok(_) | Err(StepError::Ask(AskError::Unreachable { .. }))) {
            // One of them was opened anew, or cannot be read: this one comes to no end.
            self.done.comparing = None;
        }
        let (ours, theirs) = hashed?;
        if ours != theirs {
            let differs = StepError::Differs { replica: new.replica, ours: ours.hash, theirs: theirs.hash };
            tracing::error!(
                job = self.job.id,
                error = %differs,
                "a new replica's data differs from the leader's; abandoning the replica"
            );
            self.done.undone_for = Some("the new replica's data differed from the leader's".to_owned());
            let cancel = JobControl { job: self.job.id, cancel: true, ..JobControl::default() };
            return self.say(JobChange::Control(cancel)).await;
        }
        self.done.verified = true;
        Ok(())
    }

    /// What the leader's replica held at an entry, and what the new one did.
    async fn hashes(&self, new: Arrival, index: u64) -> Result<(LogicalHash, LogicalHash), StepError> {
        let ours = self.resident.replica().hash_at(index).await?;
        Ok((ours, self.asks.hash(new.node, new.replica, index).await?))
    }

    async fn end(&self, outcome: JobOutcome, message: String) -> Result<(), StepError> {
        self.say(JobChange::End(JobEnd { job: self.job.id, outcome, message, at_millis: self.now })).await
    }

    async fn say(&self, change: JobChange) -> Result<(), StepError> {
        match self.resident.replica().propose(&Command::Job(change)).await? {
            Applied::Refused(reason) => {
                // What another entry did meanwhile shows in the next look.
                tracing::debug!(job = self.job.id, reason, "the log did not take a change of a job");
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
