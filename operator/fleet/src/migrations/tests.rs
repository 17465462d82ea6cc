//! What becomes of moves between nodes, as values.
#![allow(clippy::unwrap_used, clippy::panic)]

mod following;
mod proposals;
mod waiting;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{Desired, Migration};
use thermocline_planner::fleet::Role;
use thermocline_planner::{
    Change, Epoch, Forecast, LogId, NodeId, PoolName, Precondition, Priority, Proposal, Reason, ReplicaId, ShardId,
};
use thermocline_proto::v1;

use super::*;
use crate::rebalance::{Heard, Known};

const JOB: u64 = 77;
const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn member(replica: u64, node: u64, votes: bool, lag: Option<u64>) -> v1::MemberStatus {
    v1::MemberStatus { replica, node, witness: false, votes, lag }
}

/// Nodes 1 to 4, of which the first leads shard 7 with replica 10, and the second has replica 11.
fn known(told: v1::ShardStatus) -> Known {
    let heard = |node: u64, shards: Vec<v1::ShardStatus>| {
        let status =
            v1::NodeStatus { node: format!("main-{node}"), node_id: node, shards, ..v1::NodeStatus::default() };
        (node, Heard { name: format!("main-{node}"), status, ago: Duration::ZERO, away: None, is_gone: false })
    };
    let copy = v1::ShardStatus { shard: 7, replica: 11, ..v1::ShardStatus::default() };
    Known::from([heard(1, vec![told]), heard(2, vec![copy]), heard(3, vec![]), heard(4, vec![])])
}

fn shard() -> v1::ShardStatus {
    v1::ShardStatus {
        shard: 7,
        epoch: 3,
        replica: 10,
        leads: true,
        leader: 1,
        term: 5,
        members: vec![member(10, 1, true, Some(0)), member(11, 2, true, Some(0))],
        members_changed_at: 40,
        ..v1::ShardStatus::default()
    }
}

fn job() -> v1::ShardJob {
    v1::ShardJob {
        job: JOB,
        kind: "MoveReplica".to_owned(),
        from: 2,
        to: 3,
        leaving: 11,
        bytes_per_second: 1024,
        ..v1::ShardJob::default()
    }
}

const MOVE: Change = Change::MoveReplica {
    shard: ShardId(7),
    replica: ReplicaId(11),
    role: Role::Data,
    from: NodeId(2),
    to: NodeId(3),
    exchange: None,
};

fn following(change: &Change, desired: Desired) -> Following<'_> {
    Following {
        change,
        desired,
        bytes_per_second: 1024,
        job: JOB,
        age: Duration::ZERO,
        epoch: 3,
        seen: false,
        asking: AskState::Free,
        undone_for: None,
        is_critical: false,
        lost_after: Duration::from_secs(30),
    }
}

fn proposal(change: Change, priority: Priority, reason: Reason, needs_approval: bool) -> Proposal {
    Proposal {
        pool: PoolName::from("main"),
        change,
        priority,
        reason,
        forecast: Forecast { bytes: 9, duration: Duration::from_secs(2), cost: 27, effects: Vec::new() },
        precondition: Precondition { epoch: Epoch(3), membership: LogId { term: 5, index: 40 } },
        needs_approval,
    }
}

/// Objects as they stand once they were made, at the beginning.
fn made(proposed: &Proposed) -> Vec<Object> {
    let stored = |migration: &Migration| {
        let mut object = Object::Migration(migration.clone());
        object.metadata_mut().creation_timestamp = Some(Time(NOW));
        object.metadata_mut().uid = Some(format!("uid-{}", object.name()));
        object
    };
    proposed.new.iter().map(stored).collect()
}

fn propose(proposals: &[Proposal], objects: &[Object], now: Timestamp) -> Proposed {
    proposed(proposals, &items(objects), &known(shard()), "demo", now)
}
