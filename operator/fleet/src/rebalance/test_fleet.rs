//! A fleet as its nodes tell of it, for the tests of what is planned with it.
#![allow(clippy::unwrap_used)]
use std::net::Ipv4Addr;
use std::time::Duration;

use thermocline_crds::validate;
use thermocline_planner::Moment;
use thermocline_proto::v1;

use super::state::{Heard, Known};
use crate::desired::Desired;
use crate::local::OneMachine;
use crate::revision::Memory;

pub const NOW: Moment = Moment(1_000_000_000);

/// A member: replica, node, whether it is a witness.
pub type Member = (u64, u64, bool);

pub fn shard(number: u64, replica: u64, leads: bool, members: &[Member]) -> v1::ShardStatus {
    let member = |(replica, node, witness): &Member| v1::MemberStatus {
        replica: *replica,
        node: *node,
        witness: *witness,
        votes: true,
        lag: Some(0),
    };
    let bytes = vec![v1::TierBytes { tier: "hot".to_owned(), bytes: 1 << 20 }];
    v1::ShardStatus {
        shard: number,
        epoch: 1,
        start: vec![u8::try_from(number).unwrap()].into(),
        end: vec![u8::try_from(number + 1).unwrap()].into(),
        replica,
        leads,
        term: 1,
        bytes,
        members: members.iter().map(member).collect(),
        ..v1::ShardStatus::default()
    }
}

pub fn heard(node: u64, ago: u64, shards: Vec<v1::ShardStatus>) -> Heard {
    let tier = v1::TierStatus {
        name: "hot".to_owned(),
        capacity_bytes: 1 << 30,
        used_bytes: 1 << 20,
        high_watermark: 0.85,
        low_watermark: 0.75,
        ..v1::TierStatus::default()
    };
    let load = v1::DeviceLoad { memory_limit_bytes: 1 << 30, ..v1::DeviceLoad::default() };
    let status = v1::NodeStatus {
        node_id: node,
        health: v1::Health::Serving.into(),
        uptime_ms: 3_600_000,
        tiers: vec![tier],
        load: Some(load),
        shards,
        ..v1::NodeStatus::default()
    };
    Heard { name: format!("main-{node}"), status, ago: Duration::from_secs(ago), away: None, is_gone: false }
}

/// A pool of so many nodes, each shard on two and a witness.
pub fn desired(nodes: usize) -> Desired {
    let text = format!(
        "
{{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {{name: demo}}, spec: {{version: 0.1.0}}}}
---
{{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {{name: hot}},
 spec: {{cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}}}
---
{{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {{name: main}},
 spec: {{cluster: demo, replicas: {nodes}, replication: {{shardSize: 1Gi}}, tiers: [{{name: hot}}]}}}}
"
    );
    let objects = validate::manifest(&text).unwrap().into_iter().map(|located| located.object).collect::<Vec<_>>();
    let placement = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    crate::desired::desired(&objects, &placement, &mut Memory::default())
}

pub fn named(nodes: Vec<Heard>) -> Known {
    nodes.into_iter().map(|heard| (heard.status.node_id, heard)).collect()
}

pub fn held(mebibytes: u64) -> v1::ShardStatus {
    let bytes = vec![v1::TierBytes { tier: "hot".to_owned(), bytes: mebibytes << 20 }];
    let split_keys = vec![
        v1::SplitKey { key: vec![1, 7].into(), load_left: 0.5, bytes_left: 0.1, divided_load: None },
        v1::SplitKey { key: vec![1, 9].into(), load_left: 0.1, bytes_left: 0.5, divided_load: None },
    ];
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    v1::ShardStatus { bytes, split_keys, ..shard(1, 10, true, &members) }
}

pub fn three_nodes(first: v1::ShardStatus) -> Vec<Heard> {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    vec![
        heard(1, 0, vec![first]),
        heard(2, 0, vec![shard(1, 11, false, &members)]),
        heard(3, 0, vec![shard(1, 12, false, &members)]),
    ]
}
