//! Divides key ranges among the nodes that lead them. The result only spreads the load, so it may be outdated.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use thermocline_proto::v1::restores_client::RestoresClient;
use thermocline_proto::{MAX_BACKUP_MESSAGE_BYTES, v1};
use thermocline_security::Authenticated;

use crate::cluster::{Cluster, header};
use crate::error::Result;

/// For each leader, its ranges in key order.
pub(crate) type Queues = VecDeque<VecDeque<Range<Bytes>>>;

/// The leader for the first key of each shard. Empty from a node that is too old to say.
pub(crate) async fn read(cluster: &Cluster, description: &v1::ClusterDescription) -> Result<BTreeMap<Bytes, u64>> {
    let request = v1::DescribePlacementRequest { header: header(description), replaced: None };
    let send = |channel: Authenticated, request| async move {
        RestoresClient::new(channel)
            .max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES)
            .describe_placement(request)
            .await
    };
    match cluster.call_on("find the leaders of the shards", request, send).await {
        Ok(placement) => Ok(placement.shards.into_iter().map(|shard| (shard.start, shard.leader)).collect()),
        // An earlier release denies a method that it does not know.
        Err(error) if error.is_unimplemented() || error.is_refusal() => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Covers every key of `ranges` once, whichever shards are missing from `leaders`.
pub(crate) fn divide(ranges: Vec<Range<Bytes>>, leaders: &BTreeMap<Bytes, u64>) -> Queues {
    let mut queues = BTreeMap::<u64, VecDeque<Range<Bytes>>>::new();
    for Range { start, mut end } in ranges.into_iter().rev() {
        while start < end {
            let (first, leader) = leaders.range::<Bytes, _>(..&end).next_back().unwrap_or((&start, &0));
            let first = std::cmp::max(first, &start).clone();
            queues.entry(*leader).or_default().push_front(first.clone()..end);
            end = first;
        }
    }
    queues.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_goes_to_one_queue_even_without_a_known_leader() {
        let range = |start: &'static str, end: &'static str| Bytes::from(start)..Bytes::from(end);
        let leaders = [("c", 1), ("e", 2), ("g", 1), ("x", 3)].map(|(start, node)| (Bytes::from(start), node));
        let queues = divide(vec![range("", "h"), range("k", "x")], &BTreeMap::from(leaders));
        let first = vec![range("c", "e"), range("g", "h"), range("k", "x")];
        assert_eq!(queues, [vec![range("", "c")], first, vec![range("e", "g")]]);
    }
}
