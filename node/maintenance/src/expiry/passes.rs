//! Which shards are swept in a round. Pure.
//!
//! A *pass* sweeps a shard's due segments in key order, a few in each round. Urgent passes run side by side. Routine passes run
//! one after the other, so that days of them after a restart do not delay the shards in which records are expiring.

use std::collections::BTreeMap;

use thermocline_engine::KeyRange;
use thermocline_shard::ShardId;

/// The unfinished passes.
#[derive(Default)]
pub(super) struct Passes(BTreeMap<ShardId, Pass>);

struct Pass {
    next_key: Vec<u8>,
    is_urgent: bool,
}

impl Passes {
    /// Starts or resumes a shard's pass, and returns the range that it has left. `None` if the shard has to wait.
    pub(super) fn resume(&mut self, shard: ShardId, range: &KeyRange, is_urgent: bool) -> Option<KeyRange> {
        if !is_urgent && !self.0.contains_key(&shard) && self.0.values().any(|pass| !pass.is_urgent) {
            return None;
        }
        let pass = self.0.entry(shard).or_insert_with(|| Pass { next_key: Vec::new(), is_urgent });
        pass.is_urgent |= is_urgent;
        // A split may have taken the key.
        Some(if range.contains(&pass.next_key) { range.from_key(&pass.next_key) } else { range.clone() })
    }

    /// Stores the range that a pass has left. `None` ends the pass.
    pub(super) fn advance(&mut self, shard: ShardId, rest: Option<KeyRange>) {
        match (self.0.get_mut(&shard), rest) {
            (Some(pass), Some(rest)) => pass.next_key = rest.start().to_vec(),
            _ => _ = self.0.remove(&shard),
        }
    }

    /// Ends the passes of shards that have left the node.
    pub(super) fn retain(&mut self, is_resident: impl Fn(ShardId) -> bool) {
        self.0.retain(|shard, _| is_resident(*shard));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
