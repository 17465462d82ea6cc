//! Decides on the splits and moves that spread a large restore before it is loaded, while they copy no data. Pure.
//!
//! Each round starts from the cluster's current placement, so failed changes and interrupted restores need no state. Shards that
//! have data, and the replicas of draining or unreachable nodes, are left to the planner.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::v1::change_shard_request::Change;
use thermocline_proto::v1::{self, ClusterPlacement, NodeSpace, ShardPlacement};
use thermocline_structures::split_point;

use crate::ranges::RangeSet;

/// Less data loads faster than its shards split.
const PARALLEL_BYTES: u64 = 64 << 20;
const SHARDS_PER_NODE: u64 = 4;
/// A new shard must elect a leader before it can split. So up to this many parts are split off one shard in turn, from its end.
const SERIAL_PARTS: u64 = 16;
/// Splits stay on their nodes, which hold at most 1000 replicas. The planner splits further as the data arrives.
const MAX_SHARDS: u64 = 256;
const MIN_SHARD_BYTES: u64 = 8 << 20;
/// The placement is revised at most this many times while the records load.
const REVISIONS: u64 = 16;
const CHANGES_PER_ROUND: usize = 8;
/// With a log index, it forms a job id that the shard has not used.
const JOB_TAG: u64 = 0x5253 << 48;

pub(super) fn needs_spreading(placement: &ClusterPlacement, bytes: u64) -> bool {
    bytes >= PARALLEL_BYTES || is_tight(placement, bytes)
}

/// Whether `bytes` would take over a third of some node's free space, and other nodes could share them.
pub(super) fn is_tight(placement: &ClusterPlacement, bytes: u64) -> bool {
    let copies = placement.shards.iter().map(|shard| data_nodes(shard).len()).min().unwrap_or(1);
    bytes > MIN_SHARD_BYTES
        && placement.nodes.iter().filter(|node| !node.leaving).count() > copies
        && placement.nodes.iter().any(|node| bytes > node.free_bytes / 3)
}

/// The distribution of the records that remain to be loaded.
pub(super) struct Incoming {
    /// Valid split keys in ascending order, with the bytes near each.
    sizes: Vec<(Bytes, u64)>,
    /// The ranges that hold only restored keys. Shards are split at their bounds, and move only inside them.
    ranges: Vec<Range<Bytes>>,
    loaded: RangeSet,
    /// Includes what is loaded already, so that a resumed restore aims at the same shard size.
    pub total_bytes: u64,
}

impl Incoming {
    pub(super) fn new(mut sizes: Vec<(Bytes, u64)>, mut ranges: Vec<Range<Bytes>>) -> Self {
        let total_bytes = sizes.iter().map(|(_, bytes)| bytes).sum();
        ranges.retain(|range| {
            sizes.iter().filter(|(key, _)| range.contains(key)).map(|(_, bytes)| bytes).sum::<u64>() > MIN_SHARD_BYTES
        });
        for (key, _) in &mut sizes {
            *key = Bytes::copy_from_slice(split_point(key));
        }
        sizes.sort();
        Self { sizes, ranges, loaded: RangeSet::default(), total_bytes }
    }

    pub(super) fn set_loaded(&mut self, loaded: RangeSet) {
        self.sizes.retain(|(key, _)| !loaded.contains(key));
        self.loaded = loaded;
    }

    /// The bytes to load before the next revision of the placement, which follows the planner's moves and the real compression.
    /// `None` if space is ample.
    pub(super) fn revision_bytes(&self, placement: &ClusterPlacement) -> Option<u64> {
        let least_free = placement.nodes.iter().map(|node| node.free_bytes).min()?;
        let bytes = (self.total_bytes / REVISIONS).max(least_free / 8).max(4 * MIN_SHARD_BYTES);
        is_tight(placement, self.total_bytes).then_some(bytes)
    }

    /// The next changes, each with its shard's leader. Empty while others are in progress, and `None` once nothing is left to do.
    pub(super) fn next_round(&self, placement: &ClusterPlacement) -> Option<Vec<(u64, v1::ChangeShardRequest)>> {
        let shards: Vec<&ShardPlacement> = placement.shards.iter().filter(|shard| self.bytes_in(shard) > 0).collect();
        let wanted = (placement.nodes.len() as u64 * SHARDS_PER_NODE).clamp(1, MAX_SHARDS);
        let limit = (self.total_bytes / wanted).max(MIN_SHARD_BYTES);
        let may_change = |shard: &ShardPlacement| self.is_empty(shard) || self.split_key(shard, limit).is_some();
        if shards.iter().any(|shard| shard.busy && may_change(shard)) {
            return Some(Vec::new());
        }
        let mut changes = Vec::new();
        for shard in &shards {
            changes.extend(self.split_key(shard, limit).map(|at| request(shard, Change::Split(v1::SplitShard { at }))));
        }
        if changes.is_empty() {
            if !is_complete(&placement.shards) {
                return Some(Vec::new());
            }
            changes = self.moves(placement, &shards);
        }
        changes.truncate(CHANGES_PER_ROUND);
        (!changes.is_empty()).then_some(changes)
    }

    /// The transfers that level the bytes that each node will lead. Only empty shards change their leader.
    pub(super) fn leader_changes(&self, placement: &ClusterPlacement) -> Vec<(u64, v1::ChangeShardRequest)> {
        let mut led: BTreeMap<u64, u64> =
            placement.nodes.iter().filter(|node| !node.leaving).map(|node| (node.node, 0)).collect();
        for shard in &placement.shards {
            led.entry(shard.leader).and_modify(|bytes| *bytes += self.bytes_in(shard));
        }
        let mut changes = Vec::new();
        for shard in placement.shards.iter().filter(|shard| self.is_empty(shard) && self.bytes_in(shard) > 0) {
            let bytes = self.bytes_in(shard);
            let idlest = data_nodes(shard).into_iter().filter_map(|node| Some((*led.get(&node)?, node))).min();
            if let Some(((least, node), current)) = idlest.zip(led.get(&shard.leader).copied())
                && current > least + bytes * 3 / 2
            {
                led.extend([(shard.leader, current - bytes), (node, least + bytes)]);
                changes.push(request(shard, Change::TransferLeader(v1::TransferLeader { node })));
            }
        }
        changes
    }

    fn is_empty(&self, shard: &ShardPlacement) -> bool {
        !self.loaded.overlaps(&(shard.start.clone()..shard.end.clone()))
            && self.ranges.iter().any(|range| range.start <= shard.start && shard.end <= range.end)
    }

    fn within(&self, shard: &ShardPlacement) -> &[(Bytes, u64)] {
        let rest = &self.sizes[self.sizes.partition_point(|(key, _)| *key < shard.start)..];
        &rest[..rest.partition_point(|(key, _)| *key < shard.end)]
    }

    fn bytes_in(&self, shard: &ShardPlacement) -> u64 {
        self.within(shard).iter().map(|(_, bytes)| bytes).sum()
    }

    fn split_key(&self, shard: &ShardPlacement, limit: u64) -> Option<Bytes> {
        let mut bounds = self.ranges.iter().flat_map(|range| [&range.start, &range.end]);
        if let Some(bound) = bounds.find(|bound| shard.start < **bound && **bound < shard.end) {
            return Some(bound.clone());
        }
        let total = self.bytes_in(shard);
        let parts = Some((total + limit / 2) / limit).filter(|parts| *parts > 1)?;
        let kept_parts = if parts > SERIAL_PARTS { parts / 2 } else { parts - 1 };
        let (mut left, mut candidates) = (0_u64, Vec::new());
        for pair in self.within(shard).windows(2) {
            left += pair[0].1;
            if pair[0].0 < pair[1].0 {
                candidates.push((left.abs_diff(total / parts * kept_parts), &pair[1].0));
            }
        }
        candidates.into_iter().min().map(|(_, key)| key.clone())
    }

    /// Levels the space that the nodes will have left, or their work if space is ample. Every move narrows a gap, so the rounds end.
    fn moves(&self, placement: &ClusterPlacement, shards: &[&ShardPlacement]) -> Vec<(u64, v1::ChangeShardRequest)> {
        let (nodes, by_space) = (&placement.nodes[..], is_tight(placement, self.total_bytes));
        let stores = |shard: &ShardPlacement, index: usize| data_nodes(shard).contains(&nodes[index].node);
        let mut free: Vec<i128> =
            nodes.iter().map(|node| if by_space { i128::from(node.free_bytes) } else { 0 }).collect();
        for shard in shards.iter().copied() {
            for index in (0..nodes.len()).filter(|index| stores(shard, *index)) {
                free[index] -= i128::from(self.bytes_in(shard));
            }
        }
        let mut changes = Vec::new();
        let responds = |member: &v1::MemberStatus| nodes.iter().any(|node| node.node == member.node);
        for shard in shards.iter().copied().filter(|shard| self.is_empty(shard) && shard.members.iter().all(responds)) {
            let bytes = i128::from(self.bytes_in(shard));
            let sources = (0..nodes.len()).filter(|from| stores(shard, *from));
            let pairs = sources.flat_map(|from| (0..nodes.len()).map(move |to| (from, to)));
            let best = pairs
                .filter(|&(from, to)| free[to] - free[from] > bytes * 3 / 2)
                .filter_map(|(from, to)| Some((from, to, relocation(nodes, shard, &nodes[from], &nodes[to])?)))
                .max_by_key(|(from, to, _)| free[*to] - free[*from]);
            if let Some((from, to, change)) = best {
                free[from] += bytes;
                free[to] -= bytes;
                changes.push(request(shard, change));
            }
        }
        changes
    }
}

/// The change that takes a data replica to another node, unless that has one or the shard would lose a zone.
fn relocation(nodes: &[NodeSpace], shard: &ShardPlacement, from: &NodeSpace, to: &NodeSpace) -> Option<Change> {
    let member = |node: u64| shard.members.iter().find(|member| member.node == node);
    let voters_in = |zone: &str| {
        nodes.iter().filter(|node| node.zone == zone && member(node.node).is_some_and(|member| member.votes)).count()
    };
    let (job, bytes_per_second) = (JOB_TAG | shard.applied, 0);
    match member(to.node) {
        _ if to.free_bytes == 0 || to.leaving || from.leaving => None,
        Some(other) if other.witness => Some(Change::ExchangeReplica(v1::ExchangeReplica {
            job,
            data: from.node,
            witness: to.node,
            bytes_per_second,
        })),
        None if from.zone == to.zone || voters_in(&to.zone) < voters_in(&from.zone) => {
            Some(Change::MoveReplica(v1::MoveReplica { job, from: from.node, to: to.node, bytes_per_second }))
        }
        _ => None,
    }
}

pub(super) fn data_nodes(shard: &ShardPlacement) -> Vec<u64> {
    shard.members.iter().filter(|member| member.votes && !member.witness).map(|member| member.node).collect()
}

/// Whether the shards tile the key space, which they do not during an election.
fn is_complete(shards: &[ShardPlacement]) -> bool {
    shards.first().is_some_and(|first| first.start.is_empty())
        && shards.windows(2).all(|pair| pair[0].end == pair[1].start)
        && shards.last().is_some_and(|last| last.end == FIRST_OWN_KEY)
}

fn request(shard: &ShardPlacement, change: Change) -> (u64, v1::ChangeShardRequest) {
    (shard.leader, v1::ChangeShardRequest { shard: shard.shard, epoch: shard.epoch, change: Some(change) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::ranges;

    const MIB: u64 = 1 << 20;

    /// Nodes of 500 MiB, and one shard on the first three.
    fn cluster(nodes: u64, zones: u64) -> ClusterPlacement {
        let member = |node: u64| v1::MemberStatus { node, witness: node == 2, votes: true, ..Default::default() };
        let (end, members) = (Bytes::from_static(FIRST_OWN_KEY), (0..3).map(member).collect());
        let node =
            |node: u64| NodeSpace { node, zone: (node % zones).to_string(), free_bytes: 500 * MIB, leaving: false };
        ClusterPlacement {
            nodes: (0..nodes).map(node).collect(),
            shards: vec![ShardPlacement { end, members, ..Default::default() }],
            ..Default::default()
        }
    }

    fn apply(shards: &mut Vec<ShardPlacement>, request: v1::ChangeShardRequest) {
        let index = shards.iter().position(|shard| shard.shard == request.shard).unwrap();
        let (from, to) = match request.change.unwrap() {
            Change::Split(split) => {
                let right =
                    ShardPlacement { shard: shards.len() as u64, start: split.at.clone(), ..shards[index].clone() };
                shards[index].end = split.at;
                return shards.insert(index + 1, right);
            }
            Change::MoveReplica(order) => (order.from, order.to),
            Change::ExchangeReplica(order) => (order.data, order.witness),
            Change::TransferLeader(order) => {
                shards[index].leader = order.node;
                return;
            }
            other => panic!("{other:?}"),
        };
        for member in shards[index].members.iter_mut().filter(|member| [from, to].contains(&member.node)) {
            member.node = from + to - member.node;
        }
        if shards[index].leader == from {
            shards[index].leader = to;
        }
    }

    fn key(number: u64) -> Bytes {
        format!("{number:04}").into()
    }

    /// One MiB for each key.
    fn incoming(keys: Range<u64>, range: Range<Bytes>) -> Incoming {
        Incoming::new(keys.map(|number| (key(number), MIB)).collect(), vec![range])
    }

    fn spread(incoming: &Incoming, mut placement: ClusterPlacement) -> ClusterPlacement {
        while let Some(changes) = incoming.next_round(&placement) {
            assert!(!changes.is_empty());
            changes.into_iter().for_each(|(_, change)| apply(&mut placement.shards, change));
        }
        placement
    }

    #[test]
    fn a_draining_node_neither_gains_nor_loses_replicas() {
        let mut placement = cluster(6, 1);
        (placement.nodes[0].leaving, placement.nodes[5].leaving) = (true, true);
        let shards = spread(&incoming(0..1000, ranges::all()), placement).shards;
        let held = |node: u64| shards.iter().filter(|shard| data_nodes(shard).contains(&node)).count();
        assert_eq!((held(0), held(5)), (shards.len(), 0));
        assert!(held(4) > 0);
    }

    #[test]
    fn a_shard_with_an_unreachable_member_does_not_move() {
        let mut placement = cluster(6, 3);
        placement.nodes.remove(2);
        let shards = spread(&incoming(0..1000, ranges::all()), placement).shards;
        assert!(shards.iter().all(|shard| data_nodes(shard) == [0, 1]));
    }

    #[test]
    fn only_the_unloaded_shards_of_a_prefix_move() {
        let mut incoming = incoming(1000..2010, key(1000)..key(2000));
        incoming.set_loaded(std::iter::once(Bytes::new()..key(1200)).collect());
        let mut moved = spread(&incoming, cluster(6, 1)).shards;
        moved.retain(|shard| data_nodes(shard) != [0, 1]);
        assert!(!moved.is_empty() && moved.iter().all(|shard| key(1200) <= shard.start && shard.end <= key(2000)));
    }

    #[test]
    fn data_larger_than_a_node_fits_on_every_node_and_keeps_its_zones() {
        for (nodes, zones, mebibytes) in [(3, 1, 600), (6, 1, 1000), (6, 3, 1000)] {
            let (incoming, placement) = (incoming(0..mebibytes, ranges::all()), cluster(nodes, zones));
            assert!(is_tight(&placement, incoming.total_bytes) && !is_tight(&placement, 100 * MIB));
            let placement = spread(&incoming, placement);
            for node in 0..nodes {
                let held = placement.shards.iter().filter(|shard| data_nodes(shard).contains(&node));
                let bytes: u64 = held.map(|shard| incoming.bytes_in(shard)).sum();
                assert!(bytes < 460 * MIB, "node {node} of {nodes} in {zones} zones gets {bytes} bytes");
            }
            for shard in &placement.shards {
                let used: BTreeSet<u64> = shard.members.iter().map(|member| member.node % zones).collect();
                assert_eq!(used.len() as u64, zones);
            }
        }
    }

    #[test]
    fn with_ample_space_every_node_stores_and_leads_its_share() {
        let (incoming, mut placement) = (incoming(0..160, ranges::all()), cluster(3, 1));
        placement.nodes[0].free_bytes *= 10;
        assert!(needs_spreading(&placement, 160 * MIB) && !needs_spreading(&placement, 60 * MIB));
        let mut placement = spread(&incoming, placement);
        for (_, change) in incoming.leader_changes(&placement) {
            apply(&mut placement.shards, change);
        }
        for node in 0..3 {
            let stored = placement.shards.iter().filter(|shard| data_nodes(shard).contains(&node)).count();
            let led = placement.shards.iter().filter(|shard| shard.leader == node).count();
            assert!((7..=9).contains(&stored) && (3..=5).contains(&led), "node {node}: {stored}, {led}");
        }
        assert_eq!(incoming.revision_bytes(&placement), None);
    }

    #[test]
    fn splits_do_not_wait_for_the_elections_of_new_shards() {
        let (incoming, mut placement) = (incoming(0..120, ranges::all()), cluster(3, 1));
        for part in (1..12).rev() {
            let (_, change) = incoming.next_round(&placement).unwrap().remove(0);
            apply(&mut placement.shards, change);
            assert_eq!(placement.shards.pop().unwrap().start, key(part * 10));
        }
        assert!(incoming.next_round(&placement).unwrap().is_empty());
    }

    #[test]
    fn a_collection_is_not_split() {
        let elements = thermocline_structures::elements_start(b"list");
        let sizes = (1..200_u8).map(|number| (Bytes::from([&elements[..], &[number]].concat()), MIB)).collect();
        assert_eq!(Incoming::new(sizes, Vec::new()).split_key(&cluster(3, 1).shards[0], MIB), None);
    }
}
