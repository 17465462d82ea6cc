//! The nodes that a recovery has banned, and the ids and versions that they may have used. Greetings spread it.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use thermocline_proto::v1;

/// The metadata in which a node names itself to a peer. Greetings omit it, so that a fenced node can learn of its fence.
pub(crate) const SENDER_METADATA: &str = "thermocline-sender";
const RESERVED_IDS: u64 = 100_000;

/// The union of all recoveries that this node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fence {
    /// The banned nodes.
    pub nodes: BTreeSet<u64>,
    /// They have used no id from here on.
    pub id_floor: u64,
    /// They have assigned no version from here on.
    pub version_floor: u64,
    pub(crate) last_copies: BTreeSet<u64>,
}

impl Fence {
    /// Returns whether it has grown.
    pub(super) fn merge(&mut self, other: &v1::RecoveryFence) -> bool {
        let before = self.clone();
        self.nodes.extend(&other.nodes);
        self.last_copies.extend(&other.last_copies);
        self.id_floor = self.id_floor.max(other.id_floor);
        self.version_floor = self.version_floor.max(other.version_floor);
        *self != before
    }

    /// The ids for recreated shards. The meta shard allocates above them.
    pub const fn reserved_ids(&self) -> Range<u64> {
        self.id_floor..self.id_floor.saturating_add(RESERVED_IDS)
    }

    /// The form in which it travels.
    pub fn message(&self) -> v1::RecoveryFence {
        let nodes = self.nodes.iter().copied().collect();
        let last_copies = self.last_copies.iter().copied().collect();
        v1::RecoveryFence { nodes, last_copies, id_floor: self.id_floor, version_floor: self.version_floor }
    }
}
