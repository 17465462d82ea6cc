//! A fleet with what every trigger asks of it, prepared once a round.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    Change, ChangeKind, FleetState, HealthScore, Moment, NodeId, Policies, Policy, PoolName, Reason, ShardId,
    fleet::{MoveRecord, Node, Replica, Role, Shard},
};

/// How long what was begun over a threshold is remembered: within it, relief goes on below the threshold.
const EPISODE: Duration = Duration::from_mins(30);
/// The span that moves of a shard and bytes are counted over.
const DAY: Duration = Duration::from_hours(24);
/// What counts as a move of a shard: members that come or go are a matter of replication, a split is not one of place.
const MOVES: [ChangeKind; 3] = [ChangeKind::TransferLeader, ChangeKind::MoveReplica, ChangeKind::ChangeTier];
/// A smaller shard is not worth spreading, unless `shardSize` is tiny too.
const NEGLIGIBLE_BYTES: u64 = 1 << 20;
/// The longest time for which the controller does not repeat a failed or cancelled move.
const FAILURE_COUNTS: Duration = Duration::from_hours(1);
/// A transfer to a node this soon after its recovery is taken for a return.
const RETURN_TAKES: Duration = Duration::from_mins(2);

/// The input of a round.
pub(crate) struct View<'a> {
    pub fleet: &'a FleetState,
    pub policies: &'a Policies,
    pub now: Moment,
    /// The pools, in order.
    pub pools: &'a [PoolName],
    /// Of each pool, the places of its nodes that are there and stay.
    pub staying: Vec<Vec<usize>>,
    /// Of each node, its pool's place.
    pool_of: Vec<usize>,
    /// Of each node, its health.
    points: Vec<u8>,
    /// Moves of the last day by shard, without those that must happen.
    moves: BTreeMap<ShardId, u32>,
    /// Bytes of the last day, without those that must happen.
    pub bytes_of_day: u64,
    /// Of each node, when load last moved from or to it.
    last_load_move: Vec<Option<Moment>>,
    /// Nodes that something was done for within the last [`EPISODE`], and why.
    episodes: BTreeSet<(usize, Reason)>,
    /// Shards that a user has moved within `minResidency`.
    pinned: BTreeSet<ShardId>,
    /// Shards with a move that recently failed or was cancelled.
    pub failed: BTreeSet<ShardId>,
    /// Of each pool, the number of shards that [hold data](Self::holds_data) or have not reported their size.
    pub populated_shards: Vec<usize>,
}

impl<'a> View<'a> {
    pub fn new(fleet: &'a FleetState, policies: &'a Policies, now: Moment) -> Self {
        let pools = fleet.pools();
        let pool_of: Vec<usize> =
            fleet.nodes().iter().map(|node| pools.binary_search(&node.pool).unwrap_or_default()).collect();
        let mut staying = vec![Vec::new(); pools.len()];
        for (place, node) in fleet.nodes().iter().enumerate().filter(|(_, node)| node.stays()) {
            staying[pools.binary_search(&node.pool).unwrap_or_default()].push(place);
        }
        let points = |node: &Node| {
            let score = HealthScore::of(node);
            if fleet.trends().impaired.contains(&node.id) { score.points_if_impaired() } else { score.points }
        };
        let mut view = Self {
            fleet,
            policies,
            now,
            pools,
            staying,
            pool_of,
            points: fleet.nodes().iter().map(points).collect(),
            moves: BTreeMap::new(),
            bytes_of_day: 0,
            last_load_move: vec![None; fleet.nodes().len()],
            episodes: BTreeSet::new(),
            pinned: BTreeSet::new(),
            failed: BTreeSet::new(),
            populated_shards: vec![0; pools.len()],
        };
        for shard in fleet.shards() {
            let pool = view.pool_of_shard(shard);
            view.populated_shards[pool] += usize::from(shard.bytes.is_empty() || view.holds_data(shard));
        }
        view.remember();
        view
    }

    fn remember(&mut self) {
        let fleet = self.fleet;
        for record in fleet.history() {
            if self.was_for_health(record) {
                continue;
            }
            let place = |node: Option<NodeId>| node.and_then(|node| fleet.place_of(node));
            let (from, to) = (place(record.change.from()), place(record.change.to()));
            let age = self.now.since(record.ended);
            if age < EPISODE {
                self.episodes.extend(from.map(|from| (from, record.reason)));
            }
            if !record.completed && age < FAILURE_COUNTS {
                self.failed.insert(record.change.shard());
            }
            let is_manual_move = record.reason == Reason::Manual && record.change.to().is_some();
            if is_manual_move && age < self.policy_of_shard(record.change.shard()).min_residency {
                self.pinned.insert(record.change.shard());
            }
            if age < DAY && !record.reason.must_happen() {
                if MOVES.contains(&record.change.kind()) {
                    *self.moves.entry(record.change.shard()).or_default() += 1;
                }
                self.bytes_of_day = self.bytes_of_day.saturating_add(record.bytes);
            }
            if moves_load(record.reason) {
                for place in from.into_iter().chain(to) {
                    self.last_load_move[place] = self.last_load_move[place].max(Some(record.ended));
                }
            }
        }
        for open in fleet.open() {
            let from = open.change.from().and_then(|node| fleet.place_of(node));
            self.episodes.extend(from.map(|from| (from, open.reason)));
        }
    }

    /// Whether a transfer followed a node's health. It then starts no episode of overload, and uses up none of the shard's moves.
    fn was_for_health(&self, record: &MoveRecord) -> bool {
        let Change::TransferLeader { from, to, .. } = record.change else { return false };
        let recovery = |node| self.fleet.trends().recoveries.get(&node).copied();
        match record.reason {
            Reason::NodeOverload => self.is_evacuation(&record.change) || recovery(from) >= Some(record.ended),
            Reason::Rebalance => recovery(to) >= Some(record.ended - RETURN_TAKES),
            _ => false,
        }
    }

    /// The policy of a shard's pool.
    pub fn policy_of_shard(&self, shard: ShardId) -> &'a Policy {
        self.fleet.shard(shard).map_or(&self.policies.fallback, |shard| self.policies.of(&shard.pool))
    }

    /// The policy of a node's pool.
    pub fn policy_of_node(&self, place: usize) -> &'a Policy {
        self.policies.of(&self.fleet.nodes()[place].pool)
    }

    /// The place of a node's pool.
    pub fn pool_of_node(&self, place: usize) -> usize {
        self.pool_of[place]
    }

    /// The place of a shard's pool.
    pub fn pool_of_shard(&self, shard: &Shard) -> usize {
        self.pools.binary_search(&shard.pool).unwrap_or_default()
    }

    /// A node's health.
    pub fn points(&self, place: usize) -> u8 {
        self.points[place]
    }

    /// Whether a member has what the leader has and its node is there.
    pub fn is_sound(&self, replica: &Replica) -> bool {
        replica.is_sound() && self.fleet.node(replica.node).is_some_and(|node| !node.is_silent())
    }

    /// Whether a shard has a further data replica instead of its witness, which the nodes can demote.
    pub fn has_promoted_witness(&self, shard: &Shard) -> bool {
        let wanted = self.policies.of(&shard.pool).replication;
        let lacks_witness = wanted.witness && shard.members(Role::Witness).next().is_none();
        self.fleet.converts() && lacks_witness && shard.members(Role::Data).count() == wanted.voters() as usize
    }

    /// Whether a member cannot serve: its node is silent, or it is faulty. A faulty one may still have the whole log.
    pub fn is_out(&self, replica: &Replica) -> bool {
        self.fleet.trends().faulty.contains_key(&replica.id)
            || self.fleet.node(replica.node).is_some_and(Node::is_silent)
    }

    /// The data replica that a promoted witness would stand in for.
    pub fn missing_data_replica<'s>(&self, shard: &'s Shard) -> Option<&'s Replica> {
        shard.members(Role::Data).filter(|replica| self.is_out(replica)).min_by_key(|replica| replica.leader)
    }

    /// Whether a user has recently chosen where a shard is.
    pub fn is_pinned(&self, shard: ShardId) -> bool {
        self.pinned.contains(&shard)
    }

    /// Whether a shard's size is more than negligible.
    pub fn holds_data(&self, shard: &Shard) -> bool {
        shard.size() > NEGLIGIBLE_BYTES.min(self.policies.of(&shard.pool).shard_sizes.target / 4)
    }

    /// Whether a shard's leader keeps spilling reads.
    pub fn has_surge(&self, shard: ShardId) -> bool {
        self.fleet.trends().surges.contains(&shard)
    }

    /// Whether a change takes a leadership from an impaired node.
    pub fn is_evacuation(&self, change: &Change) -> bool {
        matches!(change, Change::TransferLeader { from, .. } if self.fleet.trends().impaired.contains(from))
    }

    /// Moves of a shard within a day, without those that must happen.
    pub fn moves_of(&self, shard: ShardId) -> u32 {
        self.moves.get(&shard).copied().unwrap_or_default()
    }

    /// When load last moved from or to a node.
    pub fn last_load_move(&self, place: usize) -> Option<Moment> {
        self.last_load_move[place]
    }

    /// Whether something was done for a node a while ago, or is being done.
    pub fn is_in_episode(&self, place: usize, reason: Reason) -> bool {
        self.episodes.contains(&(place, reason))
    }
}

/// Whether moves for a reason change what processors and devices of nodes do.
pub(crate) const fn moves_load(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NodeOverload | Reason::HotDataReplication | Reason::NetworkOptimization | Reason::Rebalance
    )
}
