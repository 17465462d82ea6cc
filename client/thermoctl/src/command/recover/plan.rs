//! Decides from the survivors' reports how every key gets a shard with a quorum again. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use thermocline_authority_client::signing::sha256;
use thermocline_proto::{FIRST_OWN_KEY, v1};

/// How far the lost nodes' ids, epochs and versions may be ahead of all that the survivors know.
const ID_MARGIN: u64 = 1_000_000;
const VERSION_MARGIN: u64 = 1 << 44;
const DIGEST_BYTES: usize = 6;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the nodes belong to different clusters")]
    Clusters,
    #[error("{0} is running, but did not report; it must be reachable from here, and run a version that can recover")]
    Unreported(String),
    #[error(
        "the replica of shard {shard} on {node} is not ready: {reason}; if that lasts, stop the node to give it up"
    )]
    NotReady { shard: u64, node: String, reason: String },
}

/// A replica on a survivor.
#[derive(Debug, Clone)]
pub(super) struct Replica {
    pub node: u64,
    pub state: v1::SurvivingReplica,
}

/// A shard that continues from one replica.
#[derive(Debug)]
pub(super) struct Forced {
    pub winner: Replica,
    /// Where the next shard starts. Empty if there is none.
    pub limit: Bytes,
    pub others: Vec<Replica>,
}

/// Keys without a shard that has data.
#[derive(Debug)]
pub(super) struct Gap {
    pub start: Bytes,
    pub end: Bytes,
    /// Where the new shard goes.
    pub node: u64,
    pub leftovers: Vec<Replica>,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// The names of the nodes that are not fenced yet, and of those that are.
    pub lost: BTreeSet<String>,
    pub fenced: BTreeSet<String>,
    pub fence: v1::RecoveryFence,
    /// In key order. A merge must be decided by its left shard before the right one thaws.
    pub forced: Vec<Forced>,
    pub gaps: Vec<Gap>,
}

/// The replica that stands for a shard.
struct Claim<'a> {
    replica: &'a Replica,
    has_quorum: bool,
}

/// An empty `end` is above all keys.
pub(super) fn is_below(key: &[u8], end: &[u8]) -> bool {
    end.is_empty() || key < end
}

impl Gap {
    /// False for the meta shard.
    pub const fn has_records(&self) -> bool {
        !self.end.is_empty()
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && (self.end.is_empty() || !is_below(&self.end, &other.end))
    }
}

impl Forced {
    pub fn end(&self) -> &Bytes {
        let end = &self.winner.state.end;
        if !self.limit.is_empty() && is_below(&self.limit, end) { &self.limit } else { end }
    }
}

impl Plan {
    pub fn new(reports: &[v1::Survivor]) -> Result<Self, Refusal> {
        if reports.windows(2).any(|pair| pair[0].cluster_id != pair[1].cluster_id) {
            return Err(Refusal::Clusters);
        }
        let fences = || reports.iter().filter_map(|report| report.fence.as_ref());
        let banned: BTreeSet<u64> = fences().flat_map(|fence| fence.nodes.iter().copied()).collect();
        let survivors: BTreeMap<u64, &v1::Survivor> = reports
            .iter()
            .filter(|report| !banned.contains(&report.node))
            .map(|report| (report.node, report))
            .collect();
        let peers = survivors.values().flat_map(|report| &report.peers);
        let absent: Vec<_> = peers.filter(|peer| !survivors.contains_key(&peer.node)).collect();
        if let Some(peer) = absent.iter().find(|peer| peer.reachable && !banned.contains(&peer.node)) {
            return Err(Refusal::Unreported(peer.name.clone()));
        }
        let mut shards: BTreeMap<u64, Vec<Replica>> = BTreeMap::new();
        for report in survivors.values() {
            for state in &report.replicas {
                shards.entry(state.shard).or_default().push(Replica { node: report.node, state: state.clone() });
            }
        }
        let claims = claims(&shards, &survivors)?;
        let states = || shards.values().flatten().map(|replica| &replica.state);
        let ids = states().flat_map(|state| [state.shard, state.replica, state.epoch]);
        let id = ids.chain(fences().map(|fence| fence.id_floor)).max().unwrap_or_default();
        let version = states().map(|state| state.version).chain(fences().map(|fence| fence.version_floor)).max();
        let nodes: BTreeSet<u64> = absent.iter().map(|peer| peer.node).chain(banned.iter().copied()).collect();
        let names = |is_banned: bool| -> BTreeSet<String> {
            absent
                .iter()
                .filter(|peer| banned.contains(&peer.node) == is_banned)
                .map(|peer| peer.name.clone())
                .collect()
        };
        let forced = forced(&claims, &shards);
        let emptiest = survivors.values().min_by_key(|report| report.replicas.len()).map_or(0, |report| report.node);
        let gaps = gaps(&claims, &shards, emptiest);
        let mut last_copies: BTreeSet<u64> = fences().flat_map(|fence| fence.last_copies.iter().copied()).collect();
        if gaps.iter().any(Gap::has_records) {
            last_copies.extend(&nodes);
        }
        Ok(Self {
            lost: names(false),
            fenced: names(true),
            fence: v1::RecoveryFence {
                nodes: nodes.into_iter().collect(),
                last_copies: last_copies.into_iter().collect(),
                id_floor: id.saturating_add(ID_MARGIN),
                version_floor: version.unwrap_or_default().saturating_add(VERSION_MARGIN),
            },
            forced,
            gaps,
        })
    }

    /// Identifies what the plan gives up: the banned nodes, the replica that each shard continues from, and the recreated ranges.
    /// Log positions are left out, because a leader without a quorum still appends entries.
    pub fn digest(&self) -> String {
        let range = |start: &[u8], end: &[u8]| format!("'{}' '{}'", start.escape_ascii(), end.escape_ascii());
        let banned = self.fence.nodes.iter().map(|node| format!("ban {node}\n"));
        let kept = self.forced.iter().map(|forced| {
            let Replica { node, state } = &forced.winner;
            format!("keep {} on {node} for {}\n", state.replica, range(&state.start, forced.end()))
        });
        let recreated = self.gaps.iter().map(|gap| format!("recreate {}\n", range(&gap.start, &gap.end)));
        let text: String = banned.chain(kept).chain(recreated).collect();
        sha256(text.as_bytes())[..DIGEST_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    pub const fn is_empty(&self) -> bool {
        self.forced.is_empty() && self.gaps.is_empty()
    }
}

/// The shards that have data and were not merged away, in key order.
fn claims<'a>(
    shards: &'a BTreeMap<u64, Vec<Replica>>,
    survivors: &BTreeMap<u64, &v1::Survivor>,
) -> Result<Vec<Claim<'a>>, Refusal> {
    let mut claims: Vec<Claim<'a>> = Vec::new();
    for replicas in shards.values() {
        let running = || replicas.iter().filter(|replica| replica.state.epoch != 0 && replica.state.failure.is_empty());
        let log = |replica: &&Replica| (replica.state.last_term, replica.state.last_index, replica.state.applied);
        let has_quorum = running().max_by_key(log).is_some_and(|newest| {
            let is_majority = |config: &v1::VoterNodes| {
                config.nodes.iter().filter(|node| survivors.contains_key(*node)).count() * 2 > config.nodes.len()
            };
            newest.state.configs.iter().all(is_majority)
                && running().any(|replica| replica.state.has_data && newest.state.data_nodes.contains(&replica.node))
        });
        for Replica { node, state } in replicas {
            // A replica that has just started does not know its members yet.
            let is_replaying = state.replaying || (state.has_data && state.epoch != 0 && state.configs.is_empty());
            if is_replaying || (!has_quorum && state.has_data && !state.failure.is_empty()) {
                let reason = if state.failure.is_empty() { "it is applying its log" } else { state.failure.as_str() };
                let node = survivors.get(node).map(|report| report.name.clone()).unwrap_or_default();
                return Err(Refusal::NotReady { shard: state.shard, node, reason: reason.to_owned() });
            }
        }
        let data = running().filter(|replica| replica.state.has_data);
        let best = if has_quorum { data.max_by_key(|replica| replica.state.epoch) } else { data.max_by_key(log) };
        claims.extend(best.map(|replica| Claim { replica, has_quorum }));
    }
    let all: Vec<&Replica> = claims.iter().map(|claim| claim.replica).collect();
    claims.retain(|claim| {
        let own = &claim.replica.state;
        let mut newer = all.iter().map(|other| &other.state).filter(|other| other.epoch > own.epoch);
        !newer.any(|other| other.start <= own.start && is_below(&own.start, &other.end))
    });
    claims.sort_by_key(|claim| claim.replica.state.start.clone());
    Ok(claims)
}

fn forced(claims: &[Claim<'_>], shards: &BTreeMap<u64, Vec<Replica>>) -> Vec<Forced> {
    let affected = claims.iter().enumerate().filter(|(_, claim)| !claim.has_quorum);
    let force = affected.map(|(index, claim)| {
        let own = &claim.replica.state;
        // The unapplied entries may still absorb a frozen neighbour.
        let mut later = claims[index + 1..].iter().map(|next| &next.replica.state);
        let next = later.find(|next| !next.frozen || is_below(&next.start, &own.end));
        let others = shards.get(&own.shard).into_iter().flatten().filter(|other| other.state.replica != own.replica);
        Forced {
            winner: claim.replica.clone(),
            limit: next.map(|next| next.start.clone()).unwrap_or_default(),
            others: others.cloned().collect(),
        }
    });
    force.collect()
}

fn gaps(claims: &[Claim<'_>], shards: &BTreeMap<u64, Vec<Replica>>, emptiest: u64) -> Vec<Gap> {
    let meta = Bytes::from_static(FIRST_OWN_KEY);
    let claimed: BTreeSet<u64> = claims.iter().map(|claim| claim.replica.state.shard).collect();
    let (mut ranges, mut reached) = (Vec::new(), Bytes::new());
    for state in claims.iter().map(|claim| &claim.replica.state).filter(|state| state.shard != 0) {
        ranges.push((std::mem::replace(&mut reached, state.end.clone()), state.start.clone()));
    }
    ranges.push((reached, meta.clone()));
    ranges.retain(|(start, end)| start < end);
    if !claimed.contains(&0) {
        ranges.push((meta, Bytes::new()));
    }
    let gap = |(start, end): (Bytes, Bytes)| {
        let overlaps =
            |replica: &&Replica| is_below(&replica.state.start, &end) && is_below(&start, &replica.state.end);
        let unclaimed = shards.values().flatten().filter(|replica| !claimed.contains(&replica.state.shard));
        let leftovers = unclaimed.filter(overlaps).cloned().collect();
        // A replica that has missed splits still has older records of these keys.
        let node = claims.iter().map(|claim| claim.replica).find(overlaps).map_or(emptiest, |replica| replica.node);
        Gap { start, end, node, leftovers }
    };
    ranges.into_iter().map(gap).collect()
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
