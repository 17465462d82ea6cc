//! The status of the node's replicas, as the control plane and the metrics report it.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_cluster::{Cluster, Copies, SplitKey};
use thermocline_engine::Engine;
use thermocline_maintenance::scrub;
use thermocline_proto::v1;
use thermocline_shard::host::{FaultKind, MemberFault, Resident};
use thermocline_shard::job::{Job, JobEnd, JobKind, JobOutcome};
use thermocline_shard::{ReplicaId, Role};

/// How the replicas of a node are; `tiers` are the names of the node's.
pub fn statuses(cluster: &Cluster, tiers: &[&str]) -> Vec<v1::ShardStatus> {
    let running = cluster.host.all().into_iter().map(|resident| status(&resident, cluster, tiers));
    let failed = cluster.host.failed().into_iter().map(|(replica, shard, failure)| v1::ShardStatus {
        shard: shard.0,
        replica: replica.0,
        failure,
        ..v1::ShardStatus::default()
    });
    running.chain(failed).collect()
}

fn status(resident: &Resident<Engine>, cluster: &Cluster, tiers: &[&str]) -> v1::ShardStatus {
    let (group, view) = (resident.replica().group(), resident.view());
    let descriptor = view.descriptor.as_ref();
    let node_of = |replica: ReplicaId| group.members.get(&replica).map_or(0, |member| member.node.0);
    let members = group.members.iter().map(|(id, member)| v1::MemberStatus {
        replica: id.0,
        node: member.node.0,
        witness: member.role == Role::Witness,
        votes: group.votes(*id),
        lag: group.lag(*id),
    });
    let figures = &cluster.figures;
    let (reads, writes) = figures.rates(resident.shard());
    let size = descriptor.map(|known| figures.size(resident.replica().id(), &known.range)).unwrap_or_default();
    let records = descriptor.and_then(|known| cluster.counts.records(resident.replica().id(), &known.range));
    let bytes = tiers.iter().zip(&size.size.tier_bytes);
    let lost_ranges = scrub::lost_by(resident, &cluster.host.store().lost_ranges());
    let damage = scrub::damage_of(resident, &lost_ranges);
    let mut needs_snapshot = resident.needing_snapshots(&group);
    needs_snapshot.extend(damage.is_some().then_some(group.replica));
    v1::ShardStatus {
        shard: resident.shard().0,
        epoch: descriptor.map_or(0, |known| known.epoch.0),
        start: descriptor.map(|known| known.range.start().to_vec().into()).unwrap_or_default(),
        end: descriptor.and_then(|known| known.range.end()).unwrap_or_default().to_vec().into(),
        replica: resident.replica().id().0,
        witness: resident.replica().role() == Role::Witness,
        leads: group.leads(),
        leader: group.living_leader(resident.replica().heard_ago()).map_or(0, node_of),
        term: group.term,
        applied: group.applied,
        last: group.last,
        members: members.collect(),
        changing_members: group.is_joint(),
        job: view.jobs.running().map(|running| job_under_way(running, &cluster.copies)),
        ended: view.jobs.ended().map(|(ended, end)| job(ended, Some(end))).collect(),
        failure: if group.failed {
            "the replica's Raft instance has stopped; see the node's log".to_owned()
        } else {
            String::new()
        },
        members_changed_at: group.members_changed_at,
        needs_snapshot: needs_snapshot.into_iter().map(|replica| replica.0).collect(),
        faults: resident.faults().into_iter().map(member_fault).collect(),
        unreachable: group.unreachable().map(|replica| replica.0).collect(),
        bytes: bytes.map(|(tier, bytes)| v1::TierBytes { tier: (*tier).to_owned(), bytes: *bytes }).collect(),
        records: records.unwrap_or(size.size.records),
        damage: damage.unwrap_or_default(),
        lost_ranges,
        reads_per_second: tenths(reads),
        writes_per_second: tenths(writes),
        spilled_reads_per_second: tenths(figures.spill_rate(resident.shard())),
        split_keys: size.split_keys.into_iter().map(|key| split_key(key, &size.divided_loads)).collect(),
        frozen: view.jobs.frozen().is_some(),
        hot_keys: figures.hot_keys(resident.replica().id()),
        cold_keys: figures.cold_keys(resident.replica().id()),
        clients: figures.clients(resident.shard()).into_iter().map(zone_requests).collect(),
    }
}

fn member_fault((replica, fault): (ReplicaId, MemberFault)) -> v1::MemberFault {
    let cause = match fault.kind {
        FaultKind::Unreachable => v1::member_fault::Cause::Unreachable,
        FaultKind::Slow => v1::member_fault::Cause::Slow,
        FaultKind::DiskFull => v1::member_fault::Cause::DiskFull,
        FaultKind::DiskFailed => v1::member_fault::Cause::DiskFailed,
    };
    v1::MemberFault { replica: replica.0, cause: cause.into(), seconds: fault.lasted.as_secs() }
}

fn job_under_way(running: &Job, copies: &Copies) -> v1::ShardJob {
    let copied = running.kind.arriving().map(|(replica, ..)| copies.of(replica)).unwrap_or_default();
    v1::ShardJob { copied_bytes: copied.bytes, copy_bytes: copied.of, ..job(running, None) }
}

/// A rate that nobody needs to know better: what fades away ends, and an idle node has nothing new to say.
fn tenths(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

fn zone_requests((zone, rate): (String, f64)) -> v1::ZoneRequests {
    v1::ZoneRequests { zone, per_second: tenths(rate) }
}

fn split_key(of: SplitKey, divided_loads: &BTreeMap<Bytes, f64>) -> v1::SplitKey {
    let SplitKey { key, load_left, bytes_left } = of;
    v1::SplitKey { divided_load: divided_loads.get(&key).copied(), key, load_left, bytes_left }
}

fn job(job: &Job, end: Option<&JobEnd>) -> v1::ShardJob {
    let kind = match job.kind {
        JobKind::Add { .. } => "AddReplica",
        JobKind::AddReader { .. } => "AddReader",
        JobKind::Remove { .. } => "RemoveReplica",
        JobKind::Move { .. } => "MoveReplica",
        JobKind::Exchange { .. } => "ExchangeReplica",
        JobKind::Merge { .. } => "MergeShards",
    };
    let (leaving_witness, right) = match job.kind {
        JobKind::Exchange { leaving_witness, .. } => (leaving_witness.0, 0),
        JobKind::Merge { right, .. } => (0, right.0),
        _ => (0, 0),
    };
    let outcome = match end.map(|end| end.outcome) {
        None => "",
        Some(JobOutcome::Done) => "Done",
        Some(JobOutcome::Cancelled) => "Cancelled",
        Some(JobOutcome::Failed) => "Failed",
    };
    v1::ShardJob {
        job: job.id,
        kind: kind.to_owned(),
        from: job.kind.leaving().map_or(0, |(_, node)| node.0),
        to: job.kind.arriving().map_or(0, |(_, node, _)| node.0),
        paused: job.paused,
        cancelled: job.cancelled,
        cut_over: job.cut_over,
        outcome: outcome.to_owned(),
        message: end.map(|end| end.message.clone()).unwrap_or_default(),
        began_at_ms: job.begun_at_millis,
        ended_at_ms: end.map_or(0, |end| end.at_millis),
        witness: job.kind.arriving().is_some_and(|(_, _, role)| role == Role::Witness),
        leaving: job.kind.leaving().map_or(0, |(replica, _)| replica.0),
        bytes_per_second: job.bytes_per_second,
        leaving_witness,
        right,
        ..v1::ShardJob::default()
    }
}
