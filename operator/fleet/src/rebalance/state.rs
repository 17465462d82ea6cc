//! The fleet as the planner sees it, from what the nodes say.
//!
//! A node is silent since somebody last heard of it, the fleet on its status stream or another node: one that only the fleet
//! does not hear is not lost. What a silent node said last counts for what it holds.

mod convert;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::fleet::{Availability, FleetParts, MoveRecord, Node, OpenMove, OpenPhase};
use thermocline_planner::policy::defaults::NODE_LOST_AFTER;
use thermocline_planner::{Change, Moment};
use thermocline_proto::v1;

use self::convert::{ended, node, open_move, shard};
use crate::desired::Desired;

/// Silent for less, a node is there: it says something every 5 s.
const FRESH: Duration = Duration::from_secs(7);
/// Longer than anybody waits for a node.
const FOR_GOOD: Duration = Duration::from_hours(24 * 365);
/// The bandwidth of a node that no transfer has measured: 10 Gbit/s, in bytes per second.
pub(super) const DEFAULT_BANDWIDTH: u64 = 1_250_000_000;

/// What is known of a node.
#[derive(Debug, Clone)]
pub struct Heard {
    /// Its name; of one that the fleet itself has never heard, its number.
    pub name: String,
    /// What it said last.
    pub status: v1::NodeStatus,
    /// How long ago the fleet heard it.
    pub ago: Duration,
    /// When it was last silent for a while: how long ago that began, and ended.
    pub away: Option<(Duration, Duration)>,
    /// It was struck off its pool's roster, for its disks are gone or it was emptied: once silent it never speaks again.
    pub is_gone: bool,
}

impl Heard {
    /// Whether it was heard a moment ago: what it said is so now.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.ago < FRESH
    }

    /// Whether one of its devices hangs or returns errors.
    pub(crate) fn has_failed_disk(&self) -> bool {
        self.status.unfit.iter().any(|why| why.cause == "disk_failed")
    }

    /// Whether it can be expected to wipe one of its replicas that is no member any more.
    pub(crate) fn can_wipe(&self, replica: &v1::ShardStatus) -> bool {
        !matches!(self.status.health(), v1::Health::NotServing | v1::Health::ReadOnly) && replica.failure.is_empty()
    }
}

/// The moves between nodes that there are objects of.
#[derive(Debug, Clone, Default)]
pub struct Moves {
    /// Those that are open, at most one a shard.
    pub open: Vec<OpenMove>,
    /// Those that have ended, with the numbers of their jobs.
    pub ended: Vec<(u64, MoveRecord)>,
}

/// What is known of all nodes, by their numbers; also of those that are silent now. One that lost its disks is another node
/// under the same name.
pub type Known = BTreeMap<u64, Heard>;

/// The nodes that have members of shards or are about to get one, as the leaders among `statuses` say.
#[must_use]
pub fn involved<'a>(statuses: impl Iterator<Item = &'a v1::NodeStatus>) -> BTreeSet<u64> {
    let shards = statuses.flat_map(|status| &status.shards).filter(|shard| shard.leads);
    let nodes = shards.flat_map(|shard| {
        let arriving = shard.job.iter().map(|job| job.to).filter(|node| *node != 0);
        shard.members.iter().map(|member| member.node).chain(arriving)
    });
    nodes.collect()
}

/// Nodes that are [`involved`] and that nobody knows anything else of: a fleet that has just begun has not heard one that is gone,
/// and a move to it would never be given up.
#[must_use]
pub fn strangers(known: &Known) -> BTreeSet<u64> {
    let mut nodes = involved(known.values().map(|heard| &heard.status));
    nodes.retain(|node| !known.contains_key(node));
    nodes
}

/// What the node that leads a shard says of it, as far as it was heard a moment ago. A witness that leads carries out nothing.
#[must_use]
pub fn led(known: &Known, shard: u64) -> Option<&v1::ShardStatus> {
    let told = known.values().filter(|heard| heard.is_fresh()).flat_map(|heard| &heard.status.shards);
    told.filter(|told| told.shard == shard && told.leads).max_by_key(|told| told.term).filter(|told| !told.witness)
}

/// The number of a node, by its name: of several that had it the one that was heard last.
#[must_use]
pub fn named(known: &Known, name: &str) -> Option<u64> {
    let called = known.iter().filter(|(_, heard)| heard.name == name);
    let last = called.min_by_key(|(node, heard)| (heard.ago, std::cmp::Reverse(**node))).map(|(node, _)| *node);
    // One that nobody has heard.
    last.or_else(|| name.strip_prefix("unknown-")?.parse().ok().filter(|node| known.contains_key(node)))
}

/// How long nobody has heard a node, neither the fleet nor another node.
fn silent_for(heard: &Heard, known: &Known) -> Duration {
    if heard.is_gone && !heard.is_fresh() {
        return FOR_GOOD;
    }
    let others = known.values().filter(|other| other.status.node_id != heard.status.node_id);
    let peers = others.filter_map(|other| {
        let trip = other.status.round_trips.iter().find(|trip| trip.node == heard.status.node_id)?;
        Some(Duration::from_millis(trip.heard_ms_ago) + other.ago)
    });
    let away = peers.chain([heard.ago]).min().unwrap_or(heard.ago);
    // What went away together comes back one by one: the last one is waited for anew from when another one is back.
    let others = known.values().filter(|other| other.status.node_id != heard.status.node_id);
    let together = others.filter_map(|other| other.away).filter(|(gone, _)| gone.abs_diff(away) < NODE_LOST_AFTER);
    together.map(|(_, back)| back).chain([away]).min().unwrap_or(away)
}

/// Whether a node that spoke, and spoke again so much later, was away meanwhile.
#[must_use]
pub fn was_away(between: Duration) -> bool {
    between >= FRESH
}

/// Whether nothing is to be expected of a node any more: it was silent for `after`, as long as the planner waits before it replaces
/// what was there, or another one, whose disks are new, has its name.
#[must_use]
pub fn is_lost(known: &Known, node: u64, after: Duration) -> bool {
    known.get(&node).is_some_and(|heard| {
        let is_away = silent_for(heard, known) >= after;
        is_away || (!heard.is_fresh() && named(known, &heard.name).is_some_and(|now| now != node))
    })
}

/// The shards in the order of their keys, as their leaders say, all of which were heard a moment ago; `None` where those do not
/// cover every key: then there are more than are known.
#[must_use]
pub fn all_shards(known: &Known) -> Option<Vec<&v1::ShardStatus>> {
    let mut led: BTreeMap<u64, (&v1::ShardStatus, &Heard)> = BTreeMap::new();
    for heard in known.values().filter(|heard| heard.is_fresh()) {
        for told in heard.status.shards.iter().filter(|told| told.leads) {
            if led.get(&told.shard).is_none_or(|(best, _)| best.term < told.term) {
                led.insert(told.shard, (told, heard));
            }
        }
    }
    let led: Vec<&v1::ShardStatus> = without_outdated(led.into_values().collect()).into_iter().map(|of| of.0).collect();
    let is_joined = led.windows(2).all(|two| !two[0].end.is_empty() && two[0].end == two[1].start);
    let (first, last) = (led.first()?, led.last()?);
    (is_joined && first.start.is_empty() && last.end.is_empty()).then_some(led)
}

/// Whether a shard is no more: it has become a part of another one.
#[must_use]
pub fn is_absorbed(known: &Known, shard: u64) -> bool {
    all_shards(known).is_some_and(|all| all.iter().all(|told| told.shard != shard))
}

/// Whether a node has nothing any more that it would have to give away: the leaders of all keys do not count on it, and it says
/// itself that it has no replica that it can wipe, or nothing is to be expected of it any more, silent for `lost_after`.
#[must_use]
pub fn is_empty(known: &Known, name: &str, lost_after: Duration) -> bool {
    let has_none = match named(known, name).and_then(|number| known.get(&number)) {
        Some(heard) if heard.is_fresh() => !heard.status.shards.iter().any(|replica| heard.can_wipe(replica)),
        Some(heard) => is_lost(known, heard.status.node_id, lost_after),
        None => true,
    };
    has_none && !is_counted_on(known, name)
}

/// Whether a shard has a member on a node, or may have: its leader is not heard, is a witness or was deposed, or its membership is
/// not committed.
#[must_use]
pub fn is_counted_on(known: &Known, name: &str) -> bool {
    // One that has never said anything may be this one.
    let may_be = |heard: &Heard| heard.name == name || heard.status.tiers.is_empty();
    let is_on = |member: &v1::MemberStatus| known.get(&member.node).is_none_or(may_be);
    let mut terms: BTreeMap<u64, u64> = BTreeMap::new();
    for told in known.values().filter(|heard| heard.is_fresh()).flat_map(|heard| &heard.status.shards) {
        let term = terms.entry(told.shard).or_default();
        *term = told.term.max(*term);
    }
    let may_count = |told: &&v1::ShardStatus| {
        let is_deposed = terms.get(&told.shard).is_some_and(|term| *term > told.term);
        told.witness || is_deposed || told.applied < told.members_changed_at || told.members.iter().any(is_on)
    };
    all_shards(known).is_none_or(|shards| shards.iter().any(may_count))
}

/// What the planner judges.
#[must_use]
pub fn fleet_parts(desired: &Desired, known: &Known, moves: &Moves, now: Moment) -> FleetParts {
    let pool = desired.joint_pool();
    // One that was let go is not desired any more, and counts as heard for some seconds still.
    let leaves = |heard: &Heard| heard.is_gone || desired.nodes.get(&heard.name).is_some_and(|node| node.leaves);
    let nodes = known.values().map(|heard| {
        let mut node = node(&pool, heard, known, now);
        if node.availability == Availability::Live && leaves(heard) {
            node.availability = Availability::Draining { cancelled: false };
        }
        node
    });
    let nodes: Vec<Node> = nodes.collect();
    let mut shards: BTreeMap<u64, (&v1::ShardStatus, &Heard)> = BTreeMap::new();
    for heard in known.values() {
        for told in &heard.status.shards {
            // A leader knows best; of two the later one. One that was silent for long leads nothing.
            let rank = |of: &v1::ShardStatus| (of.leads, of.term, of.applied);
            if shards.get(&told.shard).is_none_or(|(best, _)| rank(best) < rank(told)) && !told.members.is_empty() {
                shards.insert(told.shard, (told, heard));
            }
        }
    }
    let mut parts = FleetParts { nodes, ..FleetParts::default() };
    for (told, by) in without_outdated(shards.into_values().collect()) {
        let shard = shard(told, &pool, by, known);
        // A node of which nothing at all is known leaves the planner nothing to judge by.
        if shard.replicas.iter().all(|replica| parts.nodes.iter().any(|node| node.id == replica.node)) {
            // Of what has begun and has an object, the object knows more; a job of nobody's holds up what waits for its shard.
            let runs = |open: &OpenMove| open.change.shard() == shard.id && open.phase == OpenPhase::Running;
            let foreign = told.job.as_ref().filter(|_| !moves.open.iter().any(runs));
            if let Some(job) = foreign {
                parts.open.push(open_move(told, job));
            }
            let own = |job: &&v1::ShardJob| !moves.ended.iter().any(|(known, _)| *known == job.job);
            parts.history.extend(told.ended.iter().filter(own).map(|job| ended(told, job)));
            parts.shards.push(shard);
        }
    }
    // What leaders carry out first: a merge holds both of its shards.
    parts.open.extend(moves.open.iter().cloned());
    parts.open = one_a_shard(parts.open);
    parts.history.extend(moves.ended.iter().map(|(_, ended)| ended.clone()));
    for (_, record) in &moves.ended {
        if let Some(shard) = parts.shards.iter_mut().find(|shard| shard.id == record.change.shard()) {
            let last = match record.change {
                Change::SplitShard { .. } => &mut shard.times.last_split,
                Change::MergeShards { .. } => &mut shard.times.last_merge,
                _ => &mut shard.times.last_move,
            };
            *last = (*last).max(Some(record.ended));
        }
    }
    parts
}

/// Without those that have a shard in common with one before them.
pub fn one_a_shard(open: Vec<OpenMove>) -> Vec<OpenMove> {
    let mut taken = BTreeSet::new();
    let mut free = |open: &OpenMove| {
        let is_free = open.change.shards().all(|shard| !taken.contains(&shard));
        if is_free {
            taken.extend(open.change.shards());
        }
        is_free
    };
    open.into_iter().filter(|open| free(open)).collect()
}

/// The shards by their keys, without those that are told as they were before a merge or a split: of two that claim a key the one with
/// the newer epoch has it.
pub(crate) fn without_outdated<T>(mut shards: Vec<(&v1::ShardStatus, T)>) -> Vec<(&v1::ShardStatus, T)> {
    shards.sort_by(|(one, _), (other, _)| one.start.cmp(&other.start));
    let mut outdated = vec![false; shards.len()];
    for (place, (told, _)) in shards.iter().enumerate() {
        let claimed = |other: &v1::ShardStatus| told.end.is_empty() || other.start < told.end;
        let behind = shards.iter().enumerate().skip(place + 1);
        for (other_place, (other, _)) in behind.take_while(|(_, (other, _))| claimed(other)) {
            outdated[place] |= told.epoch < other.epoch;
            outdated[other_place] |= other.epoch < told.epoch;
        }
    }
    shards.into_iter().zip(outdated).filter(|(_, outdated)| !outdated).map(|(shard, _)| shard).collect()
}

#[cfg(test)]
#[path = "state_test.rs"]
mod tests;
