//! The replicas that cannot serve although their nodes run, as their leaders report them.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::fleet::Shard;
use thermocline_planner::{Moment, NodeId, ReplicaId};
use thermocline_proto::v1;
use thermocline_proto::v1::member_fault::Cause;

use super::state::{Known, led};

/// For how long a member's fault has counted towards its replacement. `None` if it has no fault, or its node is down.
pub(crate) fn faulty_for(known: &Known, leader: &v1::ShardStatus, member: &v1::MemberStatus) -> Option<Duration> {
    let fault = leader.fault_of(member.replica)?;
    let node = known.get(&member.node).filter(|node| node.is_fresh())?;
    let lasted = Duration::from_secs(fault.seconds);
    Some(match fault.cause() {
        // A copy from a failed disk would not end, and would use up the budget of other repairs.
        _ if leader.fault_of(leader.replica).is_some_and(|own| own.cause() == Cause::DiskFailed) => Duration::ZERO,
        // The leader needs time to reconnect to a node that is back.
        Cause::Unreachable => {
            let back = node.away.map_or(Duration::MAX, |(_, back)| back);
            lasted.min(back).min(Duration::from_millis(node.status.uptime_ms))
        }
        Cause::DiskFailed | Cause::DiskFull | Cause::Slow | Cause::Unspecified => lasted,
    })
}

/// Since when each faulty replica's fault counts. All replicas on `slow_nodes` are faulty, because an idle shard shows no lag.
pub(crate) fn faulty_replicas(
    shards: &[Shard],
    known: &Known,
    slow_nodes: &BTreeMap<NodeId, Duration>,
    now: Moment,
) -> BTreeMap<ReplicaId, Moment> {
    let replicas = shards.iter().flat_map(|shard| &shard.replicas);
    let mut faulty: BTreeMap<ReplicaId, Moment> =
        replicas.filter_map(|replica| Some((replica.id, now - *slow_nodes.get(&replica.node)?))).collect();
    let reports = known.values().flat_map(|node| &node.status.shards).filter(|shard| !shard.faults.is_empty());
    for leader in reports.filter_map(|report| led(known, report.shard)) {
        for member in &leader.members {
            if let Some(lasted) = faulty_for(known, leader, member) {
                let since = faulty.entry(ReplicaId(member.replica)).or_insert(now);
                *since = (*since).min(now - lasted);
            }
        }
    }
    faulty
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::test_fleet::{NOW, desired, held, named, three_nodes};
    use crate::rebalance::{Moves, fleet_parts};

    /// Replica 10 leads, and has reported these faults for 100 s. The node of replica 11 started 20 s ago.
    fn counted_seconds(faults: &[(u64, Cause)], slow_nodes: &BTreeMap<NodeId, Duration>) -> Vec<(u64, u64)> {
        let fault = |&(replica, cause): &(u64, Cause)| v1::MemberFault { replica, cause: cause.into(), seconds: 100 };
        let mut nodes = three_nodes(v1::ShardStatus { faults: faults.iter().map(fault).collect(), ..held(1) });
        nodes[1].status.uptime_ms = 20_000;
        let known = named(nodes);
        let shards = fleet_parts(&desired(3), &known, &Moves::default(), NOW).shards;
        let faulty = faulty_replicas(&shards, &known, slow_nodes, NOW);
        faulty.into_iter().map(|(replica, since)| (replica.0, NOW.since(since).as_secs())).collect()
    }

    #[test]
    fn a_fault_counts_only_while_a_replacement_would_help() {
        let counted = |faults: &[(u64, Cause)]| counted_seconds(faults, &BTreeMap::new());
        assert_eq!(counted(&[(11, Cause::DiskFailed), (12, Cause::Slow)]), [(11, 100), (12, 100)]);
        assert_eq!(counted(&[(11, Cause::Unreachable)]), [(11, 20)]);
        assert_eq!(counted(&[(10, Cause::DiskFailed), (11, Cause::DiskFailed)]), [(10, 0), (11, 0)]);
    }

    #[test]
    fn a_replica_on_a_slow_node_is_faulty_without_any_lag() {
        let slow_nodes = [(NodeId(3), Duration::from_secs(7))].into();
        assert_eq!(counted_seconds(&[], &slow_nodes), [(12, 7)]);
        assert_eq!(counted_seconds(&[(12, Cause::Slow)], &slow_nodes), [(12, 100)]);
    }
}
