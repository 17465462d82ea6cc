//! Paces this node's leaders to the room of their shards' nodes, and exchanges reports with those nodes.
//!
//! A follower cannot refuse or delay what is committed: the deletes that give it room are behind those writes in the log. So its
//! leader waits for it. The reports also carry the read counts, so that a follower, or a new leader, knows which keys are read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Fill, ReadCount, chain};
use thermocline_kv::write_gate::WriteGate;
use thermocline_proto::replica::v1::eviction_peers_server::EvictionPeers;
use thermocline_proto::replica::v1::{EvictionReport, EvictionReportResponse};
use thermocline_shard::{MAX_WRITES_PER_ENTRY, NodeId, Role};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

use super::{DataReplica, KeyEviction, budget};

const INTERVAL: Duration = Duration::from_millis(200);
const INTERVAL_WHILE_OFF: Duration = Duration::from_secs(1);
/// Each interval lets this part of the room pass. The room is a few intervals old, and other leaders write to it too.
const ALLOWANCE_SHARE: u64 = 10;
/// A key counts as read once in so many intervals.
const INTERVALS_PER_PERIOD: u64 = 5;
/// The TTL of a peer's free-space report, so that a failed peer does not block writes.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);
/// After this long without room, writers go on until the engine refuses them and names the cause.
const LONGEST_STOP: Duration = Duration::from_secs(60);
/// The ages get a mark when this part of the capacity was written.
const MARK_SHARE: u64 = 32;

struct Pacer<'a> {
    node: &'a KeyEviction,
    /// The written bytes at the last mark.
    marked_at: Option<u64>,
    /// Since when this node has had no room.
    stopped_at: Option<Instant>,
    reports: JoinSet<()>,
}

pub(super) async fn run(node: &KeyEviction) {
    let mut pacer = Pacer { node, marked_at: None, stopped_at: None, reports: JoinSet::new() };
    for number in 0..u64::MAX {
        if !node.is_enabled() {
            node.engine().read_counts().set_enabled(false);
            pacer.gate().allow(None);
            // The feature may be enabled after the policy is set.
            _ = timeout(INTERVAL_WHILE_OFF, node.cluster.book.prefixes_changed.notified()).await;
            continue;
        }
        let measured = node.blocking(move |engine| {
            let counts = engine.read_counts();
            counts.set_enabled(true);
            if number.is_multiple_of(INTERVALS_PER_PERIOD) {
                counts.start_period();
            }
            (engine.fill(), counts.take_recent())
        });
        match measured.await {
            Ok((fill, reads)) => pacer.pace(&fill, &reads),
            Err(error) => tracing::warn!(error = chain(&error), "cannot measure the tiers for key eviction"),
        }
        sleep(INTERVAL).await;
    }
}

impl Pacer<'_> {
    fn gate(&self) -> &WriteGate {
        self.node.store.dispatcher().replicas().write_gate()
    }

    fn pace(&mut self, fill: &Fill, reads: &[(Bytes, ReadCount)]) {
        let (replicas, writers_wait) = (self.node.data_replicas(), self.gate().take_has_waiters());
        self.mark_ages(fill, &replicas);
        let own = EvictionReport {
            node: self.node.cluster.host.node().0,
            room_bytes: self.own_room(fill),
            writers_wait,
            halvings: self.node.engine().read_counts().halvings(),
            ..EvictionReport::default()
        };
        let (mut shared, mut followers) = (BTreeMap::<NodeId, Vec<ReadCount>>::new(), BTreeSet::new());
        for DataReplica { resident, range } in &replicas {
            let group = resident.replica().group();
            let from_start = &reads[reads.partition_point(|(key, _)| &key[..] < range.start())..];
            let counts = from_start.iter().take_while(|(key, _)| range.contains(key)).map(|(_, count)| *count);
            for member in group.members.values().filter(|member| member.role == Role::Data && member.node.0 != own.node)
            {
                shared.entry(member.node).or_default().extend(counts.clone());
                followers.extend(group.leads().then_some(member.node));
            }
        }
        let least_room = {
            let mut state = self.node.state.lock();
            if writers_wait {
                state.writers_waited_at = Some(Instant::now());
            }
            state.rooms.retain(|_, (_, reported_at)| reported_at.elapsed() < REPORT_LIFETIME);
            followers.iter().filter_map(|node| Some(state.rooms.get(node)?.0)).chain(own.room_bytes).min()
        };
        self.gate().allow(least_room.map(|room| room / ALLOWANCE_SHARE));

        while self.reports.try_join_next().is_some() {}
        for (peer, counts) in shared {
            let key_hashes = counts.iter().map(|count| count.key_hash).collect();
            let read_counts = counts.iter().map(|count| count.reads).collect();
            self.send(peer, EvictionReport { key_hashes, read_counts, ..own.clone() });
        }
    }

    /// `None` while this node does not evict.
    fn own_room(&mut self, fill: &Fill) -> Option<u64> {
        let (is_active, floor) = (self.node.is_active(), self.node.state.lock().floor);
        let is_stopped = is_active && budget::room(fill, floor, true) == 0;
        self.stopped_at = is_stopped.then(|| self.stopped_at.unwrap_or_else(Instant::now));
        let is_stuck = self.stopped_at.is_some_and(|since| since.elapsed() > LONGEST_STOP);
        is_active.then(|| budget::room(fill, floor, !is_stuck && !self.node.state.lock().is_exhausted))
    }

    fn mark_ages(&mut self, fill: &Fill, replicas: &[DataReplica]) {
        if self.marked_at.is_some_and(|written| fill.written_bytes < written + budget::part(fill, MARK_SHARE)) {
            return;
        }
        let latest = |DataReplica { resident, range }: &DataReplica| {
            let version =
                resident.descriptor()?.version(resident.replica().group().applied, MAX_WRITES_PER_ENTRY - 1)?;
            Some((range.clone(), version.saturating_add(resident.ledger().version_offset())))
        };
        let mark = replicas.iter().filter_map(latest).collect();
        self.node.state.lock().ages.push(mark);
        self.marked_at = Some(fill.written_bytes);
    }

    /// A lost report is not repeated: the next one has the room, and a key that is still read is reported again.
    fn send(&mut self, peer: NodeId, report: EvictionReport) {
        let Ok(mut client) = self.node.cluster.lines.eviction_peer(peer) else { return };
        self.reports.spawn(async move {
            if let Ok(Err(status)) = timeout(REPORT_LIFETIME, client.report(report)).await {
                tracing::debug!(%peer, %status, "cannot send a report on key eviction");
            }
        });
    }
}

#[tonic::async_trait]
impl EvictionPeers for KeyEviction {
    async fn report(&self, request: Request<EvictionReport>) -> Result<Response<EvictionReportResponse>, Status> {
        let EvictionReport { node, room_bytes, writers_wait, halvings, key_hashes, read_counts } = request.into_inner();
        if self.is_enabled() {
            let (mut state, now) = (self.state.lock(), Instant::now());
            match room_bytes {
                Some(room) => state.rooms.insert(NodeId(node), (room, now)),
                None => state.rooms.remove(&NodeId(node)),
            };
            if writers_wait {
                state.writers_waited_at = Some(now);
            }
        }
        if !key_hashes.is_empty() || halvings > self.engine().read_counts().halvings() {
            let adopted = self.blocking(move |engine| {
                let counts = engine.read_counts();
                counts.age_to(halvings);
                for (key_hash, reads) in key_hashes.into_iter().zip(read_counts) {
                    counts.adopt(ReadCount { key_hash, reads });
                }
            });
            adopted.await.map_err(|error| Status::internal(chain(&error)))?;
        }
        Ok(Response::new(EvictionReportResponse {}))
    }
}
