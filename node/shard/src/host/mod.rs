//! The replicas of one node: which there are, started and stopped, found by key; and what leaders do beside answering.
//!
//! `resident` (one replica, as services use it), `proposer` (writes become entries), `residence` (what the node remembers of its
//! replicas), `news` (what their logs say of where shards are), `steps` (what the leader does next for a change of members: pure), `driver` (does it), `ask` (what it asks of
//! other nodes), `log_bounds` (what of a log may go: pure), `log_keeping` (lets it go), `merging` and `merge_steps` (two shards
//! become one), `missing` (makes members that a split left out), `revival` (opens anew what has stopped), `sweeping` (removes what
//! was let go while the node was away). A replica that fails is stopped for itself: the node and its other replicas go on.

mod ask;
mod driver;
mod fencing;
mod log_bounds;
mod log_keeping;
mod member_health;
mod merge_steps;
mod merging;
mod missing;
mod news;
mod proposer;
mod reading;
mod recovery;
mod removal;
mod residence;
mod resident;
mod revival;
mod steps;
mod sweeping;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use thermocline_engine::{EngineError, KeyRange, chain};
use tokio::sync::mpsc;

pub use ask::{AskError, Asks, SendRate, SendRates};
pub use fencing::has_replicas;
pub use log_bounds::{Follower, LogBounds, LogDecision, LogFacts, decide};
#[doc(hidden)]
pub use member_health::{FaultKind, MemberFault};
pub use merging::{FrozenShard, MergeRefusal, MergeSide, Merging, MergingError, may_merge};
#[doc(hidden)]
pub use proposer::SubmitError;
pub use proposer::{Proposer, Told, Waiter, WriteError};
pub use reading::{Consistency, ReadError, Reading};
#[doc(hidden)]
pub use recovery::ForceError;
pub use resident::Resident;
pub use steps::{Progress, Step, next_step};
pub use sweeping::{Index, Indexed};

#[doc(inline)]
pub use crate::clock::WallClock;
use crate::command::Command;
use crate::evaluation::{Evaluator, RecordReader};
use crate::fitness::Fitness;
use crate::machine::{FIRST_KEY, RESIDENT, Residence, ShardStore, encode_residence, key};
use crate::raft::{GroupView, Logs, Member, NewsSender, Pace, ProposeError, ReplicaPlace, StartError, SteadyClock};
use crate::{Consensus, NodeId, Replica, ReplicaId, Role, ShardDescriptor, ShardId, Upkeep};

/// What a node's replicas are made of.
pub struct HostPlace<S> {
    /// The node.
    pub node: NodeId,
    /// The data and records of all of them.
    pub store: Arc<S>,
    /// Their logs.
    pub logs: Arc<dyn Logs>,
    /// A folder for snapshots on their way, on the device of the data.
    pub staging: PathBuf,
    /// How long things take.
    pub pace: Pace,
    /// How long logs may become.
    pub log_bounds: LogBounds,
    /// The Unix time in milliseconds by which records expire. Leaders log it unchecked, so it must never be ahead; 0 expires nothing.
    pub clock: WallClock,
    /// How old replicas' states are is told by this.
    pub steady: SteadyClock,
}

/// Why a node's replicas cannot do something.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// A record cannot be read or written.
    #[error("cannot read or write the node's replica metadata")]
    Store(#[from] EngineError),
    /// A record is not what was written.
    #[error("cannot decode the node's replica metadata")]
    Record(#[from] crate::machine::RecordError),
    /// A replica does not start.
    #[error("cannot start {replica}")]
    Start {
        /// Which.
        replica: ReplicaId,
        /// Why.
        source: StartError,
    },
    /// A group is not begun.
    #[error("cannot bootstrap the Raft group of {replica}")]
    Begin {
        /// Its first replica.
        replica: ReplicaId,
        /// Why.
        source: ProposeError,
    },
    /// The log of a replica cannot be removed.
    #[error("cannot remove the Raft log of {replica}")]
    Log {
        /// Whose.
        replica: ReplicaId,
        /// Why.
        source: std::io::Error,
    },
    /// The keys are another replica's, on this node.
    #[error(
        "{replica} on this node still overlaps the key range: it has not applied the range change yet, or must be \
         removed first"
    )]
    Overlap {
        /// Which.
        replica: ReplicaId,
    },
    /// The replica was on this node and was removed; a number is not used twice.
    #[error("{replica} was removed from this node")]
    Removed {
        /// Which.
        replica: ReplicaId,
    },
    /// The replica has stopped.
    #[error("{replica} has stopped: {reason}")]
    Failed {
        /// Which.
        replica: ReplicaId,
        /// Why.
        reason: String,
    },
}

/// The replicas of one node.
pub struct Host<S: ShardStore, C: Consensus<S>> {
    place: HostPlace<S>,
    consensus: C,
    /// A pointer, so that only the crate that opens the host compiles openraft. A direct call compiles it in every caller's crate.
    start_replica: fn(&C, ReplicaPlace<S>) -> Starting<'_, C::Replica>,
    fitness: Fitness,
    news: NewsSender,
    fenced: OnceLock<ReplicaId>,
    residents: RwLock<Residents<S, C::Replica>>,
    by_start: ArcSwap<ByStart<S, C::Replica>>,
    /// One at a time creates, starts or stops a replica.
    changing: tokio::sync::Mutex<()>,
    /// Held throughout a removal, whose wipe can take minutes. It is locked before `changing`.
    removing: tokio::sync::Mutex<()>,
    /// Bytes that the logs of all replicas may take together.
    log_room: AtomicU64,
    upkeep: Upkeep,
    evaluator: Arc<OnceLock<Evaluator>>,
    rounds: proposer::Rounds,
}

type Starting<'a, R> = BoxFuture<'a, Result<R, StartError>>;

fn start_replica<S: ShardStore, C: Consensus<S>>(consensus: &C, place: ReplicaPlace<S>) -> Starting<'_, C::Replica> {
    Box::pin(consensus.start_replica(place))
}

/// The replicas that know their range, sorted by its first key. Of two replicas of a shard, it has the one with data.
type ByStart<S, R> = Vec<(Bytes, Arc<Resident<S, R>>)>;

struct Residents<S: ShardStore, R: Replica> {
    by_id: BTreeMap<ReplicaId, Arc<Resident<S, R>>>,
    /// That did not start, or stopped by themselves.
    failed: BTreeMap<ReplicaId, (Residence, String)>,
    /// The replica being removed. A split that is applied late can overwrite its stored marker.
    leaving: Option<ReplicaId>,
}

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Begins to carry out the jobs of shards that are led here; ends with the host. `rates` is what snapshots are sent by.
    pub fn drive<A: Asks>(self: &Arc<Self>, asks: Arc<A>, rates: Arc<SendRates>) {
        let (host, others) = (Arc::downgrade(self), Arc::clone(&asks));
        let make = move || missing::make(Weak::clone(&host), Arc::clone(&others));
        tokio::spawn(self.upkeep.clone().go_on("missing replicas", make));
        let host = Arc::downgrade(self);
        let drive = move || driver::drive(Weak::clone(&host), Arc::clone(&asks), Arc::clone(&rates));
        tokio::spawn(self.upkeep.clone().go_on("jobs", drive));
    }

    /// Has this node's leaders evaluate writes through `reader` and propose effects from now on. Every member of their shards must
    /// support that command. Only the first call counts.
    #[doc(hidden)]
    pub fn evaluate_with(&self, reader: Arc<dyn RecordReader>) {
        self.evaluator.get_or_init(|| Evaluator::new(reader));
    }

    /// Starts all replicas that are on this node. One that does not start is noted and left; the others serve.
    ///
    /// # Errors
    /// When what the node knows of its replicas cannot be read.
    pub async fn open(place: HostPlace<S>, consensus: C) -> Result<Arc<Self>, HostError> {
        let (news, heard) = mpsc::unbounded_channel();
        let residents = Residents { by_id: BTreeMap::new(), failed: BTreeMap::new(), leaving: None };
        let changing = tokio::sync::Mutex::new(());
        let (residents, upkeep) = (RwLock::new(residents), Upkeep::default());
        let (by_start, log_room) = (ArcSwap::default(), AtomicU64::new(u64::MAX));
        let (fitness, fenced) = (consensus.fitness(), OnceLock::new());
        let host = Arc::new(Self {
            place,
            consensus,
            start_replica: start_replica::<S, C>,
            fitness,
            news,
            fenced,
            residents,
            by_start,
            changing,
            removing: tokio::sync::Mutex::new(()),
            log_room,
            upkeep,
            evaluator: Arc::default(),
            rounds: proposer::Rounds::start(),
        });
        let residences = host.residences()?;
        // What a shard that split off begins with outlives what its log will say.
        host.place.store.sync()?;
        for (replica, residence) in residences {
            if residence.leaving {
                if let Err(error) = host.remove(replica).await {
                    tracing::warn!(
                        replica = replica.0,
                        error = chain(&error),
                        "cannot delete a replica that is marked for removal"
                    );
                }
            } else {
                host.start(replica, residence).await;
            }
        }
        host.index();
        let (weak, heard) = (Arc::downgrade(&host), Arc::new(tokio::sync::Mutex::new(heard)));
        tokio::spawn(host.upkeep.clone().go_on("news", move || news::hear(Weak::clone(&weak), Arc::clone(&heard))));
        let weak = Arc::downgrade(&host);
        tokio::spawn(host.upkeep.clone().go_on("stopped replicas", move || revival::revive(Weak::clone(&weak))));
        let weak = Arc::downgrade(&host);
        tokio::spawn(host.upkeep.clone().go_on("logs", move || log_keeping::keep(Weak::clone(&weak))));
        Ok(host)
    }

    /// The node.
    pub const fn node(&self) -> NodeId {
        self.place.node
    }

    /// Which replicas, here and on other nodes, are unfit to lead.
    pub const fn fitness(&self) -> &Fitness {
        &self.fitness
    }

    /// The voters of a group that are less fit to lead than its replica here.
    pub fn less_fit(&self, group: &GroupView) -> Vec<ReplicaId> {
        let own = self.fitness.of_local(group.replica);
        let less_fit = group.members.iter().filter(|(id, member)| self.fitness.of_peer(member.node, **id) > own);
        less_fit.map(|(id, _)| *id).filter(|id| group.votes(*id)).collect()
    }

    /// Has the logs of all replicas share so many bytes, by tightening [`HostPlace::log_bounds`] for the shards led here.
    pub fn limit_logs(&self, bytes: u64) {
        self.log_room.store(bytes, Ordering::Relaxed);
    }

    /// What goes on as long as the node runs.
    pub const fn upkeep(&self) -> &Upkeep {
        &self.upkeep
    }

    /// The data of all replicas.
    pub const fn store(&self) -> &Arc<S> {
        &self.place.store
    }

    /// Milliseconds since 1970.
    pub fn now_millis(&self) -> u64 {
        (self.place.clock)()
    }

    /// A replica that runs here.
    pub fn resident(&self, replica: ReplicaId) -> Option<Arc<Resident<S, C::Replica>>> {
        self.residents.read().by_id.get(&replica).cloned()
    }

    /// All that run here.
    pub fn all(&self) -> Vec<Arc<Resident<S, C::Replica>>> {
        self.residents.read().by_id.values().cloned().collect()
    }

    /// Those that do not run, and why.
    pub fn failed(&self) -> Vec<(ReplicaId, ShardId, String)> {
        let residents = self.residents.read();
        residents.failed.iter().map(|(replica, (residence, why))| (*replica, residence.shard, why.clone())).collect()
    }

    /// The replica here of the shard that owns a key; a witness knows at least who leads.
    pub fn owner(&self, key: &[u8]) -> Option<Arc<Resident<S, C::Replica>>> {
        let by_start = self.by_start.load();
        let (_, found) = by_start.get(by_start.partition_point(|(start, _)| start[..] <= *key).checked_sub(1)?)?;
        let view = found.replica().view().borrow();
        let owns = view.descriptor.as_ref().is_some_and(|descriptor| descriptor.range.contains(key));
        owns.then(|| Arc::clone(found))
    }

    /// The replica here of a shard: the one with data, where a witness has not gone yet.
    pub fn of_shard(&self, shard: ShardId) -> Option<Arc<Resident<S, C::Replica>>> {
        let residents = self.residents.read();
        let of_it = residents.by_id.values().filter(|resident| resident.shard() == shard);
        of_it.min_by_key(|resident| (resident.replica().role(), std::cmp::Reverse(resident.replica().id()))).cloned()
    }

    /// Makes a replica that belongs to no group yet; a leader will tell it of one. Nothing where it runs.
    ///
    /// # Errors
    /// When another replica here still has keys of `range`, it was here before, or it does not start.
    pub async fn create(
        self: &Arc<Self>,
        replica: ReplicaId,
        shard: ShardId,
        role: Role,
        range: Option<&KeyRange>,
    ) -> Result<(), HostError> {
        let _alone = self.lock_for_creation(replica, range).await?;
        if self.resident(replica).is_some() {
            return Ok(());
        }
        if let Some((_, reason)) = self.residents.read().failed.get(&replica) {
            return Err(HostError::Failed { replica, reason: reason.clone() });
        }
        if self.was_removed(replica)? {
            return Err(HostError::Removed { replica });
        }
        let residence = Residence::of(shard, role);
        if let Some(replica) = range.map(|range| self.overlapping(range, residence)).transpose()?.flatten() {
            return Err(HostError::Overlap { replica });
        }
        let first_key = range.map(|range| Bytes::copy_from_slice(range.start()));
        self.record(vec![
            (key(RESIDENT, replica), Some(encode_residence(residence))),
            (key(FIRST_KEY, replica), first_key),
        ])?;
        self.start(replica, residence).await;
        match self.residents.read().failed.get(&replica) {
            Some((_, reason)) => Err(HostError::Failed { replica, reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Begins a shard with one replica, here. Nothing where that has been done.
    ///
    /// # Errors
    /// When it does not start, or its log cannot be written.
    pub async fn begin(self: &Arc<Self>, replica: ReplicaId, shard: ShardDescriptor) -> Result<(), HostError> {
        self.create(replica, shard.shard, Role::Data, Some(&shard.range)).await?;
        let Some(resident) = self.resident(replica) else { return Err(HostError::Removed { replica }) };
        let began = |source| HostError::Begin { replica, source };
        let members = BTreeMap::from([(replica, Member { node: self.place.node, role: Role::Data })]);
        resident.replica().initialize(members).await.map_err(began)?;
        // It elects itself within one timeout.
        let mut patience = 200;
        while resident.descriptor().is_none() {
            match resident.replica().propose(&Command::Begin(shard.clone())).await {
                Ok(_) => break,
                Err(ProposeError::NotLeader { .. }) if patience > 0 => patience -= 1,
                Err(error) => return Err(began(error)),
            }
            tokio::time::sleep(self.place.pace.heartbeat / 2).await;
        }
        Ok(())
    }

    /// A snapshot has arrived for a replica; what its sender is to be answered.
    ///
    /// # Errors
    /// When it cannot be installed.
    pub async fn install(
        &self,
        resident: &Arc<Resident<S, C::Replica>>,
        warrant: <C::Replica as Replica>::Warrant,
        snapshot: crate::machine::Snapshot,
    ) -> Result<<C::Replica as Replica>::Promise, ProposeError> {
        // Also reads of those that are parts of its shard now, of which this node has not heard. They are frozen for it, so that
        // none begins later, however this ends.
        let replaces = |other: &Arc<Resident<S, C::Replica>>| {
            let (new, old) = (snapshot.descriptor.as_ref(), other.descriptor());
            let overlaps = new.is_some_and(|new| old.is_some_and(|old| old.range.overlaps(&new.range)));
            overlaps && resident.replica().role() == Role::Data && other.shard() != resident.shard()
        };
        let others: Vec<_> = self.all().into_iter().filter(replaces).collect();
        others.iter().for_each(|other| other.replica().replaced().begin());
        let replica = Arc::clone(resident.replica());
        // Goes on where the sender gives up: the others' keys are not whole before it ends.
        let installed = tokio::spawn(async move {
            let answer = replica.install(warrant, snapshot).await;
            others.iter().for_each(|other| other.replica().replaced().done());
            answer
        });
        let stopped = |error: tokio::task::JoinError| ProposeError::stopped(resident.replica().id(), error);
        installed.await.map_err(stopped)?
    }

    /// Where snapshots on their way to this node wait if the store has no room for them.
    pub fn arriving(&self) -> PathBuf {
        self.place.staging.join("arriving")
    }

    /// Ends all replicas; their logs and data stay.
    pub async fn stop(&self) {
        let all = std::mem::take(&mut self.residents.write().by_id);
        futures::future::join_all(all.values().map(|resident| resident.replica().stop())).await;
    }

    async fn start(&self, replica: ReplicaId, residence: Residence) {
        let staging = self.place.staging.join(replica.0.to_string());
        let place = ReplicaPlace {
            replica,
            role: residence.role,
            store: Arc::clone(&self.place.store),
            logs: Arc::clone(&self.place.logs),
            staging: staging.clone(),
            pace: self.place.pace,
            news: self.news.clone(),
            joins: true,
            steady: Arc::clone(&self.place.steady),
        };
        // Of an earlier run: nobody waits for what is in it.
        let cleared = match std::fs::remove_dir_all(&staging) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => std::fs::create_dir_all(&staging),
        };
        let started = match cleared {
            Ok(()) => (self.start_replica)(&self.consensus, place).await.map_err(|error| chain(&error)),
            Err(error) => Err(format!("cannot create its staging directory: {error}")),
        };
        let mut residents = self.residents.write();
        match started {
            Ok(started) => {
                let resident = Resident::new(
                    residence.shard,
                    started,
                    Arc::clone(&self.place.clock),
                    Arc::clone(&self.evaluator),
                    self.rounds.clone(),
                );
                residents.failed.remove(&replica);
                residents.by_id.insert(replica, Arc::new(resident));
            }
            Err(reason) => {
                tracing::error!(replica = replica.0, shard = residence.shard.0, reason, "cannot start a replica");
                residents.failed.insert(replica, (residence, reason));
            }
        }
    }
}
