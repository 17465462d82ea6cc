//! Splits: a shard that is too large, or too busy for too long, becomes two at a key that is worth it.

use crate::{
    Change, Effect, Figure, Priority, Reason, Refusal,
    admission::{self, Candidate},
    fleet::{Role, Shard, SplitKey},
    ledger::Ledger,
    plan::Findings,
    policy::defaults,
    view::View,
};

/// A growing cluster splits early until it has so many shards for each node.
const SHARDS_PER_NODE: usize = 2;
/// It also splits a shard that takes more than this part of a node, so that relief has something to move.
const PARTS_OF_A_NODE: u64 = 8;
/// To keep a group of keys whole, a shard that must shrink may lose as little as this share.
const LEAST_SHARE_BESIDE_GROUP: f64 = 0.05;
/// Any other split divides a group only if less than this share of the requests needs both sides. Those then cost several times as much.
const MAX_DIVIDED_LOAD: f64 = 0.1;

/// Why a shard is to be split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Excess {
    Size,
    Load,
}

pub(super) fn find(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut findings = Findings::default();
    for shard in view.fleet.shards() {
        let Some(excess) = is_wanted(view, shard) else {
            continue;
        };
        match split(view, ledger, shard, excess) {
            Ok(proposal) => findings.proposals.push(proposal),
            Err(refusal) => findings.refusals.add(refusal),
        }
    }
    findings
}

/// Whether a shard is too large, or has been too busy for long enough.
pub(super) fn is_wanted(view: &View<'_>, shard: &Shard) -> Option<Excess> {
    let sizes = &view.policies.of(&shard.pool).shard_sizes;
    if sizes.is_large(shard.size()) || is_too_coarse(view, shard, shard.size(), 0) {
        return Some(Excess::Size);
    }
    let long_enough = shard.load.busy_since.is_some_and(|since| view.now.since(since) >= sizes.split_after);
    (sizes.is_busy(shard) && long_enough).then_some(Excess::Load)
}

/// Whether a shard of `bytes` is too large for a growing cluster to spread its data, after so many `merges` in its pool.
pub(super) fn is_too_coarse(view: &View<'_>, shard: &Shard, bytes: u64, merges: usize) -> bool {
    let replicas = || shard.members(Role::Data);
    let grows = replicas().any(|replica| view.fleet.trends().growth.contains_key(&replica.node));
    if !grows || bytes <= defaults::SMALL_SHARD {
        return false;
    }
    let (pool, policy) = (view.pool_of_shard(shard), view.policies.of(&shard.pool));
    let nodes = view.staying[pool].len();
    nodes > replicas().count()
        && (fills_a_node(view, shard, bytes) || view.populated_shards[pool] < SHARDS_PER_NODE * nodes + merges)
        && admission::pool_is_open(view, policy, &shard.pool, Priority::High, Reason::Rebalance).is_ok()
}

fn fills_a_node(view: &View<'_>, shard: &Shard, bytes: u64) -> bool {
    let mut holders = shard.members(Role::Data).filter_map(|replica| view.fleet.node(replica.node));
    holders.any(|node| bytes > node.capacity() / PARTS_OF_A_NODE)
}

impl Excess {
    /// The share of it to the left of a key.
    const fn left_of(self, key: &SplitKey) -> f64 {
        match self {
            Self::Size => key.bytes_left,
            Self::Load => key.load_left,
        }
    }
}

/// The most balanced key, preferably among those that keep together the keys that scripts use together.
fn choose_key<'a>(view: &View<'_>, shard: &'a Shard, excess: Excess) -> Option<&'a SplitKey> {
    let off_middle = |key: &SplitKey| (excess.left_of(key) - 0.5).abs();
    let divided_load = |key: &SplitKey| view.fleet.trends().divided_loads.get(&(shard.id, key.key.clone())).copied();
    let best = |least_share: f64, allows: &dyn Fn(Option<f64>) -> bool| {
        let inside = |key: &&SplitKey| key.key > shard.start && shard.end.as_ref().is_none_or(|end| key.key < *end);
        let keys = shard.split_keys.iter().filter(inside).filter(|key| allows(divided_load(key)));
        keys.min_by(|a, b| off_middle(a).total_cmp(&off_middle(b))).filter(|key| off_middle(key) <= 0.5 - least_share)
    };
    let must_shrink = excess == Excess::Size
        && (view.policies.of(&shard.pool).shard_sizes.is_large(shard.size())
            || fills_a_node(view, shard, shard.size()));
    best(defaults::SPLIT_SHARE, &|load| load.is_none()).or_else(|| {
        if must_shrink {
            let dividing = best(defaults::SPLIT_SHARE, &|_| true)?;
            best(LEAST_SHARE_BESIDE_GROUP, &|load| load.is_none()).or(Some(dividing))
        } else {
            best(defaults::SPLIT_SHARE, &|load| load.is_some_and(|load| load < MAX_DIVIDED_LOAD))
        }
    })
}

fn split(view: &View<'_>, ledger: &mut Ledger, shard: &Shard, excess: Excess) -> Result<crate::Proposal, Refusal> {
    let key = choose_key(view, shard, excess).ok_or(Refusal::NoSplitKey { shard: shard.id })?;
    let (figure, before) = match excess {
        Excess::Size => (Figure::ShardBytes, shard.size() as f64),
        Excess::Load => (Figure::ShardOperations, shard.operations()),
    };
    // What is left of the shard keeps its name.
    let effect = Effect { figure, node: None, before, after: before * excess.left_of(key) };
    let change = Change::SplitShard { shard: shard.id, at: key.key.clone() };
    admission::admit(view, ledger, Candidate::new(change, Priority::Normal, Reason::Rebalance).with(effect))
}
