//! What a home must offer: a place for objects, a way to run nodes, a way to reach them, a place for events.
//!
//! Contract: a home executes, it decides nothing. Calls that begin something return when it has begun; what came of it is
//! seen by [`Home::observe`]. A home never runs the same node twice at once.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use thermocline_crds::v1alpha1::{Layer, ValidatedPool, ValidatedTier};
use thermocline_crds::{Auxiliary, AuxiliaryKind, Kind, Object};
use thermocline_node_config::{Listen, NodeConfig};
use thermocline_security::{Files, MemberRole};

use crate::event::Event;
use crate::layers::sections;
use crate::revision::Memory;
use crate::security::role_secret;

/// Where a node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The address that it listens on.
    pub address: IpAddr,
    /// The host that others reach it by, where they cannot use that address.
    pub host: Option<String>,
    /// The folder of its log and of the database's own files.
    pub root: PathBuf,
    /// The folder that holds a folder for each of its tiers.
    pub tiers: PathBuf,
    /// What the home runs the node in beside its configuration, such as an image: where it differs, the node is to be replaced.
    /// Empty where there is nothing.
    pub runs_in: String,
}

impl Place {
    /// `host:port` of what listens there, as others reach it.
    #[must_use]
    pub fn reached_at(&self, port: u16) -> String {
        self.host
            .as_ref()
            .map_or_else(|| SocketAddr::from((self.address, port)).to_string(), |host| format!("{host}:{port}"))
    }
}

/// The volume of a node's tier.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume {
    pub(crate) requested_bytes: u64,
    pub(crate) capacity_bytes: u64,
    pub(crate) can_expand: bool,
}

impl Volume {
    /// The capacity is less than the request during an expansion.
    #[must_use]
    pub const fn new(requested_bytes: u64, capacity_bytes: u64, can_expand: bool) -> Self {
        Self { requested_bytes, capacity_bytes, can_expand }
    }
}

/// How a drain of its host affects a node.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostState {
    /// The node may be evicted, because it gets its volumes back afterwards.
    Evictable,
    /// As [`Self::Evictable`], and the host is being drained.
    AwaitsEviction,
    /// The node's replicas must move before the host goes.
    Pinned,
    /// As [`Self::Pinned`], and the host is being drained.
    AwaitsEvacuation,
    /// As [`Self::AwaitsEvacuation`], but the node has stopped and cannot start there again.
    Stranded,
}

/// Says where nodes are.
pub trait Placement {
    /// Where a node is, by its name; it is the one with this number of its pool.
    fn place(&self, node: &str, number: u32, pool: &ValidatedPool) -> Place;

    /// Why the disks that a node has can never be what these tiers declare, so that another node must take its place. `None` where
    /// they are that or can become it, and where it has none.
    fn misfit(&self, _node: &str, _tiers: &[ValidatedTier]) -> Option<String> {
        None
    }

    /// The volume of a node's tier. `None` if it has none yet, and where tiers are directories.
    #[doc(hidden)]
    fn volume(&self, _node: &str, _tier: &str) -> Option<Volume> {
        None
    }

    /// How a drain of its host affects a node.
    #[doc(hidden)]
    fn host_state(&self, _node: &str) -> HostState {
        HostState::Evictable
    }

    /// As [`Place::host`], for an edge or a validator.
    fn layer_host(&self, _node: &str) -> Option<String> {
        None
    }

    /// The host that forwards connections to any ready Active node, if the platform has one.
    fn load_balancer(&self) -> Option<String> {
        None
    }
}

/// What a node is to be run with.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeRun {
    /// The node's name.
    pub name: String,
    /// Its configuration.
    pub config: NodeConfig,
    /// As [`Place::runs_in`].
    pub runs_in: String,
    /// Of all that only a start can change; a node that runs with another one must be replaced.
    pub fingerprint: String,
}

/// `host:port` of a node's services, as others reach them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reach {
    /// The key-value service.
    pub kv: String,
    /// The control plane.
    pub admin: String,
    /// Metrics and health.
    pub http: String,
}

/// Ends [`NodeRun::runs_in`] of a node that needs the cluster's security bundle.
pub(crate) const SECURED: &str = "\nsecured";

impl NodeRun {
    /// Whether the node starts with the files of a security bundle.
    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.runs_in.ends_with(SECURED)
    }

    /// The Secret with the bundle of the node's role, if it needs one.
    #[doc(hidden)]
    #[must_use]
    pub fn bundle_secret(&self) -> Option<String> {
        self.is_secured().then(|| role_secret(&self.config.cluster, self.role()))
    }

    pub(crate) fn role(&self) -> MemberRole {
        match self.layer() {
            Layer::Edge => MemberRole::Edge,
            Layer::Authority => MemberRole::Validator,
            _ => MemberRole::Active,
        }
    }

    /// The platform's own [`Place::runs_in`].
    #[must_use]
    pub fn surroundings(&self) -> &str {
        let text = self.runs_in.strip_suffix(SECURED).unwrap_or(&self.runs_in);
        text.split_once(sections::MARKER).map_or(text, |(own, _)| own)
    }

    /// How others reach it.
    #[must_use]
    pub fn reach(&self) -> Reach {
        let Listen { kv, admin, http, peer: _ } = self.config.listen;
        Reach { kv: self.reached_at(kv), admin: self.reached_at(admin), http: self.reached_at(http) }
    }

    /// `host:port` of one of its listeners, as others reach it.
    pub(crate) fn reached_at(&self, listener: SocketAddr) -> String {
        let host = self.config.shards.as_ref().map_or_else(|| self.sections().host, |shards| shards.advertise.clone());
        host.map_or_else(|| listener.to_string(), |host| format!("{host}:{}", listener.port()))
    }
}

/// A run that was longer than this counts as a good one: the pauses between restarts begin anew.
pub const GOOD_RUN: Duration = Duration::from_secs(60);

/// How the last run of a node ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// Runs in a row that ended by themselves before the node had served for a while.
    pub in_a_row: u32,
    /// How long ago the last one ended.
    pub ago: Duration,
    /// Whether it was asked to end.
    pub asked: bool,
    /// Whether it refused what it was started with: starting it again changes nothing.
    pub refused: bool,
    /// In words, with what the node said last and where its log is.
    pub reason: String,
}

/// How many nodes are to stay where machines are cleared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    /// So many of those that count.
    pub staying: usize,
    /// Those that do not count: they do not serve, and no shard needs them. One of them that comes back must not let a second
    /// of the others go, also where nobody is there to tell this anew.
    pub uncounted: Vec<String>,
}

/// What the home knows of a node by itself, without asking it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Presence {
    /// It does not run.
    Absent {
        /// How it ended; `None` if it never ran.
        ended: Option<Ended>,
    },
    /// It runs, ready or not.
    Running {
        /// [`NodeRun::fingerprint`] of its start.
        fingerprint: String,
        /// How long it has run.
        since: Duration,
    },
    /// It was asked to end and has not yet.
    Stopping,
}

/// A node that the home knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// Whether it runs.
    pub presence: Presence,
    /// Times it was started again after it ended by itself.
    pub restarts: u32,
    /// Where it listens, while it runs and where that is known: not always where it is declared to.
    pub listen: Option<Listen>,
    /// What keeps it from running, where the home knows more than [`Presence`] says.
    pub hindrance: Option<Hindrance>,
}

/// What keeps a node from running, as its home sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hindrance {
    /// In words.
    pub reason: String,
    /// Whether the machine that its disks are in does not answer any more: only where no other node misses it is it replaced.
    pub machine_is_away: bool,
}

/// An object before and after [`Home::apply`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It is new.
    Created,
    /// It differs from before.
    Configured,
    /// Nothing changed.
    Unchanged,
}

impl Change {
    /// As a person reads it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
        }
    }
}

/// A place where a fleet lives.
pub trait Home: Placement + Send + Sync + 'static {
    /// What its calls fail with.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Every object.
    fn list(&self) -> impl Future<Output = Result<Vec<Object>, Self::Error>> + Send;

    /// One object.
    fn get(&self, kind: Kind, name: &str) -> impl Future<Output = Result<Option<Object>, Self::Error>> + Send;

    /// Creates or changes objects: all of them or, where one is refused, none.
    fn apply(&self, objects: Vec<Object>) -> impl Future<Output = Result<Vec<Change>, Self::Error>> + Send;

    /// Deletes an object; whether there was one.
    fn delete(&self, kind: Kind, name: &str) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Replaces the status of an object and leaves the rest as it is now; creates and deletes the StorageNode objects, which
    /// are the fleet's own.
    fn write_status(&self, object: Object) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Writes on a cluster object that it begins on a node, unless that stands there already (`begunOn`): a compare-and-set.
    /// The node that stands there then; `None` where there is no such object.
    fn claim_beginning(
        &self,
        cluster: &str,
        node: &str,
    ) -> impl Future<Output = Result<Option<String>, Self::Error>> + Send;

    /// Removes a StorageNode object.
    fn forget_node(&self, name: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes the disks of a node that does not run: it was emptied, and nothing of its name is ever run again.
    fn discard(&self, name: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Every node that the home has run or runs.
    fn observe(&self) -> impl Future<Output = Result<BTreeMap<String, Observed>, Self::Error>> + Send;

    /// The current IP address of a node that others reach by a DNS name ([`Place::host`]). `None` if it has none yet, and on
    /// platforms where addresses never change.
    fn address(&self, _node: &str) -> Option<IpAddr> {
        None
    }

    /// The exit status of a node whose process has exited by itself and has not been started again.
    fn exit_status(&self, _node: &str) -> Option<i32> {
        None
    }

    /// Begins to run a node that does not run.
    fn run(&self, run: &NodeRun) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Begins to stop a node: it drains, and is ended where it takes too long. Its data stays.
    fn stop(&self, name: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Puts another configuration under a node that runs. Here it is stopped; once it is absent it is run anew. Where that is known to be in
    /// vain, this fails and the node goes on as it was.
    fn replace(&self, run: &NodeRun) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async move { self.stop(&run.name).await }
    }

    /// Keeps what a node would be started with up to date while it runs, in what a running node can change: whoever starts it
    /// starts it right, and with nothing that it may refuse.
    fn prepare(&self, run: &NodeRun) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// What a node last served with or, if it never has, was last run with; `None` if it never was.
    fn kept(&self, name: &str) -> impl Future<Output = Result<Option<NodeConfig>, Self::Error>> + Send;

    /// Tells clients where the nodes are.
    fn publish(&self, runs: &[NodeRun]) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Makes the edges and validators among these nodes reachable, and limits their evictions. Every round calls it.
    fn publish_layers(&self, _runs: &[&NodeRun]) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// Tells whoever clears machines which nodes are to stay. Here nobody does.
    fn protect(&self, _protection: &Protection) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// Forbids the eviction of exactly these nodes, ready or not. This and [`Home::protect`] replace each other.
    #[doc(hidden)]
    fn forbid_eviction(&self, _nodes: &[String]) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// What is otherwise than declared although nodes may serve, in words.
    fn concerns(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether all that was published is there still: somebody may have removed it.
    fn is_published(&self) -> bool;

    /// What the fleet must remember over a restart of itself.
    fn memory(&self) -> impl Future<Output = Result<Memory, Self::Error>> + Send;

    /// Remembers it.
    fn remember(&self, memory: &Memory) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The cluster's objects of the auxiliary kinds.
    fn auxiliary(&self) -> impl Future<Output = Result<Vec<Auxiliary>, Self::Error>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Replaces the status of such an object, unless it has been deleted.
    fn write_auxiliary_status(&self, _object: Auxiliary) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// Creates such an object. It is no error if it exists.
    fn create_auxiliary(&self, _object: Auxiliary) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// Deletes such an object, if it exists.
    fn delete_auxiliary(
        &self,
        _kind: AuxiliaryKind,
        _name: &str,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// The directory to which `file://` backup repositories are confined.
    fn backup_directory(&self) -> PathBuf {
        PathBuf::from("/")
    }

    /// The URLs under which a repository may use the controller's web identity. `None` allows all, for a home without tenants.
    fn web_identity_repositories(&self) -> Option<Vec<String>> {
        None
    }

    /// The content of a Secret. Changes by others may take a few seconds to show.
    fn secret(&self, _name: &str) -> impl Future<Output = Result<Option<Files>, Self::Error>> + Send {
        async { Ok(None) }
    }

    /// Creates or replaces a Secret that belongs to the cluster.
    fn write_secret(&self, _name: &str, _files: &Files) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// The time after which a changed Secret has reached everyone who has mounted it.
    fn secret_delay(&self) -> Duration {
        Duration::from_secs(2)
    }

    /// The DNS names under which clients reach the cluster. The first one identifies the cluster's certificate.
    fn dns_names(&self) -> Vec<String> {
        vec!["localhost".to_owned()]
    }

    /// Tells an event.
    fn event(&self, event: Event) -> impl Future<Output = Result<(), Self::Error>> + Send;
}
