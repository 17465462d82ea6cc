//! Who is in the cluster and where: what nodes told of themselves, and where the meta group is. Kept on disk, so that a node that
//! starts finds the others without whoever started it.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use serde::{Deserialize, Serialize};
use thermocline_engine::chain;
use thermocline_kv::prefixes::PrefixMap;
use thermocline_kv::restore_fence::RestoreFence;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::{FencedNode, PrefixRules, RecoveryFence, UnfinishedRestores};
use thermocline_shard::{NodeId, Role, offload};
use tokio::sync::{Notify, watch};

use super::features::{self, Feature, FeatureNames, NotEnabled};
use super::fence::Fence;
use super::links::Links;

/// The file, in the root folder.
pub(crate) const FILE: &str = "cluster.json";
/// The format of the file. A file without a version has version 1.
const VERSION: u32 = 1;
/// Nodes that are remembered, at most. A cluster has fewer; more are told by somebody who is mistaken.
const MOST_NODES: usize = 10_000;
/// `meta_changed_at` has a log index in so many low bits, and the generation above them: a recovered log may be shorter.
pub(crate) const META_INDEX_BITS: u32 = 32;

/// The book cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BookError {
    /// The file cannot be read or written.
    #[error("cannot {attempt} {}", path.display())]
    Io {
        /// What was attempted.
        attempt: &'static str,
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The file is not what was once written.
    #[error(
        "{} is corrupt; restore it, because it holds the id that identifies this node in the cluster",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// The folder is a node's of another cluster.
    #[error(
        "{} belongs to cluster {found}, not to {expected}; use that cluster's id or another directory",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The cluster's id in it.
        found: String,
        /// The one that was configured.
        expected: String,
    },
}

/// A node, as it says itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeEntry {
    /// Its number, of its data folder: a node whose disks are gone comes back with another one.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// Where it is.
    pub zone: String,
    /// `host:port` of each listener, as others reach it.
    pub kv: String,
    /// The control plane.
    pub admin: String,
    /// The replicas.
    pub peer: String,
    /// Grows with every change that the node tells of itself.
    pub revision: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Kept {
    #[serde(default)]
    version: Option<u32>,
    cluster: String,
    node: u64,
    #[serde(default)]
    nodes: BTreeMap<u64, NodeEntry>,
    /// The members of the meta group: replica, node, whether it is a witness.
    #[serde(default)]
    meta: Vec<(u64, u64, bool)>,
    #[serde(default)]
    meta_changed_at: u64,
    /// The features that the cluster has enabled.
    #[serde(default)]
    features: FeatureNames,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fence: Option<Fence>,
    /// The encoded [`UnfinishedRestores`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restores: Option<Vec<u8>>,
    /// The encoded [`PrefixRules`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    prefixes: Vec<u8>,
}

impl Kept {
    fn prefixes(&self) -> Option<PrefixMap> {
        PrefixMap::from_message(PrefixRules::decode(self.prefixes.as_slice()).ok()?).ok()
    }

    fn restores(&self) -> Option<UnfinishedRestores> {
        UnfinishedRestores::decode(self.restores.as_deref()?).ok()
    }

    /// Why this build must not run on the node's data.
    fn unsupported(&self) -> Option<String> {
        if let Some(version) = self.version.filter(|version| *version != VERSION) {
            return Some(format!("it has format version {version}, and this build reads version {VERSION}"));
        }
        let lacking = features::lacking(&features::supported(), &self.features)?;
        Some(format!("the cluster has enabled features that this build does not support: {lacking}"))
    }
}

/// The book of one node.
#[derive(Debug)]
pub struct Book {
    path: PathBuf,
    kept: RwLock<Kept>,
    writing: Mutex<()>,
    /// Follows the unfinished restores in `kept`.
    #[doc(hidden)]
    pub restore_fence: RestoreFence,
    /// Follows the prefix rules in `kept`.
    #[doc(hidden)]
    pub prefixes: ArcSwap<PrefixMap>,
    /// Wakes key eviction when `prefixes` has changed.
    #[doc(hidden)]
    pub prefixes_changed: Notify,
    /// The source address of each node's last greeting. Unverified, and not stored.
    callers: watch::Sender<BTreeMap<NodeId, IpAddr>>,
    /// Not stored.
    #[doc(hidden)]
    pub links: Links,
}

// Part of the released API. The watch channel would take it away.
impl std::panic::UnwindSafe for Book {}

/// What is kept there, if anything, and if it is this cluster's.
fn read(path: PathBuf, cluster: &str) -> Result<Option<Kept>, BookError> {
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(BookError::Io { attempt: "read", path, source }),
    };
    match serde_json::from_slice::<Kept>(&bytes) {
        Ok(kept) if kept.cluster == cluster => match kept.unsupported() {
            None => Ok(Some(kept)),
            Some(reason) => {
                let source =
                    std::io::Error::new(std::io::ErrorKind::Unsupported, format!("{reason}; run a newer build"));
                Err(BookError::Io { attempt: "use", path, source })
            }
        },
        Ok(kept) => Err(BookError::Foreign { path, found: kept.cluster, expected: cluster.to_owned() }),
        Err(source) => Err(BookError::Damaged { path, source }),
    }
}

impl Book {
    /// Opens the book in a node's root folder, or begins one: `number` is the node's then.
    ///
    /// # Errors
    /// When it cannot be read or written, or is another cluster's.
    pub fn open(root: &Path, cluster: &str, number: u64) -> Result<Self, BookError> {
        let path = root.join(FILE);
        let new = || Kept { cluster: cluster.to_owned(), node: number, ..Kept::default() };
        let kept = Kept { version: Some(VERSION), ..read(path.clone(), cluster)?.unwrap_or_else(new) };
        write(&path, &kept)?;
        let restore_fence = RestoreFence::default();
        restore_fence.set(kept.restores().unwrap_or_default().restores.iter().flat_map(|restore| &restore.keys));
        Ok(Self {
            restore_fence,
            prefixes: ArcSwap::from_pointee(kept.prefixes().unwrap_or_default()),
            prefixes_changed: Notify::new(),
            path,
            kept: RwLock::new(kept),
            writing: Mutex::default(),
            callers: watch::Sender::default(),
            links: Links::default(),
        })
    }

    /// Looks whether a root folder may be used by a node of this cluster, and writes nothing.
    ///
    /// # Errors
    /// When its book cannot be read, or is another cluster's.
    pub fn check(root: &Path, cluster: &str) -> Result<(), BookError> {
        read(root.join(FILE), cluster).map(drop)
    }

    /// This node's number.
    pub fn me(&self) -> NodeId {
        NodeId(self.kept.read().node)
    }

    /// What is known of a node.
    pub fn node(&self, node: NodeId) -> Option<NodeEntry> {
        self.kept.read().nodes.get(&node.0).cloned()
    }

    /// All nodes that are known.
    pub fn nodes(&self) -> Vec<NodeEntry> {
        self.kept.read().nodes.values().cloned().collect()
    }

    /// Records the source address of a known node's greeting.
    pub(crate) fn note_caller(&self, node: NodeId, ip: IpAddr) {
        if self.kept.read().nodes.contains_key(&node.0) {
            self.callers.send_if_modified(|callers| callers.insert(node, ip) != Some(ip));
        }
    }

    /// The source address of each node's last greeting, kept up to date.
    pub(crate) fn callers(&self) -> watch::Receiver<BTreeMap<NodeId, IpAddr>> {
        self.callers.subscribe()
    }

    /// The nodes that hold the meta group\'s data, as far as is known.
    pub fn meta_nodes(&self) -> Vec<NodeId> {
        let kept = self.kept.read();
        kept.meta.iter().filter(|(_, _, witness)| !witness).map(|(_, node, _)| NodeId(*node)).collect()
    }

    /// The nodes of all members of the meta group, as far as is known.
    pub(crate) fn meta_members(&self) -> Vec<NodeId> {
        self.kept.read().meta.iter().map(|(_, node, _)| NodeId(*node)).collect()
    }

    /// Writes this node itself down, with a newer revision if it has changed.
    pub fn introduce(&self, entry: NodeEntry) {
        let known = self.node(NodeId(entry.node));
        let revision = match known {
            Some(known) if (NodeEntry { revision: known.revision, ..entry.clone() }) == known => return,
            Some(known) => known.revision + 1,
            None => 1,
        };
        self.learn(vec![NodeEntry { revision, ..entry }], &[], 0);
    }

    /// Takes in what another node told: of each node what is newest, of the meta group what was said last.
    pub fn learn(&self, nodes: Vec<NodeEntry>, meta: &[wire::Member], meta_changed_at: u64) {
        let changed = {
            let mut kept = self.kept.write();
            let mut changed = false;
            for entry in nodes {
                let room = kept.nodes.len() < MOST_NODES || kept.nodes.contains_key(&entry.node);
                let newer = kept.nodes.get(&entry.node).is_none_or(|known| known.revision < entry.revision);
                if newer && room {
                    kept.nodes.insert(entry.node, entry);
                    changed = true;
                }
            }
            if !meta.is_empty() && (meta_changed_at > kept.meta_changed_at || kept.meta.is_empty()) {
                let member =
                    |member: &wire::Member| (member.replica, member.node, member.role() == wire::Role::Witness);
                kept.meta = meta.iter().map(member).collect();
                kept.meta_changed_at = meta_changed_at;
                changed = true;
            }
            changed
        };
        if changed && let Err(error) = self.keep() {
            // What is in memory is enough until the next start, and then others tell it again.
            tracing::warn!(error = chain(&error), "cannot persist the addresses of the cluster's nodes");
        }
    }

    /// `None` unless the cluster was recovered from a lost quorum.
    #[doc(hidden)]
    pub fn fence(&self) -> Option<Fence> {
        self.kept.read().fence.clone()
    }

    #[doc(hidden)]
    pub fn is_fenced(&self, node: NodeId) -> bool {
        self.kept.read().fence.as_ref().is_some_and(|fence| fence.nodes.contains(&node.0))
    }

    #[doc(hidden)]
    pub fn fenced_nodes(&self) -> Vec<FencedNode> {
        let kept = self.kept.read();
        let Some(fence) = &kept.fence else { return Vec::new() };
        let (fenced, others): (Vec<&NodeEntry>, Vec<&NodeEntry>) =
            kept.nodes.values().partition(|entry| fence.nodes.contains(&entry.node));
        let describe = |entry: &NodeEntry| FencedNode {
            node: entry.node,
            name: entry.name.clone(),
            name_reused: others.iter().any(|other| other.name == entry.name),
            last_copy: fence.last_copies.contains(&entry.node),
        };
        fenced.into_iter().map(describe).collect()
    }

    /// Returns whether the fence has grown. The caller then stores it with [`keep`](Self::keep).
    #[doc(hidden)]
    pub fn extend_fence(&self, fence: &RecoveryFence) -> bool {
        let has_grown = self.kept.write().fence.get_or_insert_default().merge(fence);
        if has_grown {
            let nodes = Vec::from_iter(self.fenced_nodes().into_iter().map(|fenced| fenced.name));
            tracing::warn!(?nodes, "a recovery has fenced nodes");
        }
        has_grown
    }

    /// `None` if no restore has ever fenced clients.
    #[doc(hidden)]
    pub fn restores(&self) -> Option<UnfinishedRestores> {
        self.kept.read().restores()
    }

    /// Adopts a newer list of unfinished restores, and fences their keys.
    #[doc(hidden)]
    pub fn learn_restores(&self, told: Option<&UnfinishedRestores>) {
        let Some(told) = told else { return };
        {
            let mut kept = self.kept.write();
            if told.revision <= kept.restores().map_or(0, |known| known.revision) {
                return;
            }
            kept.restores = Some(told.encode_to_vec());
            self.restore_fence.set(told.restores.iter().flat_map(|restore| &restore.keys));
        }
        if let Err(error) = self.keep() {
            tracing::warn!(error = chain(&error), "cannot store the unfinished restores");
        }
    }

    /// Replaces the prefix rules. They take effect even if they cannot be stored.
    #[doc(hidden)]
    pub fn set_prefixes(&self, map: PrefixMap) -> Result<(), BookError> {
        {
            let mut kept = self.kept.write();
            kept.prefixes = map.message().encode_to_vec();
            self.prefixes.store(Arc::new(map));
        }
        self.prefixes_changed.notify_one();
        self.keep()
    }

    /// The meta shard's epoch, counted from 0. Only a recovery changes it.
    pub(crate) fn meta_generation(&self) -> u64 {
        self.kept.read().meta_changed_at >> META_INDEX_BITS
    }

    /// Checks that the cluster has enabled a feature.
    ///
    /// # Errors
    /// When this node does not know that it is enabled.
    pub fn require(&self, feature: Feature) -> Result<(), NotEnabled> {
        if self.kept.read().features.contains(feature.name()) { Ok(()) } else { Err(NotEnabled(feature)) }
    }

    /// The features that this node knows to be enabled.
    pub(crate) fn features(&self) -> FeatureNames {
        self.kept.read().features.clone()
    }

    /// Adds features that the meta group has recorded as enabled.
    pub(crate) fn learn_features(&self, enabled: &FeatureNames) {
        let Some(new) = features::lacking(&self.features(), enabled) else { return };
        self.kept.write().features.extend(enabled.iter().cloned());
        match features::lacking(&features::supported(), enabled) {
            None => tracing::info!(features = new, "features are enabled"),
            Some(features) => tracing::error!(features, "this build lacks enabled features; upgrade the node"),
        }
        if let Err(error) = self.keep() {
            tracing::warn!(error = chain(&error), "cannot store the enabled features");
        }
    }

    /// Writes what is known by now: of several that do so at once each has all that was learnt before it began.
    #[doc(hidden)]
    pub fn keep(&self) -> Result<(), BookError> {
        offload::blocking(|| {
            let _one_at_a_time = self.writing.lock();
            let kept = self.kept.read().clone();
            write(&self.path, &kept)
        })
    }

    /// What this node tells others.
    pub fn told(&self) -> wire::GreetResponse {
        let kept = self.kept.read();
        let member = |(replica, node, witness): &(u64, u64, bool)| {
            let role = if *witness { Role::Witness } else { Role::Data };
            wire::Member { replica: *replica, node: *node, role: wire::Role::from(role).into() }
        };
        wire::GreetResponse {
            clock: None,
            bounds: Vec::new(),
            direct_peers: self.links.direct_peers().into_iter().map(|node| node.0).collect(),
            fence: kept.fence.as_ref().map(Fence::message),
            node: kept.node,
            cluster: kept.cluster.clone(),
            restores: kept.restores(),
            nodes: kept.nodes.values().map(message).collect(),
            meta: kept.meta.iter().map(member).collect(),
            meta_changed_at: kept.meta_changed_at,
        }
    }
}

/// A node as a message.
pub fn message(entry: &NodeEntry) -> wire::NodeRecord {
    let NodeEntry { node, name, zone, kv, admin, peer, revision } = entry.clone();
    wire::NodeRecord { node, name, zone, kv, admin, peer, revision }
}

/// A node of a message.
pub fn entry(message: wire::NodeRecord) -> NodeEntry {
    let wire::NodeRecord { node, name, zone, kv, admin, peer, revision } = message;
    NodeEntry { node, name, zone, kv, admin, peer, revision }
}

/// Written beside and renamed: a crash leaves the old or the new one.
fn write(path: &Path, kept: &Kept) -> Result<(), BookError> {
    let failed = |attempt| move |source| BookError::Io { attempt, path: path.to_owned(), source };
    let text =
        serde_json::to_vec_pretty(kept).map_err(|source| BookError::Damaged { path: path.to_owned(), source })?;
    let beside = path.with_extension("json.new");
    let mut file = std::fs::File::create(&beside).map_err(failed("create"))?;
    file.write_all(&text).and_then(|()| file.sync_all()).map_err(failed("write"))?;
    std::fs::rename(&beside, path).map_err(failed("replace"))?;
    let folder = path.parent().unwrap_or_else(|| Path::new("."));
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed("sync the directory of"))
}

#[cfg(test)]
#[path = "book_test.rs"]
mod tests;
