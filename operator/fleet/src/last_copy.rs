//! Whether the shards can do without a node, and which nodes the unavailable ones need. Pure.
//!
//! The only proof of a current copy is a data replica that leads, and that a majority of the voters follow: Raft elects no replica that
//! lacks a committed entry. A witness that leads has the log's tail but no records. A follower's lag proves nothing, because the few
//! entries that it lacks may be purged.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_proto::v1;

use crate::rebalance::without_outdated;
use crate::reconcile::serves;

/// Unavailable shards that a status names, at most.
const NAMED: usize = 8;

/// Why a node or its volumes must stay.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unproven {
    #[error("{0} is not serving either")]
    NotServing(String),
    #[error("shard {0} has no confirmed current copy on another node")]
    Shard(u64),
    #[error("some keys have no replica on another serving node")]
    Keys,
}

/// Checks that the nodes in `required` serve, and that every key has a current copy on another node than `name`.
pub(crate) fn check_removal(
    name: &str,
    required: &[&str],
    statuses: &BTreeMap<String, v1::NodeStatus>,
) -> Result<(), Unproven> {
    if let Some(down) = required.iter().find(|node| !serves(statuses.get(**node))) {
        return Err(Unproven::NotServing((*down).to_owned()));
    }
    let others: Vec<_> = statuses.iter().filter(|(node, _)| *node != name).map(|(_, status)| status).collect();
    let replicas = Replicas::on(others.iter().copied());
    let shards = newest(others.into_iter());
    if let Some(shard) = shards.iter().find(|shard| !replicas.have_confirmed_leader(shard)) {
        return Err(Unproven::Shard(shard.shard));
    }
    if cover_all_keys(shards) { Ok(()) } else { Err(Unproven::Keys) }
}

/// Names the shards that are unavailable because nodes are down or replicas have failed, and the nodes that they need.
///
/// `last` has the name and last status of each node, also of those that are down. `down` names the nodes that do not serve: one that
/// this controller never heard is among them, but has no known id.
pub(crate) fn outage(
    statuses: &BTreeMap<String, v1::NodeStatus>,
    last: &[(&str, &v1::NodeStatus)],
    down: &[&str],
) -> Option<String> {
    let replicas = Replicas::on(statuses.values());
    let all = || statuses.values().chain(last.iter().map(|(_, status)| *status));
    let names = |members: Vec<&v1::MemberStatus>| {
        let mut names = BTreeSet::new();
        for member in members {
            let unheard = || down.iter().filter(|name| last.iter().all(|(heard, _)| heard != *name));
            match last.iter().find(|(_, status)| status.node_id == member.node) {
                Some((name, _)) => names.extend([(*name).to_owned()]),
                None if unheard().next().is_some() => names.extend(unheard().map(|name| (*name).to_owned())),
                None => names.extend([format!("node {}", member.node)]),
            }
        }
        Vec::from_iter(names).join(" or ")
    };
    let shards = newest(all());
    let mut needs = shards.iter().filter_map(|shard| Some((shard.shard, replicas.need(shard)?)));
    let in_words = |(shard, need)| match need {
        Need::Copy(of) => format!("shard {shard} needs {}, which may hold its only current copy", names(of)),
        Need::Quorum(of) => format!("shard {shard} needs {} for a quorum", names(of)),
    };
    let mut parts: Vec<String> = needs.by_ref().take(NAMED).map(in_words).collect();
    let more = needs.count();
    parts.extend((more > 0).then(|| format!("{more} more shards are unavailable")));
    // Outdated ranges count too: the nodes report a split at different moments.
    if !down.is_empty() && !cover_all_keys(initialized(all()).collect()) {
        parts.push(format!("some keys have no replica on a serving node, and need {}", down.join(" or ")));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// The voters of which an unavailable shard needs one.
enum Need<'a> {
    Copy(Vec<&'a v1::MemberStatus>),
    Quorum(Vec<&'a v1::MemberStatus>),
}

/// The replicas on serving nodes.
struct Replicas<'a> {
    nodes: BTreeSet<u64>,
    /// By shard and replica id.
    statuses: BTreeMap<(u64, u64), &'a v1::ShardStatus>,
}

impl<'a> Replicas<'a> {
    fn on(nodes: impl Iterator<Item = &'a v1::NodeStatus>) -> Self {
        let nodes: Vec<_> = nodes.filter(|node| serves(Some(node))).collect();
        let statuses = nodes.iter().flat_map(|node| &node.shards).map(|told| ((told.shard, told.replica), told));
        Self { statuses: statuses.collect(), nodes: nodes.iter().map(|node| node.node_id).collect() }
    }

    /// The replicas of a shard that have not failed.
    fn running(&self, shard: u64) -> impl Iterator<Item = &'a v1::ShardStatus> {
        let all = self.statuses.range((shard, 0)..=(shard, u64::MAX)).map(|(_, told)| *told);
        all.filter(|told| told.failure.is_empty())
    }

    fn have_confirmed_leader(&self, shard: &v1::ShardStatus) -> bool {
        let leads = |told: &&v1::ShardStatus| told.leads && told.leader != 0 && told.epoch == shard.epoch;
        let has_data = |told: &&v1::ShardStatus| !told.witness && !told.needs_snapshot.contains(&told.replica);
        // A data replica that is not among these may be the only one with the records that a damaged leader has lost.
        let is_here = |voter: &v1::MemberStatus| voter.witness || self.nodes.contains(&voter.node);
        let is_the_best = |told: &&v1::ShardStatus| told.damage.is_empty() || voters(told).all(is_here);
        self.running(shard.shard).filter(leads).filter(has_data).filter(is_the_best).any(|leader| {
            let follows = |told: &&v1::ShardStatus| {
                (told.term, told.leader) == (leader.term, leader.leader)
                    && voters(leader).any(|voter| voter.replica == told.replica)
            };
            self.running(shard.shard).filter(follows).count() * 2 > voters(leader).count()
        })
    }

    /// Whether a data replica leads, by its own report or by those of all voters in the latest term.
    fn know_a_data_leader(&self, shard: &v1::ShardStatus) -> bool {
        let voting =
            || self.running(shard.shard).filter(|told| voters(told).any(|voter| voter.replica == told.replica));
        let term = voting().map(|told| told.term).max();
        let latest = || voting().filter(move |told| Some(told.term) == term);
        let names_one = |told: &v1::ShardStatus| {
            !(told.leads && told.witness) && voters(told).any(|voter| voter.node == told.leader && !voter.witness)
        };
        latest().any(|told| told.leads && names_one(told)) || latest().all(names_one)
    }

    /// What a shard needs to serve again. `None` if it serves, or has the replicas to elect a leader.
    fn need<'s>(&self, shard: &'s v1::ShardStatus) -> Option<Need<'s>> {
        let is_up = |voter: &&v1::MemberStatus| {
            let status = self.statuses.get(&(shard.shard, voter.replica));
            self.nodes.contains(&voter.node) && status.is_none_or(|told| told.failure.is_empty())
        };
        let (up, down): (Vec<&v1::MemberStatus>, Vec<&v1::MemberStatus>) = voters(shard).partition(is_up);
        let copies: Vec<_> = down.iter().copied().filter(|voter| !voter.witness).collect();
        let has_quorum = up.len() > down.len();
        let has_data = up.iter().any(|voter| !voter.witness);
        if !copies.is_empty() && (!has_data || (has_quorum && !self.know_a_data_leader(shard))) {
            return Some(Need::Copy(copies));
        }
        (!has_quorum && !down.is_empty()).then_some(Need::Quorum(down))
    }
}

fn voters(shard: &v1::ShardStatus) -> impl Iterator<Item = &v1::MemberStatus> {
    shard.members.iter().filter(|member| member.votes)
}

/// The replicas that know their shard's range.
fn initialized<'a>(nodes: impl Iterator<Item = &'a v1::NodeStatus>) -> impl Iterator<Item = &'a v1::ShardStatus> {
    nodes.flat_map(|node| &node.shards).filter(|told| told.epoch != 0)
}

/// The newest report of each shard that no split or merge has outdated, in key order.
fn newest<'a>(nodes: impl Iterator<Item = &'a v1::NodeStatus>) -> Vec<&'a v1::ShardStatus> {
    let rank = |told: &v1::ShardStatus| (told.epoch, told.members_changed_at, told.term);
    let mut shards: BTreeMap<u64, &v1::ShardStatus> = BTreeMap::new();
    for told in initialized(nodes) {
        let best = shards.entry(told.shard).or_insert(told);
        if rank(best) < rank(told) {
            *best = told;
        }
    }
    without_outdated(shards.into_values().map(|told| (told, ())).collect()).into_iter().map(|(told, ())| told).collect()
}

/// Whether the ranges of these shards leave no gap.
pub(crate) fn cover_all_keys(mut shards: Vec<&v1::ShardStatus>) -> bool {
    shards.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    let mut reached: &[u8] = &[];
    for shard in shards {
        if shard.start[..] > *reached {
            return false;
        }
        if shard.end.is_empty() {
            return true;
        }
        reached = reached.max(&shard.end[..]);
    }
    false
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
#[path = "last_copy_test.rs"]
mod tests;
