//! The planner's ChangeTier as a Migration, and back.
//!
//! The spec of a ChangeTier names a range and no shard, so a label keeps the shard. Until it begins, such a Migration passes the
//! gates of a shard move; after that the nodes carry it out like a ChangeTier that a user wrote.

use thermocline_crds::v1alpha1::{KeyRange, Migration, key_fields};
use thermocline_planner::{Change, NodeId, ShardId, TierRank};
use thermocline_proto::v1;

use crate::rebalance::{Heard, Known, led};

/// The label with the shard of a ChangeTier that the planner made.
pub(super) const SHARD_LABEL: &str = "thermocline.dev/shard";

/// The shard of a ChangeTier that the planner made; `None` for every other Migration.
pub(crate) fn planned_shard(migration: &Migration) -> Option<ShardId> {
    let shard = migration.metadata.labels.as_ref()?.get(SHARD_LABEL)?.parse().ok()?;
    migration.is_planner_made().then_some(ShardId(shard))
}

/// The nodes that store a shard, according to its leader.
pub(crate) fn data_nodes(known: &Known, shard: ShardId) -> Option<Vec<&Heard>> {
    let members = led(known, shard.0)?.members.iter().filter(|member| !member.witness);
    members.map(|member| known.get(&member.node)).collect()
}

/// The keys of a shard as the range of a spec.
pub(super) fn range_of(shard: &v1::ShardStatus) -> KeyRange {
    if shard.start.is_empty() && shard.end.is_empty() {
        return KeyRange { prefix: Some(String::new()), ..KeyRange::default() };
    }
    let bound = |key: &[u8]| if key.is_empty() { (None, None) } else { key_fields(key) };
    let ((start, start_base64), (end, end_base64)) = (bound(&shard.start), bound(&shard.end));
    KeyRange { start, start_base64, end, end_base64, ..KeyRange::default() }
}

/// The name of a node's tier.
pub(super) fn tier_name(known: &Known, node: NodeId, rank: TierRank) -> Option<String> {
    let tiers = &known.get(&node.0)?.status.tiers;
    tiers.iter().find(|tier| tier.rank == u32::from(rank.0)).map(|tier| tier.name.clone())
}

/// The move in the planner's terms. Its source is the faster tier, among the shard's nodes, that is furthest over its low watermark.
pub(super) fn change(known: &Known, shard: ShardId, to_tier: &str) -> Option<Change> {
    let stored = &led(known, shard.0)?.bytes;
    let bytes_in = |tier: &v1::TierStatus| stored.iter().find(|of| of.tier == tier.name).map_or(0, |of| of.bytes);
    let excess =
        |tier: &v1::TierStatus| tier.used_bytes as f64 / tier.capacity_bytes.max(1) as f64 - tier.low_watermark;
    let sources = data_nodes(known, shard)?.into_iter().filter_map(|heard| {
        let tiers = &heard.status.tiers;
        let to = tiers.iter().find(|tier| tier.name == to_tier)?;
        Some(tiers.iter().filter(|from| from.rank < to.rank).map(move |from| (heard, from, to)))
    });
    let (heard, from, to) = sources.flatten().max_by(|(_, one, _), (_, other, _)| {
        (bytes_in(one) > 0).cmp(&(bytes_in(other) > 0)).then(excess(one).total_cmp(&excess(other)))
    })?;
    Some(Change::ChangeTier {
        shard,
        node: NodeId(heard.status.node_id),
        from_tier: TierRank(u16::try_from(from.rank).ok()?),
        to_tier: TierRank(u16::try_from(to.rank).ok()?),
        bytes: bytes_in(from),
    })
}
