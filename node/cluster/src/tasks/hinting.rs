//! Leaders send their followers placement hints: the hot keys of their faster tiers. Followers serve no reads, so without hints a
//! new leader would start with its hot records in a slow tier.
//!
//! Deltas name the keys that became hot, and cost the leader no I/O. A shard is walked, once, when a follower may lack earlier hints.
//! A follower responds with the keys that it lacks, and is then sent their values.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use thermocline_engine::{Engine, HintCursor, HintValues, KeyRange, chain};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::{NodeId, ReplicaId, Role};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::membership::Feature;
use crate::replication::PROMOTION_BUDGET;

/// Between two rounds. A round sends all deltas, and at most one page of one walk.
const PAUSE: Duration = Duration::from_millis(500);
/// While a walk advances, the pause is this many times as long as the round, so busy nodes and devices slow it down.
const WALK_PAUSE_PER_ROUND: u32 = 3;
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
/// While a shard is read, an empty message asks for its followers' state once in so many rounds.
const PROBE_ROUNDS: u64 = 8;
/// Hints that are not answered so soon are lost.
const TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pages of values that a node has in flight.
const VALUE_PAGES: usize = 4;
/// A walk waits while followers return more bytes of hints than this in a round.
const BACKLOG_BYTES: usize = 16 << 10;
/// A shard with fewer reads a second has no hot keys to speak of.
const LEAST_READ_RATE: f64 = 1.0 / 30.0;
/// Deltas refresh counts after each halving on the leader. A follower that halves this often in between loses them.
const HALVINGS_AHEAD: u64 = 2;

/// A shard that this node leads, as of one round.
struct Led {
    replica: ReplicaId,
    range: KeyRange,
    followers: BTreeMap<ReplicaId, NodeId>,
    is_read: bool,
}

impl Led {
    fn of(cluster: &Cluster, resident: &Resident<Engine>) -> Option<Self> {
        let descriptor = resident.descriptor().filter(|_| resident.replica().leads())?;
        let group = resident.replica().group();
        let followers =
            group.members.iter().filter(|(replica, member)| **replica != group.replica && member.role == Role::Data);
        let followers: BTreeMap<_, _> = followers.map(|(replica, member)| (*replica, member.node)).collect();
        let is_read = cluster.figures.rates(resident.shard()).0 >= LEAST_READ_RATE;
        (!followers.is_empty()).then_some(Self { replica: group.replica, range: descriptor.range, followers, is_read })
    }
}

/// A follower that answered its last message.
struct Follower {
    incarnation: u64,
    /// It has nothing to promote.
    is_all_fast: bool,
    /// For each tier, the leader's and the follower's halvings when the counts were last refreshed.
    halvings: Vec<(u64, u64)>,
}

impl Follower {
    /// Whether it still has the counts that it was sent.
    fn keeps_counts(&mut self, now: &Self) -> bool {
        for (then, now) in self.halvings.iter_mut().zip(&now.halvings).filter(|(then, now)| then.0 != now.0) {
            *then = *now;
        }
        self.incarnation == now.incarnation
            && self.halvings.iter().zip(&now.halvings).all(|(then, now)| now.1.saturating_sub(then.1) < HALVINGS_AHEAD)
    }
}

/// What the followers of one shard have been sent.
#[derive(Default)]
struct Progress {
    range: Option<KeyRange>,
    followers: BTreeMap<ReplicaId, Follower>,
    /// A walk under way ends first, so that repeated losses do not starve the end of the range.
    needs_walk: bool,
    walk: Option<HintCursor>,
    /// The round of the last page. The shard that has waited longest goes first.
    paged_in: u64,
    skipped_bytes: usize,
}

impl Progress {
    fn wants_page(&self) -> bool {
        (self.needs_walk || self.walk.is_some())
            && self.followers.values().any(|follower| !follower.is_all_fast)
            && self.skipped_bytes <= BACKLOG_BYTES
    }

    fn answered(&mut self, replica: ReplicaId, now: Follower) {
        self.followers.entry(replica).and_modify(|known| known.is_all_fast = now.is_all_fast);
        if !self.followers.get_mut(&replica).is_some_and(|known| known.keeps_counts(&now)) {
            self.followers.insert(replica, now);
            self.needs_walk = true;
        }
    }
}

/// The pause after a round that `took` so long.
fn pause_after(round: u64, took: Duration, shards: &BTreeMap<ReplicaId, Progress>) -> Duration {
    let advances = shards.values().any(|progress| progress.paged_in == round && progress.walk.is_some())
        && shards.values().all(|progress| progress.skipped_bytes <= BACKLOG_BYTES);
    if advances { (took * WALK_PAUSE_PER_ROUND).clamp(SHORTEST_PAUSE, PAUSE) } else { PAUSE }
}

/// Sends hints until the token is cancelled.
pub async fn send_hints(cluster: Arc<Cluster>, stop: CancellationToken) {
    let forever = async {
        let (mut shards, mut pause) = (BTreeMap::new(), PAUSE);
        for round in 0..u64::MAX {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            if cluster.book.require(Feature::PlacementHints).is_ok() {
                shards = send_round(&cluster, shards, round).await;
            }
            pause = pause_after(round, began.elapsed(), &shards);
        }
    };
    stop.run_until_cancelled(forever).await;
}

async fn send_round(
    cluster: &Cluster,
    mut before: BTreeMap<ReplicaId, Progress>,
    round: u64,
) -> BTreeMap<ReplicaId, Progress> {
    let led: Vec<Led> = cluster.host.all().into_iter().filter_map(|resident| Led::of(cluster, &resident)).collect();
    if led.is_empty() {
        return BTreeMap::new();
    }
    let ranges: Vec<KeyRange> = led.iter().map(|shard| shard.range.clone()).collect();
    let host = Arc::clone(&cluster.host);
    let Ok(deltas) = tokio::task::spawn_blocking(move || host.store().take_hint_deltas(&ranges)).await else {
        return BTreeMap::new();
    };
    let mut shards = Vec::new();
    for (shard, messages) in led.into_iter().zip(deltas.messages) {
        let mut progress = before.remove(&shard.replica).unwrap_or_default();
        progress.followers.retain(|replica, _| shard.followers.contains_key(replica));
        progress.needs_walk |= !deltas.is_complete || progress.range.as_ref() != Some(&shard.range);
        progress.range = Some(shard.range.clone());
        shards.push((shard, progress, messages));
    }
    let walked = shards
        .iter_mut()
        .filter(|(shard, progress, _)| shard.is_read && progress.wants_page())
        .min_by_key(|(_, progress, _)| progress.paged_in);
    if let Some((shard, progress, messages)) = walked {
        progress.paged_in = round;
        messages.extend(next_page(cluster, shard, progress).await);
    }
    let pages = Semaphore::new(VALUE_PAGES);
    let mut sent = Vec::new();
    for (shard, progress, messages) in shards {
        sent.push(send_shard(cluster, shard, progress, messages, round, &pages));
    }
    join_all(sent).await.into_iter().collect()
}

/// Starts or continues a walk. Returns the page's hints, if it has any.
async fn next_page(cluster: &Cluster, shard: &Led, progress: &mut Progress) -> Option<Bytes> {
    if progress.walk.is_none() {
        progress.needs_walk = false;
    }
    let mut cursor = progress.walk.take().unwrap_or_default();
    let (host, range) = (Arc::clone(&cluster.host), shard.range.clone());
    let walk = move || (host.store().hint_page(&range, &mut cursor), cursor);
    let (hints, cursor) = tokio::task::spawn_blocking(walk).await.ok()?;
    progress.walk = (cursor != HintCursor::default()).then_some(cursor);
    if let Err(error) = &hints {
        tracing::debug!(replica = shard.replica.0, error = %chain(error), "placement hints were not collected");
    }
    hints.ok().filter(|hints| !hints.is_empty()).map(Bytes::from)
}

async fn send_shard(
    cluster: &Cluster,
    shard: Led,
    mut progress: Progress,
    messages: Vec<Bytes>,
    round: u64,
    pages: &Semaphore,
) -> (ReplicaId, Progress) {
    let engine = cluster.host.store();
    progress.skipped_bytes = 0;
    for (replica, node) in &shard.followers {
        // An unknown follower is only probed: its answer starts a walk.
        let mut due = if progress.followers.contains_key(replica) { messages.clone() } else { Vec::new() };
        if due.is_empty() && shard.is_read && round.is_multiple_of(PROBE_ROUNDS) {
            due.push(Bytes::new());
        }
        for hints in due {
            let request =
                wire::FollowPlacementRequest { to: replica.0, hints, offers_values: true, ..Default::default() };
            let Some(answer) = send(cluster, *node, request).await else {
                progress.followers.remove(replica);
                break;
            };
            let mut skipped = send_values(cluster, &shard, (*replica, *node), &answer, pages).await;
            skipped.push(answer.skipped);
            let halvings = engine.count_halvings().into_iter().zip(answer.halvings).collect();
            progress.answered(
                *replica,
                Follower { incarnation: answer.incarnation, is_all_fast: answer.is_all_fast, halvings },
            );
            for hints in skipped.iter().filter(|hints| !hints.is_empty()) {
                progress.skipped_bytes += hints.len();
                // Retries end with the reads. A walk makes up for them when the reads resume.
                progress.needs_walk |= !shard.is_read || engine.requeue_hints(hints).is_err();
            }
        }
    }
    (shard.replica, progress)
}

/// Sends the values that a follower has `asked` for, page by page. Returns the hints that are left for a later round.
async fn send_values(
    cluster: &Cluster,
    shard: &Led,
    (to, node): (ReplicaId, NodeId),
    asked: &wire::FollowPlacementResponse,
    pages: &Semaphore,
) -> Vec<Bytes> {
    let (mut wanted, mut left, deadline) = (asked.wanted.clone(), Vec::new(), Instant::now() + PROMOTION_BUDGET);
    while !wanted.is_empty() && Instant::now() < deadline {
        let Ok(_permit) = timeout_at(deadline, pages.acquire()).await else { break };
        let Ok(Some(page)) = tokio::time::timeout(TIMEOUT, read_values(cluster, shard, wanted.clone())).await else {
            // The follower has the records too.
            let request = wire::FollowPlacementRequest { to: to.0, hints: wanted.clone(), ..Default::default() };
            wanted = send(cluster, node, request).await.map_or(wanted, |answer| answer.skipped);
            break;
        };
        let request = wire::FollowPlacementRequest {
            to: to.0,
            hints: page.hints,
            offers_values: false,
            values: page.values,
            incarnation: asked.incarnation,
            stamp: asked.stamp,
        };
        let Some(answer) = send(cluster, node, request).await else { break };
        left.push(answer.skipped);
        wanted = page.rest;
    }
    left.push(wanted);
    left
}

/// A linearizable read, so no follower has applied a later write before it began.
async fn read_values(cluster: &Cluster, shard: &Led, wanted: Bytes) -> Option<HintValues> {
    let resident = cluster.host.resident(shard.replica)?;
    let reading = resident.begin_read_keys(&[], Consistency::Leader).await.ok()?;
    let (host, range) = (Arc::clone(&cluster.host), shard.range.clone());
    let page = tokio::task::spawn_blocking(move || host.store().hint_values(&wanted, &range)).await.ok()?;
    if let Err(error) = &page {
        tracing::debug!(replica = shard.replica.0, error = %chain(error), "hinted values were not read");
    }
    // The barrier does not cover a part that has split off.
    let holds = resident.descriptor()?.range == shard.range && reading.confirm().is_ok();
    page.ok().filter(|_| holds)
}

async fn send(
    cluster: &Cluster,
    node: NodeId,
    request: wire::FollowPlacementRequest,
) -> Option<wire::FollowPlacementResponse> {
    let mut peer = cluster.lines.peer(node).ok()?;
    let (to, timeout) = (ReplicaId(request.to), if request.hints.is_empty() { PROBE_TIMEOUT } else { TIMEOUT });
    match tokio::time::timeout(timeout, peer.follow_placement(request)).await {
        Ok(Ok(answer)) => return Some(answer.into_inner()),
        Ok(Err(status)) => tracing::debug!(replica = to.0, %status, "a follower did not take placement hints"),
        Err(_) => tracing::debug!(replica = to.0, "a follower did not answer placement hints in time"),
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_is_paced_by_the_time_of_its_pages_while_followers_keep_up() {
        let pause = |paged_in, millis, skipped_bytes| {
            let progress =
                Progress { walk: Some(HintCursor::default()), paged_in, skipped_bytes, ..Progress::default() };
            pause_after(7, Duration::from_millis(millis), &BTreeMap::from([(ReplicaId(1), progress)]))
        };
        assert_eq!(pause(7, 10, 0), Duration::from_millis(30));
        assert_eq!([pause(6, 10, 0), pause(7, 900, 0), pause(7, 10, BACKLOG_BYTES + 1)], [PAUSE; 3]);
    }

    #[test]
    fn a_walk_waits_until_a_follower_has_records_in_a_slower_tier() {
        let mut progress = Progress::default();
        let walks = [true, false].map(|is_all_fast| {
            progress.answered(ReplicaId(1), Follower { incarnation: 1, is_all_fast, halvings: Vec::new() });
            progress.wants_page()
        });
        assert_eq!(walks, [false, true]);
    }

    #[test]
    fn a_new_restarted_or_faster_decaying_follower_gets_one_walk() {
        let mut progress = Progress::default();
        let mut walks = |incarnation: u64, leader: u64, follower: u64| {
            progress.answered(
                ReplicaId(1),
                Follower { incarnation, is_all_fast: false, halvings: vec![(leader, follower)] },
            );
            std::mem::take(&mut progress.needs_walk)
        };
        assert!(walks(1, 0, 0));
        assert!((0..9).all(|halvings| !walks(1, halvings, halvings) && !walks(1, halvings, halvings + 1)));
        assert_eq!([walks(1, 8, 10), walks(1, 8, 10)], [true, false]);
        assert_eq!([walks(2, 8, 0), walks(2, 8, 0)], [true, false]);
    }
}
