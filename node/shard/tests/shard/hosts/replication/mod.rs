//! As many data replicas as a pool may declare beside two and a witness: one, three and five; and whose witness a node may be.

use std::collections::BTreeSet;

use thermocline_shard::host::LogBounds;
use thermocline_shard::job::JobKind;
use thermocline_shard::{NodeId, ReplicaId, Role, ShardId};

use super::fleet::Fleet;
use super::{ONE, SHARD, THREE, TWO, grown};

/// Loses as many of a shard's replicas as leave a majority, the leader first; what is written before, meanwhile and afterwards is
/// on all of them in the end.
async fn serves_with_fewer_than_half_away(data_replicas: u64) {
    let nodes: Vec<_> = (1..=data_replicas).map(NodeId).collect();
    let fleet = Fleet::start_with(&nodes, LogBounds::default()).await;
    fleet.begin(ONE, ReplicaId(10), SHARD).await;
    fleet.put("before").await;
    for node in &nodes[1..] {
        let kind = JobKind::Add { replica: ReplicaId(10 + node.0), node: *node, role: Role::Data };
        fleet.job(SHARD, node.0, kind).await;
    }
    fleet.settled(SHARD).await;
    let (leader, _) = fleet.leader(SHARD).await;
    let others = nodes.iter().copied().filter(|node| *node != leader);
    let away: Vec<_> = [leader].into_iter().chain(others).take((nodes.len() - 1) / 2).collect();
    for node in &away {
        fleet.end(*node).await;
    }
    fleet.put("meanwhile").await;
    for node in &away {
        fleet.run(*node).await;
    }
    fleet.put("afterwards").await;
    fleet.settled(SHARD).await;
    assert_eq!(fleet.nodes_of(SHARD).await, nodes.iter().copied().collect::<BTreeSet<_>>());
    for node in nodes {
        assert_eq!((fleet.hash(node).records, fleet.hash(node)), (3, fleet.hash(ONE)), "{node}");
    }
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_of_one_data_replica_serves() {
    serves_with_fewer_than_half_away(1).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_of_three_data_replicas_serves_without_one_of_them() {
    serves_with_fewer_than_half_away(3).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_of_five_data_replicas_serves_without_two_of_them() {
    serves_with_fewer_than_half_away(5).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_the_witness_of_one_shard_and_holds_the_data_of_another() {
    let (fleet, right) = (grown().await, ShardId(2));
    fleet.split(SHARD, "key025", right, 100).await;
    fleet.settled(right).await;
    let (leaving_node, leaving) = fleet.leader(right).await;
    let (replica, witness) = (ReplicaId(200), ReplicaId(201));
    let leaving_witness = fleet.host(THREE).of_shard(right).unwrap().replica().id();
    let kind = JobKind::Exchange { replica, node: THREE, witness, leaving, leaving_node, leaving_witness };
    fleet.job(right, 1, kind).await;
    let role = |shard| fleet.host(THREE).of_shard(shard).unwrap().replica().role();
    assert_eq!((role(SHARD), role(right)), (Role::Witness, Role::Data));
    // Whichever node is lost, both shards have the other two.
    for away in [ONE, TWO, THREE] {
        fleet.cut(away);
        for key in ["key000", "key040"] {
            fleet.put(&format!("{key}-without-{away}")).await;
        }
        fleet.join(away);
        fleet.settled(SHARD).await;
        fleet.settled(right).await;
    }
    assert_eq!(fleet.hash(THREE).records, 25 + 3, "of the one shard it has nothing");
    fleet.stop().await;
}
