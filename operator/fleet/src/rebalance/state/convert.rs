//! Converts the status of one node, shard or job to the planner's type.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::fleet::{
    Availability, MoveRecord, Node, NodeLoad, OpenMove, OpenPhase, Replica, Role, Shard, ShardLoad, ShardTimes,
    SplitKey, Tier,
};
use thermocline_planner::{
    Change, Epoch, HealthSignals, LogId, Moment, NodeId, Priority, Reason, ReplicaId, ShardId, TierRank, Zone,
};
use thermocline_proto::{UNDER_RESERVE, v1};

use super::{DEFAULT_BANDWIDTH, Heard, Known, silent_for};

pub(super) fn running(change: Change) -> OpenMove {
    OpenMove { change, reason: Reason::Rebalance, priority: Priority::Normal, phase: OpenPhase::Running, bytes: 0 }
}

pub(super) fn node(pool: &str, heard: &Heard, known: &Known, now: Moment) -> Node {
    let status = &heard.status;
    let since = now - silent_for(heard, known);
    // One that is stopping is gone in a moment: whatever begins there now ends with it.
    let stays = status.health() != v1::Health::Draining;
    // One that was just begun may have said nothing yet: what it has is not known.
    let has_spoken = !status.tiers.is_empty();
    let availability =
        if heard.is_fresh() && stays && has_spoken { Availability::Live } else { Availability::Silent { since } };
    let load = status.load.unwrap_or_default();
    let operations = status.operations.unwrap_or_default();
    let zones: BTreeMap<u64, &str> =
        known.values().map(|other| (other.status.node_id, other.status.zone.as_str())).collect();
    let mut latency: BTreeMap<Zone, Duration> = BTreeMap::new();
    for trip in &status.round_trips {
        // What has no name is no place that anything could be far from.
        let elsewhere = |zone: &&&str| !zone.is_empty() && **zone != status.zone;
        let Some(zone) = zones.get(&trip.node).filter(elsewhere) else { continue };
        let trip = Duration::from_micros(trip.micros);
        let nearest = latency.entry((*zone).into()).or_insert(trip);
        *nearest = (*nearest).min(trip);
    }
    Node {
        id: NodeId(status.node_id),
        name: heard.name.clone(),
        zone: status.zone.as_str().into(),
        pool: pool.into(),
        availability,
        // A node with a full slower tier would refuse leadership, and has no room for more replicas.
        read_only: status.health() != v1::Health::Serving || status.unfit.iter().any(|why| why.cause == "tier_full"),
        tiers: tiers(status),
        load: NodeLoad {
            cpu_cores: cores(&load),
            cpu_used: cpu_used(&load),
            memory: load.memory_limit_bytes.max(1),
            memory_used: load.memory_bytes,
            io_busy: finite(load.io_percent / 100.0).min(1.0),
            bandwidth: DEFAULT_BANDWIDTH,
            network_used: load.network_bytes_per_second,
        },
        signals: HealthSignals {
            // The home counts them.
            failures: 0,
            response_time: Duration::from_nanos(operations.read_p99_nanos.max(operations.write_p99_nanos)),
            uptime: Duration::from_millis(status.uptime_ms),
        },
        latency,
        clients: BTreeMap::new(),
    }
}

/// What it may use; a node that has not said so is taken to have one.
fn cores(load: &v1::DeviceLoad) -> f64 {
    Some(finite(load.cpu_cores)).filter(|cores| *cores > 0.0).unwrap_or(1.0)
}

fn cpu_used(load: &v1::DeviceLoad) -> f64 {
    finite(load.cpu_percent / 100.0) * cores(load)
}

/// What a shard takes of its leader's processors: its share of the requests that the node answers. Nobody measures it.
pub(super) fn cpu_of(told: &v1::ShardStatus, leader: &v1::NodeStatus) -> f64 {
    let operations = |of: &v1::ShardStatus| finite(of.reads_per_second) + finite(of.writes_per_second);
    let all: f64 = leader.shards.iter().filter(|shard| shard.leads).map(operations).sum();
    let used = leader.load.as_ref().map(cpu_used).unwrap_or_default();
    if all > 0.0 { used * operations(told) / all } else { 0.0 }
}

fn finite(figure: f64) -> f64 {
    if figure.is_finite() { figure.max(0.0) } else { 0.0 }
}

fn rank(rank: u32) -> TierRank {
    TierRank(u16::try_from(rank).unwrap_or(u16::MAX))
}

/// Its tiers; of a node that has said nothing one that is full, so that nothing is placed there.
fn tiers(status: &v1::NodeStatus) -> Vec<Tier> {
    if !status.tiers.is_empty() {
        // Of those that nodes tell, fastest first, only the first one stops taking writes when it is damaged.
        let is_damaged = status.health() == v1::Health::ReadOnly && !status.health_reason.contains(UNDER_RESERVE);
        let mut tiers: Vec<Tier> = status.tiers.iter().map(tier).collect();
        tiers[0].degraded = is_damaged;
        return tiers;
    }
    let (high_watermark, low_watermark) = (0.85, 0.75);
    let full =
        v1::TierStatus { capacity_bytes: 1, used_bytes: 1, high_watermark, low_watermark, ..v1::TierStatus::default() };
    vec![tier(&full)]
}

fn tier(tier: &v1::TierStatus) -> Tier {
    let high_percent = finite(tier.high_watermark * 100.0);
    Tier {
        name: tier.name.as_str().into(),
        rank: rank(tier.rank),
        capacity: tier.capacity_bytes.max(1),
        used: tier.used_bytes,
        low_percent: finite(tier.low_watermark * 100.0).min(high_percent),
        high_percent,
        degraded: false,
    }
}

fn lost_keys(replica: &v1::ShardStatus) -> BTreeSet<(&[u8], &[u8])> {
    replica.lost_ranges.iter().map(|lost| (&lost.start[..], &lost.end[..])).collect()
}

pub(super) fn shard(told: &v1::ShardStatus, pool: &str, by: &Heard, known: &Known) -> Shard {
    let member_status = |member: &v1::MemberStatus| {
        let on = known.get(&member.node)?;
        on.status.shards.iter().find(|shard| shard.replica == member.replica)
    };
    let mut copies =
        told.members.iter().filter(|member| !member.witness && !told.unreachable.contains(&member.replica));
    // No repair brings back the ranges that every reachable replica has lost, so they must not keep the other keys at one copy.
    let is_loss_shared = !told.lost_ranges.is_empty()
        && copies.all(|member| member_status(member).is_none_or(|status| lost_keys(status) == lost_keys(told)));
    let replica = |member: &v1::MemberStatus| {
        let role = match (member.witness, member.votes && !comes_beside(told, member)) {
            (true, true) => Role::Witness,
            (false, true) => Role::Data,
            (_, false) => Role::Learner,
        };
        let leads = told.leads && member.replica == told.replica;
        // Of whom its leader knows nothing may lack everything; whoever does not lead knows of nobody.
        let unknown = if told.leads && !leads { u64::MAX } else { 0 };
        Replica {
            id: ReplicaId(member.replica),
            node: NodeId(member.node),
            role,
            // A witness that leads hands over, and carries out nothing.
            leader: leads && role == Role::Data,
            lag: member.lag.unwrap_or(unknown),
            needs_snapshot: member_status(member)
                .into_iter()
                .chain([told])
                // A damaged replica lists itself.
                .filter(|status| !is_loss_shared || status.replica != member.replica)
                .any(|status| status.needs_snapshot.contains(&member.replica)),
            healthy: member_status(member)
                .is_some_and(|status| status.failure.is_empty() && (status.damage.is_empty() || is_loss_shared))
                && !told.unreachable.contains(&member.replica),
        }
    };
    let most = |figure: fn(&v1::ShardStatus) -> u64| {
        told.members.iter().filter_map(member_status).map(figure).max().unwrap_or_default()
    };
    let ranks: BTreeMap<&str, u32> =
        known.values().flat_map(|heard| &heard.status.tiers).map(|tier| (tier.name.as_str(), tier.rank)).collect();
    let bytes = told.bytes.iter().filter_map(|of| Some((rank(*ranks.get(of.tier.as_str())?), of.bytes)));
    let moves = told.ended.iter().filter(|job| job.kind != "MergeShards");
    let last_move = moves.map(|job| Moment(job.ended_at_ms)).max();
    Shard {
        id: ShardId(told.shard),
        pool: pool.into(),
        start: told.start.to_vec(),
        end: (!told.end.is_empty()).then(|| told.end.to_vec()),
        epoch: Epoch(told.epoch),
        membership: LogId { term: told.term, index: told.members_changed_at },
        bytes: bytes.collect(),
        keys: told.records,
        load: ShardLoad {
            reads: finite(told.reads_per_second),
            writes: finite(told.writes_per_second),
            cpu: cpu_of(told, &by.status),
            // Each member counts what it is asked for itself: what readers take over is no less hot.
            hot_keys: most(|status| status.hot_keys),
            // And each has tiers of its own, which may be full.
            cold_keys: most(|status| status.cold_keys),
            busy_since: None,
        },
        split_keys: told.split_keys.iter().map(split_key).collect(),
        times: ShardTimes { last_move, ..ShardTimes::default() },
        clients: clients(told),
        replicas: told.members.iter().map(replica).collect(),
    }
}

/// Requests a second by where they come from. Those of clients that do not say it count, under no name: else the few that do say it
/// would have the leader come to them.
fn clients(told: &v1::ShardStatus) -> BTreeMap<Zone, f64> {
    let named = told.clients.iter().filter(|of| !of.zone.is_empty());
    let mut clients: BTreeMap<Zone, f64> = named.map(|of| (of.zone.as_str().into(), finite(of.per_second))).collect();
    let known: f64 = clients.values().sum();
    let all = finite(told.reads_per_second) + finite(told.writes_per_second);
    if all > known {
        clients.insert("".into(), all - known);
    }
    clients
}

/// Whether a member comes to where another one goes from: while the members change, both vote, and the old one counts.
fn comes_beside(told: &v1::ShardStatus, member: &v1::MemberStatus) -> bool {
    let elder = |other: &v1::MemberStatus| other.node == member.node && other.votes && other.replica < member.replica;
    told.members.iter().any(elder)
}

fn split_key(of: &v1::SplitKey) -> SplitKey {
    SplitKey { key: of.key.to_vec(), load_left: finite(of.load_left), bytes_left: finite(of.bytes_left) }
}

fn change(told: &v1::ShardStatus, job: &v1::ShardJob) -> Change {
    let shard = ShardId(told.shard);
    let role = if job.witness { Role::Witness } else { Role::Data };
    let (replica, from, to) = (ReplicaId(job.leaving), NodeId(job.from), NodeId(job.to));
    match job.kind.as_str() {
        "AddReplica" => Change::AddReplica { shard, role, to },
        "MoveReplica" if from == to => Change::AddReplica { shard, role, to },
        "AddReader" => Change::AddReplica { shard, role: Role::Learner, to },
        "RemoveReplica" => Change::RemoveReplica { shard, replica, role, from },
        "MergeShards" => Change::MergeShards { left: shard, right: ShardId(job.right) },
        _ => {
            let exchange = Some(ReplicaId(job.leaving_witness)).filter(|witness| witness.0 != 0);
            Change::MoveReplica { shard, replica, role, from, to, exchange }
        }
    }
}

pub(super) fn open_move(told: &v1::ShardStatus, job: &v1::ShardJob) -> OpenMove {
    let bytes = told.bytes.iter().map(|of| of.bytes).sum();
    OpenMove { bytes, ..running(change(told, job)) }
}

pub(super) fn ended(told: &v1::ShardStatus, job: &v1::ShardJob) -> MoveRecord {
    MoveRecord {
        ended: Moment(job.ended_at_ms),
        change: change(told, job),
        // Why is not written into the shard's log; of what is over only when counts.
        reason: Reason::Rebalance,
        bytes: told.bytes.iter().map(|of| of.bytes).sum(),
        completed: job.outcome == "Done",
    }
}
