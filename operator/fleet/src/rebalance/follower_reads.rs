//! The share of each shard's reads that replicas other than its leader serve.
//!
//! Only follower, stale and spilled reads reach those replicas, so the share shows whether a read replica would be used.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::{Moment, ShardId};
use thermocline_proto::v1;

use super::Known;

/// Nodes smooth read rates over 10 s, so a former leader looks like a busy follower. After this long, 2 % of its rate is left.
const SETTLE: Duration = Duration::from_secs(40);

/// Tracks the shares across leader changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct FollowerReads(BTreeMap<ShardId, Tracked>);

#[derive(Debug, Clone, Copy)]
struct Tracked {
    /// The replica id of the last known leader.
    leader: u64,
    /// When that leader replaced another one.
    elected: Option<Moment>,
    share: Option<f64>,
}

impl FollowerReads {
    /// Takes in the nodes' reports. A shard keeps its last share while it has no leader, and until a new leader has settled.
    pub(crate) fn observe(&mut self, known: &Known, now: Moment) {
        let mut replicas: BTreeMap<ShardId, Vec<&v1::ShardStatus>> = BTreeMap::new();
        for replica in known.values().filter(|heard| heard.is_fresh()).flat_map(|heard| &heard.status.shards) {
            replicas.entry(ShardId(replica.shard)).or_default().push(replica);
        }
        let tracked = replicas.into_iter().filter_map(|(shard, replicas)| {
            let tracked = track(self.0.get(&shard).copied(), &replicas, now)?;
            Some((shard, tracked))
        });
        self.0 = tracked.collect();
    }

    /// The shares, from 0 to 1. A shard whose only data replica is its leader has none.
    pub(crate) fn shares(&self) -> BTreeMap<ShardId, f64> {
        self.0.iter().filter_map(|(shard, tracked)| Some((*shard, tracked.share?))).collect()
    }
}

fn track(before: Option<Tracked>, replicas: &[&v1::ShardStatus], now: Moment) -> Option<Tracked> {
    let Some(leader) = replicas.iter().filter(|replica| replica.leads).max_by_key(|replica| replica.term) else {
        return before;
    };
    let elected = before.and_then(|before| if before.leader == leader.replica { before.elected } else { Some(now) });
    let share = match before {
        Some(before) if now.left_of(SETTLE, elected).is_some() => before.share,
        _ => share(leader, replicas),
    };
    Some(Tracked { leader: leader.replica, elected, share })
}

fn share(leader: &v1::ShardStatus, replicas: &[&v1::ShardStatus]) -> Option<f64> {
    leader.members.iter().find(|member| !member.witness && member.replica != leader.replica)?;
    let followers = replicas.iter().filter(|replica| replica.replica != leader.replica);
    let by_followers: f64 = followers.map(|replica| replica.reads_per_second).sum();
    let share = by_followers / (by_followers + leader.reads_per_second);
    Some(if share.is_finite() { share } else { 0.0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::test_fleet::{NOW, heard, named, shard};

    /// Shard 1 with a data replica on each node, which serves these reads per second.
    fn cluster(leader: Option<u64>, reads: &[f64]) -> Known {
        let members: Vec<_> = (1..).zip(reads).map(|(node, _)| (node + 10, node, false)).collect();
        let node = |(node, reads): (u64, &f64)| {
            let replica = shard(1, node + 10, leader == Some(node), &members);
            heard(node, 0, vec![v1::ShardStatus { reads_per_second: *reads, ..replica }])
        };
        named((1..).zip(reads).map(node).collect())
    }

    fn observed(reads: &mut FollowerReads, known: &Known, seconds: u64) -> Option<f64> {
        reads.observe(known, NOW + Duration::from_secs(seconds));
        reads.shares().get(&ShardId(1)).copied()
    }

    #[test]
    fn the_share_counts_all_followers_and_is_unknown_without_one() {
        let share = |reads: &[f64]| observed(&mut FollowerReads::default(), &cluster(Some(1), reads), 0);
        assert_eq!(share(&[100.0, 0.0]), Some(0.0));
        assert_eq!(share(&[100.0, 200.0, 100.0]), Some(0.75));
        assert_eq!(share(&[0.0, 0.0]), Some(0.0));
        assert_eq!(share(&[100.0]), None);
    }

    #[test]
    fn the_decaying_rate_of_a_former_leader_does_not_count_as_follower_reads() {
        let mut reads = FollowerReads::default();
        assert_eq!(observed(&mut reads, &cluster(Some(1), &[100.0, 0.0]), 0), Some(0.0));
        assert_eq!(observed(&mut reads, &cluster(None, &[95.0, 0.0]), 1), Some(0.0));
        assert_eq!(observed(&mut reads, &cluster(Some(2), &[90.0, 10.0]), 2), Some(0.0));
        assert_eq!(observed(&mut reads, &cluster(Some(2), &[50.0, 50.0]), 41), Some(0.0));
        assert_eq!(observed(&mut reads, &cluster(Some(2), &[50.0, 50.0]), 42), Some(0.5), "this rate has lasted");
        assert_eq!(observed(&mut reads, &Known::new(), 43), None, "the shard is gone");
    }
}
