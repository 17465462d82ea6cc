//! Opens a replica's log and state machine, and starts openraft and the background tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::Raft;
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::confirmation::Confirmer;
use super::pulse::Pulse;
use super::reading::Reader;
use super::rebuilding::outcome_source;
use super::rounds::Rounds;
use super::succession::Succession;
use super::watchdog::watch_over;
use super::{RaftReplica, StartError, WAITING_APPENDS};
use crate::machine::ShardStore;
use crate::raft::freshness::SteadyClock;
use crate::raft::hedge::{Confirmed, Hedge};
use crate::raft::lease::{Lease, LeaseTransport};
use crate::raft::leisure::Leisure;
use crate::raft::log::ReplicaLog;
use crate::raft::logs::Logs;
use crate::raft::network::{Copying, Network, Transport};
use crate::raft::notices::Awaited;
use crate::raft::pace::{Pace, config};
use crate::raft::standby::Standby;
use crate::raft::state_machine::{NewsSender, ReplicaStateMachine};
use crate::{ReplicaId, Role};

/// Where a replica is and what it is made of.
pub struct ReplicaPlace<S> {
    /// Its id.
    pub replica: ReplicaId,
    /// What it stores.
    pub role: Role,
    /// Its data, or its records alone.
    pub store: Arc<S>,
    /// The logs of its node.
    pub logs: Arc<dyn Logs>,
    /// A folder for the state of another replica of this process, where that is installed as it is: openraft's store suite does so.
    pub staging: PathBuf,
    /// How long things take.
    pub pace: Pace,
    /// Who is told when its log has said something of range or members.
    pub news: NewsSender,
    /// It was made to join a group: data comes to it by a snapshot first. By a log that goes back behind a split it would
    /// write what its shard held before, on a node where those keys may be another shard's now.
    pub joins: bool,
    /// How old its state is told by this.
    pub steady: SteadyClock,
}

impl<S: ShardStore> RaftReplica<S> {
    /// Opens a replica and lets it take part.
    ///
    /// # Errors
    /// When its log or its state cannot be read.
    pub async fn start(place: ReplicaPlace<S>, transport: impl Transport) -> Result<Self, StartError> {
        let ReplicaPlace { replica, role, store, logs, staging, pace, news, joins, steady } = place;
        let machine = ReplicaStateMachine::open(store, replica, role, staging, news)?.recording(logs.journal())?;
        let (view, hashes, synced) = (machine.view(), machine.hashes(), machine.synced());
        let (replaced, ledger) = (machine.replaced(), machine.ledger());
        let (damage, outcome_source) = (machine.damage(), outcome_source(transport.clone()));
        let may_lead = role == Role::Data && !view.borrow().awaits_snapshot;
        let config = config(pace, may_lead).map_err(|error| StartError::Config(error.into()))?;
        // One that began the group has a log of its own.
        let empty = logs.last_index(replica).is_none() && logs.purged(replica).is_none();
        let joins = joins && empty && role == Role::Data && machine.applied()?.is_none();
        let log = ReplicaLog::at_pace(logs, replica, pace);
        if let Some(applied) = machine.applied()? {
            log.begin_behind(applied).await.map_err(StartError::Log)?;
        }
        let sizes = log.sizes().await.map_err(StartError::ReadLog)?;
        let has_voted = log.saved_vote().map_err(StartError::ReadLog)?.is_some();
        let lease = Arc::new(Lease::new(transport.leases(), Arc::clone(&steady), pace, has_voted));
        let transport =
            LeaseTransport { inner: transport, lease: Arc::clone(&lease), election: Arc::downgrade(&log.election) };
        let (unheard, silent) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        let copying = Arc::<Copying>::default();
        let leisure = Arc::<Leisure>::default();
        let network =
            Network::<S, _>::new(transport.clone(), Arc::clone(&unheard), Arc::clone(&copying), Arc::clone(&leisure));
        let (confirmed, awaited) = (Confirmed::default(), Awaited::default());
        let network = network.silenced_by(Arc::clone(&silent)).hurried_by(awaited.clone()).sparing_witnesses(Standby {
            committed: log.committed.clone(),
            hedge: Hedge::new(confirmed.clone()),
            steady: Arc::clone(&steady),
        });
        let progress = Arc::default();
        let network = network.recording(Arc::clone(&progress));
        let raft = Raft::new(replica, Arc::new(config), network, log.clone(), machine).await;
        let raft = raft.map_err(|error| StartError::Group(error.into()))?;
        lease.attach(raft.metrics());
        log.election.attach(raft.metrics(), transport.clone());
        let heard = Arc::new(Mutex::new(Instant::now()));
        let followed = Arc::<Mutex<Option<Instant>>>::default();
        let needed = Arc::<Notify>::default();
        let succession = Succession::new(replica, role, transport.fitness(), Arc::clone(&copying), Arc::clone(&sizes));
        let succession = Arc::new(succession);
        let mut tasks = JoinSet::new();
        let confirmations = Arc::new(Rounds::new());
        let confirmer =
            Confirmer { raft: raft.clone(), lease: Arc::clone(&lease), succession: Arc::clone(&succession), confirmed };
        tasks.spawn(confirmer.run(Arc::clone(&confirmations)));
        let pulse = Pulse {
            raft: raft.clone(),
            log: log.clone(),
            transport: transport.clone(),
            pace,
            unheard,
            silent,
            followed: Arc::clone(&followed),
            succession: Arc::clone(&succession),
            lease: Arc::clone(&lease),
            confirmations: Arc::clone(&confirmations),
        };
        tasks.spawn(pulse.beat(Arc::clone(&steady)));
        if role == Role::Witness {
            tasks.spawn(watch_over(raft.clone(), Arc::clone(&heard), Arc::clone(&needed), transport.fitness(), pace));
        }
        let tasks = Mutex::new(tasks);
        let line = transport.clone();
        let arrived = Box::new(move |to| line.may_have_arrived(to));
        let reader = (role == Role::Data).then(|| Reader::start(replica, raft.clone(), transport, steady, pace));
        Ok(Self {
            replica,
            role,
            metrics: raft.metrics(),
            raft,
            log,
            pace,
            acknowledged: Mutex::default(),
            heard,
            followed,
            needed,
            view,
            hashes,
            ledger,
            sizes,
            synced,
            tasks,
            joins,
            reader,
            confirmations,
            lease,
            awaited,
            replaced,
            damage,
            outcome_source,
            copying,
            progress,
            leisure,
            succession,
            waiting_appends: Semaphore::new(WAITING_APPENDS),
            append_gate: RwLock::new(()),
            proposal_gate: Arc::default(),
            arrived,
        })
    }
}
