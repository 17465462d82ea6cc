//! What the leaders report about their split keys beyond [`thermocline_planner::fleet::SplitKey`].

use std::collections::BTreeMap;

use thermocline_planner::ShardId;

use super::Known;

/// The split keys that separate keys which belong together, with the share of the requests that need both sides.
pub(crate) fn divided_loads(known: &Known) -> BTreeMap<(ShardId, Vec<u8>), f64> {
    let shards = known.values().flat_map(|heard| &heard.status.shards).filter(|shard| shard.leads);
    let keys = shards.flat_map(|shard| shard.split_keys.iter().map(|key| (ShardId(shard.shard), key)));
    keys.filter_map(|(shard, key)| Some(((shard, key.key.to_vec()), key.divided_load?))).collect()
}
