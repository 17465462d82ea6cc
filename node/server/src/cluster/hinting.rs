//! Leaders send their followers placement hints: the hot keys of their faster tiers, one page after the other. Followers serve no
//! reads, so without hints a new leader would start with its hot records in a slow tier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use thermocline_engine::{Engine, HintCursor};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ReplicaId, Role};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Cluster, Feature};
use crate::telemetry::chain;

/// Between two pages of a node, whatever their shards.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest that a shard without new hot keys is passed over.
const LONGEST_BACKOFF: Duration = Duration::from_secs(16);
/// A follower that does not answer so soon gets the keys with the next walk.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A shard with fewer reads a second has no hot keys to speak of.
const LEAST_READ_RATE: f64 = 1.0 / 30.0;

/// A hot set whose size has changed by less than this part is steady.
const STEADY_SHARE: usize = 32;

/// The walk over one shard.
#[derive(Debug)]
struct Walk {
    cursor: HintCursor,
    /// When its next page is due. The shard that has been due for longest goes first.
    due: Instant,
    backoff: Duration,
    /// The size of its last page's hints.
    hinted_bytes: usize,
}

/// Whether a shard's next page is likely to tell followers something new. The one page of a small shard mostly repeats itself.
const fn has_news(bytes: usize, bytes_before: usize, is_whole_walk: bool) -> bool {
    bytes > 0 && (!is_whole_walk || bytes.abs_diff(bytes_before) > bytes / STEADY_SHARE)
}

/// How long a shard waits after a page.
fn backoff(before: Duration, was_useful: bool) -> Duration {
    if was_useful { Duration::ZERO } else { (before * 2).clamp(PAUSE, LONGEST_BACKOFF) }
}

/// Sends pages until the token is cancelled.
pub async fn send_hints(cluster: Arc<Cluster>, stop: CancellationToken) {
    let mut walks = BTreeMap::new();
    let forever = async {
        loop {
            tokio::time::sleep(PAUSE).await;
            if cluster.book.require(Feature::PlacementHints).is_ok() {
                send_next_page(&cluster, &mut walks).await;
            }
        }
    };
    stop.run_until_cancelled(forever).await;
}

async fn send_next_page(cluster: &Cluster, walks: &mut BTreeMap<ReplicaId, Walk>) {
    let is_read = |resident: &Resident<Engine>| cluster.figures.rates(resident.shard()).0 >= LEAST_READ_RATE;
    let led = cluster.host.all().into_iter().filter(|resident| resident.replica().leads() && is_read(resident));
    let led: BTreeMap<_, _> = led.map(|resident| (resident.replica().id(), resident)).collect();
    let now = Instant::now();
    walks.retain(|replica, _| led.contains_key(replica));
    for replica in led.keys() {
        walks.entry(*replica).or_insert_with(|| Walk {
            cursor: HintCursor::default(),
            due: now,
            backoff: Duration::ZERO,
            hinted_bytes: 0,
        });
    }
    let next = walks.iter_mut().filter(|(_, walk)| walk.due <= now).min_by_key(|(_, walk)| walk.due);
    let Some((resident, walk)) = next.and_then(|(replica, walk)| Some((led.get(replica)?, walk))) else { return };
    let start = walk.cursor.clone();
    let bytes = send_page(cluster, resident, &mut walk.cursor).await;
    let was_useful = has_news(bytes, std::mem::replace(&mut walk.hinted_bytes, bytes), walk.cursor == start);
    walk.backoff = backoff(walk.backoff, was_useful);
    walk.due = Instant::now() + walk.backoff;
}

/// Returns the size of the page's hints, or 0 if no follower took them.
async fn send_page(cluster: &Cluster, resident: &Resident<Engine>, cursor: &mut HintCursor) -> usize {
    let group = resident.replica().group();
    let followers =
        group.members.iter().filter(|(replica, member)| **replica != group.replica && member.role == Role::Data);
    let followers: Vec<_> = followers.map(|(replica, member)| (*replica, member.node)).collect();
    let Some(descriptor) = resident.descriptor().filter(|_| !followers.is_empty()) else { return 0 };
    let (host, mut walking) = (Arc::clone(&cluster.host), std::mem::take(cursor));
    let walk = move || (host.store().placement_hints(&descriptor.range, &mut walking), walking);
    let Ok((hints, walked)) = tokio::task::spawn_blocking(walk).await else { return 0 };
    *cursor = walked;
    let hints = match hints {
        Ok(hints) if hints.is_empty() => return 0,
        Ok(hints) => Bytes::from(hints),
        Err(error) => {
            tracing::debug!(shard = resident.shard().0, error = %chain(&error), "placement hints were not collected");
            return 0;
        }
    };
    let sent = followers.into_iter().map(|(replica, node)| send(cluster, replica, node, hints.clone()));
    if join_all(sent).await.contains(&true) { hints.len() } else { 0 }
}

async fn send(cluster: &Cluster, to: ReplicaId, node: NodeId, hints: Bytes) -> bool {
    let Ok(mut peer) = cluster.lines.peer(node) else { return false };
    let request = wire::FollowPlacementRequest { to: to.0, hints };
    match tokio::time::timeout(TIMEOUT, peer.follow_placement(request)).await {
        Ok(Ok(_)) => return true,
        Ok(Err(status)) => tracing::debug!(replica = to.0, %status, "a follower did not take placement hints"),
        Err(_) => tracing::debug!(replica = to.0, "a follower did not answer placement hints in time"),
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_walk_of_a_steady_hot_set_is_no_news() {
        assert!(has_news(1000, 0, true) && has_news(1000, 900, true) && has_news(1000, 1000, false));
        assert!(!has_news(1000, 990, true) && !has_news(0, 1000, false));
    }

    #[test]
    fn a_shard_without_hints_waits_longer_each_time_until_it_has_some() {
        let waits = std::iter::successors(Some(Duration::ZERO), |before| Some(backoff(*before, false)));
        let millis: Vec<u128> = waits.take(8).map(|wait| wait.as_millis()).collect();
        assert_eq!(millis, [0, 500, 1000, 2000, 4000, 8000, 16_000, 16_000]);
        assert_eq!(backoff(LONGEST_BACKOFF, true), Duration::ZERO);
    }
}
