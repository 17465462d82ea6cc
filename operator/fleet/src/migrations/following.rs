//! From where a move begins to its end: what its shard's leader is asked next, and what is told.
//!
//! A replica that comes or goes and a merge are jobs of the leader's, known by their numbers for as long as they run and a while after. A leader
//! that goes elsewhere and a split are calls, seen by what came of them.

use std::time::Duration;

use thermocline_crds::v1alpha1::{Desired, MigrationPhase};
use thermocline_planner::fleet::Role;
use thermocline_planner::{Change, NodeId, ShardId};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change as Ask;

use crate::rebalance::{Heard, Known, faulty_for, is_absorbed, is_lost, led};

/// A replica that is compared gets its entries seldom and many at once: it may lack so many.
const COMPARED_LAG: u64 = 1024;

/// The kind of a job that merges.
const MERGE: &str = "MergeShards";
/// The kind of a job that adds a reader.
const READER: &str = "AddReader";
/// Ended jobs that a leader remembers.
const REMEMBERED: usize = 8;
/// What a leader does at once it has done within so long, or will not do.
const CALL: Duration = Duration::from_secs(60);
/// How long a move waits for its target to join. Cluster DNS may cache the absence of a new pod's name for 30 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How a leader refuses a target that has not joined. Only the text tells this from its other failed preconditions.
const UNKNOWN_MEMBER: &str = "is not a known member";

/// How it went when the leader was last asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AskState {
    /// It may be asked.
    Free,
    /// It is being asked, or was so short a while ago that it does not show yet.
    UnderWay,
    /// It has refused for so long that it will not do it.
    Refused(String),
}

/// A move that has begun.
#[derive(Debug, Clone)]
pub struct Following<'a> {
    /// What it does, by what is known now.
    pub change: &'a Change,
    /// What a person wishes.
    pub desired: Desired,
    /// Bytes a second; 0: the node's own limit.
    pub bytes_per_second: u64,
    /// Whether it is as urgent as making a lost copy anew.
    pub is_critical: bool,
    /// The number of its job.
    pub job: u64,
    /// How long ago it began.
    pub age: Duration,
    /// The epoch of the shard that it was begun by.
    pub epoch: u64,
    /// Whether a leader has told of its job.
    pub seen: bool,
    /// How it went with the leader.
    pub asking: AskState,
    /// Why its leader was told to undo it, where that was not a person's wish.
    pub undone_for: Option<&'a str>,
    /// Silence after which a node is lost.
    pub lost_after: Duration,
}

/// What is next for it.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The phase it is in.
    pub phase: MigrationPhase,
    /// Of a hundred parts, how many are done.
    pub progress: i32,
    /// Why, or how it ended, in words.
    pub words: String,
    /// What the leader is asked now.
    pub ask: Option<v1::ChangeShardRequest>,
    /// What a person wishes and cannot have any more.
    pub refused: Option<String>,
    /// Bytes that have moved, where it is told.
    pub bytes: Option<u64>,
    /// Why the leader is told to undo it.
    pub undone_for: Option<String>,
}

impl Following<'_> {
    /// What is next.
    #[must_use]
    pub fn next(&self, known: &Known) -> Step {
        let Some(told) = led(known, self.change.shard().0) else {
            if is_absorbed(known, self.change.shard().0) {
                let words = format!("{} was merged into another shard", self.change.shard());
                return step(MigrationPhase::Failed, 0, words);
            }
            return step(MigrationPhase::Running, 0, format!("{} currently has no leader", self.change.shard()));
        };
        match self.change {
            Change::TransferLeader { to, .. } => {
                self.call(known, told.leader == to.0, 0, Ask::TransferLeader(v1::TransferLeader { node: to.0 }))
            }
            Change::SplitShard { shard, at } => {
                let split = v1::SplitShard { at: at.clone().into() };
                self.call(known, self.is_split(known, told, *shard, at), self.epoch, Ask::Split(split))
            }
            _ => self.job(known, told),
        }
    }

    fn is_split(&self, known: &Known, told: &v1::ShardStatus, shard: ShardId, at: &[u8]) -> bool {
        let split_off = |status: &v1::ShardStatus| status.shard != shard.0 && status.start == at;
        let mut shards = known.values().flat_map(|heard| &heard.status.shards);
        if at.is_empty() { told.epoch > self.epoch } else { shards.any(split_off) }
    }

    /// What a leader does at once. It is not asked for ever: meanwhile nothing else can be done for the shard, not even for a copy that
    /// is lost.
    fn call(&self, known: &Known, done: bool, epoch: u64, ask: Ask) -> Step {
        if done {
            return step(MigrationPhase::Completed, 100, format!("done: {}", self.change));
        }
        match (&self.asking, self.desired) {
            (AskState::UnderWay, _) => {
                step(MigrationPhase::Running, 50, "waiting for the leader's response".to_owned())
            }
            (AskState::Refused(why), _) => {
                step(MigrationPhase::Failed, 0, format!("the leader refused the request: {why}"))
            }
            (_, Desired::Cancel) => step(MigrationPhase::Cancelled, 0, "cancelled before completion".to_owned()),
            _ if let Some(lost) = self.change.to().filter(|to| is_lost(known, to.0, self.lost_after)) => {
                step(MigrationPhase::Failed, 0, format!("{lost} is lost and cannot become the leader"))
            }
            (_, Desired::Pause) => step(MigrationPhase::Paused, 0, "spec.desired is Pause".to_owned()),
            _ if self.age >= CALL => step(MigrationPhase::Failed, 0, format!("timed out after {} s", CALL.as_secs())),
            (AskState::Free, Desired::Run) => {
                step(MigrationPhase::Running, 10, "sending the request to the leader".to_owned()).asks(self, epoch, ask)
            }
        }
    }

    fn job(&self, known: &Known, told: &v1::ShardStatus) -> Step {
        if let Some(job) = told.job.as_ref().filter(|job| job.job == self.job) {
            return self.running(known, told, job);
        }
        if let Some(ended) = told.ended.iter().find(|ended| ended.job == self.job) {
            return self.ended(known, ended);
        }
        if self.is_forgotten(told) {
            return step(MigrationPhase::Failed, 0, "the outcome of the move is no longer known".to_owned());
        }
        match (&self.asking, self.desired) {
            (AskState::UnderWay, _) => step(MigrationPhase::Running, 0, "waiting for the leader's response".to_owned()),
            (AskState::Refused(why), _) if !self.awaits_join(known, told, why) => {
                step(MigrationPhase::Failed, 0, format!("the leader refused the request: {why}"))
            }
            (_, Desired::Cancel) => step(MigrationPhase::Cancelled, 0, "cancelled before anything changed".to_owned()),
            (_, Desired::Pause) => step(MigrationPhase::Paused, 0, "spec.desired is Pause".to_owned()),
            (_, Desired::Run) => match self.begin(told) {
                Some(begin) => step(MigrationPhase::Running, 0, "sending the request to the leader".to_owned())
                    .asks(self, self.epoch, begin),
                None => step(MigrationPhase::Failed, 0, "the change is not a shard move".to_owned()),
            },
        }
    }

    /// Whether to retry after a refusal, because the target may still join. The wait occupies the shard, so it yields to a repair.
    fn awaits_join(&self, known: &Known, told: &v1::ShardStatus, refusal: &str) -> bool {
        refusal.contains(UNKNOWN_MEMBER)
            && self.age < JOIN_TIMEOUT
            && self.change.to().is_some_and(|to| !is_lost(known, to.0, self.lost_after))
            && (self.is_critical || lost_voter(known, told, self.lost_after).is_none())
    }

    /// Whether so many jobs have ended since that the leader does not know it any more. Not by when they began: that is told by
    /// another machine's clock than this one's.
    const fn is_forgotten(&self, told: &v1::ShardStatus) -> bool {
        self.seen && told.ended.len() >= REMEMBERED
    }

    fn begin(&self, told: &v1::ShardStatus) -> Option<Ask> {
        let (job, bytes_per_second) = (self.job, self.bytes_per_second);
        let (from, to) = (self.change.from().map(|node| node.0), self.change.to().map(|node| node.0));
        Some(match self.change {
            Change::AddReplica { role: Role::Learner, .. } => {
                Ask::AddReader(v1::AddReader { job, node: to?, bytes_per_second })
            }
            Change::AddReplica { role, .. } => {
                let witness = *role == Role::Witness;
                let node = to?;
                let is_replaced =
                    |member: &v1::MemberStatus| member.node == node && member.votes && member.witness != witness;
                if told.members.iter().any(is_replaced) {
                    let (data, witness) = if witness { (node, 0) } else { (0, node) };
                    Ask::ExchangeReplica(v1::ExchangeReplica { job, data, witness, bytes_per_second })
                } else {
                    Ask::AddReplica(v1::AddReplica { job, node, witness, bytes_per_second })
                }
            }
            Change::RemoveReplica { .. } => Ask::RemoveReplica(v1::RemoveReplica { job, node: from? }),
            Change::MoveReplica { exchange: Some(_), .. } => {
                Ask::ExchangeReplica(v1::ExchangeReplica { job, data: from?, witness: to?, bytes_per_second })
            }
            // Whatever it is by now: the leader looks whether it may.
            Change::MergeShards { right, .. } => Ask::Merge(v1::MergeShard { job, right: right.0, right_epoch: 0 }),
            Change::MoveReplica { .. } => {
                Ask::MoveReplica(v1::MoveReplica { job, from: from?, to: to?, bytes_per_second })
            }
            _ => return None,
        })
    }

    fn running(&self, known: &Known, told: &v1::ShardStatus, job: &v1::ShardJob) -> Step {
        let (phase, progress, words) = stage(told, job);
        let mut step = step(phase, progress, words.to_owned());
        step.bytes = Some(job.copied_bytes);
        let mut control = v1::ControlJob { job: self.job, paused: None, bytes_per_second: None, cancel: false };
        // A shard has one job at a time: the repair waits for this one.
        let to_repair = lost_voter(known, told, self.lost_after).filter(|_| !self.is_critical);
        let behind_a_pause = to_repair.filter(|_| self.desired == Desired::Pause);
        match self.desired {
            _ if job.cancelled => step.words = "rolling back the move".to_owned(),
            // It would wait for ever, for that node or for whoever paused it, and nothing else could be done for the shard meanwhile.
            // After the cut-over its leader gives that node up by itself.
            _ if !job.cut_over
                && let Some(lost) = lost_arrival(known, job, self.lost_after).or(behind_a_pause) =>
            {
                step.words = format!("{lost} is lost: the move is rolled back");
                step.undone_for = Some(step.words.clone());
                control.cancel = true;
            }
            _ if !job.cut_over
                && let Some(faulty) = faulty_arrival(known, told, job, self.lost_after) =>
            {
                step.words = format!("the new replica on {faulty} cannot serve: the move is rolled back");
                step.undone_for = Some(step.words.clone());
                control.cancel = true;
            }
            Desired::Cancel | Desired::Pause if job.cut_over => {
                let what = if job.kind == MERGE {
                    "shards are already merged"
                } else {
                    "shard's membership is already changing"
                };
                step.refused =
                    Some(format!("{:?} is too late: the {what}, so the move runs to completion", self.desired));
            }
            Desired::Cancel => control.cancel = true,
            // It is a matter of seconds.
            Desired::Pause if job.kind == MERGE => {}
            Desired::Pause if !job.paused => control.paused = Some(true),
            Desired::Run if job.paused => control.paused = Some(false),
            _ => {}
        }
        let pace = if to_repair.is_some() { 0 } else { self.bytes_per_second };
        if job.bytes_per_second != pace && !job.cancelled && !job.cut_over {
            control.bytes_per_second = Some(pace);
        }
        let asks = control.cancel || control.paused.is_some() || control.bytes_per_second.is_some();
        if asks && self.asking == AskState::Free {
            // Of a job it does not matter how the shard was when it began.
            return step.asks(self, 0, Ask::ControlJob(control));
        }
        step
    }

    fn ended(&self, known: &Known, ended: &v1::ShardJob) -> Step {
        let fresh = |node: u64| known.get(&node).filter(|heard| heard.is_fresh());
        match ended.outcome.as_str() {
            "Done" if ended.kind == MERGE => step(MigrationPhase::Completed, 100, "the shards are merged".to_owned()),
            "Cancelled" if ended.kind == MERGE && self.desired == Desired::Cancel => {
                step(MigrationPhase::Cancelled, 0, "cancelled; both shards are unchanged".to_owned())
            }
            _ if ended.kind == MERGE => step(MigrationPhase::Failed, 0, ended.message.clone()),
            "Done" if ended.kind == READER => {
                step(MigrationPhase::Completed, 100, "the new replica serves reads".to_owned())
            }
            "Done" if ended.leaving == 0 => {
                step(MigrationPhase::Completed, 100, "the new replica is a voter".to_owned())
            }
            "Done" => match fresh(ended.from) {
                Some(source)
                    if let Some(old) = source.status.shards.iter().find(|old| old.replica == ended.leaving) =>
                {
                    // An open repair would keep the next one waiting for a node that is already known to be faulty.
                    if source.can_wipe(old) && !self.is_critical {
                        return step(
                            MigrationPhase::Running,
                            98,
                            format!("removing the old replica from {}", source.name),
                        );
                    }
                    let words = format!("the membership changed; {} wipes the old replica when it can", source.name);
                    step(MigrationPhase::Completed, 100, words)
                }
                Some(source) => step(
                    MigrationPhase::Completed,
                    100,
                    format!("the membership changed, and the old replica was removed from {}", source.name),
                ),
                // Whoever was there is gone, and knows by itself that it is no member when it is back.
                None => step(
                    MigrationPhase::Completed,
                    100,
                    format!("the membership changed; {} is unreachable", NodeId(ended.from)),
                ),
            },
            "Cancelled" if self.desired == Desired::Cancel => {
                step(MigrationPhase::Cancelled, 0, "cancelled; the membership is unchanged".to_owned())
            }
            "Cancelled" => step(MigrationPhase::Failed, 0, self.undone_for.unwrap_or(&ended.message).to_owned()),
            _ => step(MigrationPhase::Failed, 0, ended.message.clone()),
        }
    }
}

impl Step {
    fn asks(mut self, of: &Following<'_>, epoch: u64, change: Ask) -> Self {
        self.ask = Some(v1::ChangeShardRequest { shard: of.change.shard().0, epoch, change: Some(change) });
        self
    }
}

const fn step(phase: MigrationPhase, progress: i32, words: String) -> Step {
    Step { phase, progress, words, ask: None, refused: None, bytes: None, undone_for: None }
}

/// The nodes of a job's new replicas; 0 stands for none.
const fn targets(job: &v1::ShardJob) -> [u64; 2] {
    // Of an exchange the new witness comes to where the data replica was.
    [job.to, if job.leaving_witness == 0 { 0 } else { job.from }]
}

/// A node that a new replica of a job should come to, and that is lost.
fn lost_arrival(known: &Known, job: &v1::ShardJob, after: Duration) -> Option<NodeId> {
    targets(job).into_iter().find(|node| is_lost(known, *node, after)).map(NodeId)
}

/// A running node whose new replica stays faulty, or cannot even be created.
fn faulty_arrival(known: &Known, told: &v1::ShardStatus, job: &v1::ShardJob, after: Duration) -> Option<NodeId> {
    let is_faulty = |node: &u64| match told.members.iter().find(|member| member.node == *node && !member.votes) {
        Some(new) => faulty_for(known, told, new) > Some(after),
        None => known.get(node).is_some_and(Heard::has_failed_disk),
    };
    targets(job).into_iter().find(is_faulty).map(NodeId)
}

/// The node of a voter that is lost or stays faulty.
fn lost_voter(known: &Known, told: &v1::ShardStatus, after: Duration) -> Option<NodeId> {
    let mut voters = told.members.iter().filter(|member| member.votes);
    let lost = voters.find(|voter| is_lost(known, voter.node, after) || faulty_for(known, told, voter) > Some(after));
    lost.map(|voter| NodeId(voter.node))
}

/// How far a job is, by the members of its shard.
fn stage(told: &v1::ShardStatus, job: &v1::ShardJob) -> (MigrationPhase, i32, &'static str) {
    use MigrationPhase::{Paused, Running, Verifying};
    // Beside one that it trades places with there are two on the node.
    let is_new = |member: &&v1::MemberStatus| member.node == job.to && member.witness == job.witness;
    let leaves = told.members.iter().any(|member| member.replica == job.leaving);
    let arriving = told.members.iter().find(is_new).filter(|_| job.to != 0);
    let arrived = job.to == 0 || arriving.is_some_and(|member| member.votes);
    match arriving {
        _ if job.kind == MERGE && job.cut_over => (Running, 95, "the shards are merged"),
        _ if job.kind == MERGE => (Running, 50, "preparing to merge the next shard into this one"),
        _ if arrived && job.leaving != 0 && !leaves => (Running, 97, "removing the old replica"),
        _ if arrived && job.to != 0 => {
            (Running, 95, "the new replica is a voter; the old one is leaving the Raft group")
        }
        _ if job.cut_over => (Running, 90, "changing the shard's membership"),
        _ if job.paused => (Paused, copied(job), "spec.desired is Pause"),
        _ if job.to == 0 => (Running, 10, "removing the replica"),
        None => (Running, 1, "creating the new replica"),
        Some(member) if member.lag.is_some_and(|lag| lag < COMPARED_LAG) => {
            (Verifying, 85, "verifying the new replica")
        }
        Some(_) => (Running, copied(job), "copying data to the new replica"),
    }
}

/// The part of the way up to the comparison.
fn copied(job: &v1::ShardJob) -> i32 {
    let share = (job.copied_bytes.min(job.copy_bytes) as f64) / (job.copy_bytes.max(1) as f64);
    5 + (share * 75.0) as i32
}
