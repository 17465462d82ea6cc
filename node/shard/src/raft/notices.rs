//! That writes are committed is told with the next ones.
//!
//! openraft follows each commit with a request without entries, a *notice*. Under load that doubles the messages of a group, and the
//! next entries wait for its answer. Nobody waits for a follower to apply writes but its readers, and the heartbeat that confirms their
//! leader says what is committed too.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::select;
use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::types::{LogId, Payload, TypeConfig, payload_bytes};
use crate::command::Command;

/// A notice waits so long for entries to go with.
const LINGER: Duration = Duration::from_millis(20);
/// Under load, a follower learns of commits and applies them at this interval ...
const APPLY_INTERVAL: Duration = Duration::from_millis(250);
/// ... or once it has been sent a full batch. Locks that end within a batch are never stored, but a larger batch would
/// drop out of the log's cache.
const BATCH_ENTRIES: usize = 32;
const BATCH_BYTES: usize = 512 << 10;
/// A notice follows the last announced commit by at least this long. Until then, entries are likely to come and replace it.
const NOTICE_INTERVAL: Duration = Duration::from_millis(400);
/// For this long after a follower read, notices only linger. A read also waits for commits beyond its read index: the release of a
/// lock, or a watch's next change.
const READ_WINDOW: Duration = Duration::from_secs(10);
/// Replaces [`APPLY_INTERVAL`] in that time.
const READ_APPLY_INTERVAL: Duration = Duration::from_millis(60);

type Request = AppendEntriesRequest<TypeConfig>;

/// The same requests, without the notices that the next one soon replaces. None waits while an entry that changes the shard or its
/// members is not told as committed: the group of a shard that splits off has no leader before its replicas have applied the split.
pub(super) fn with_fewer_notices(
    requests: impl Stream<Item = Request> + Unpin,
    awaited: Awaited,
) -> impl Stream<Item = Request> {
    stream::unfold(
        (requests.fuse(), None, Announced { awaited, ..Announced::default() }),
        |(mut requests, mut last_change, mut announced)| async move {
            let mut request = requests.next().await?;
            if request.entries.is_empty() && last_change.is_none() {
                let replace = async {
                    while request.entries.is_empty()
                        && let Some(next) = requests.next().await
                    {
                        request = next;
                    }
                };
                select(pin!(announced.notice_due()), pin!(replace)).await;
            }
            announced.limit(&mut request, last_change.is_some() || announced.delays_a_read(), Instant::now());
            announced.may_lack_change =
                !request.entries.is_empty() && (announced.may_lack_change || last_change.is_some());
            let changes = request.entries.iter().filter(|entry| !is_writes(&entry.payload));
            let committed = request.leader_commit.map(|id| id.index);
            last_change = changes.map(|entry| entry.log_id.index).max().or(last_change);
            last_change = last_change.filter(|index| Some(*index) > committed);
            Some((request, (requests, last_change, announced)))
        },
    )
}

/// The highest read index that a leader has given to a follower. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Awaited {
    index: Arc<AtomicU64>,
    advanced: Arc<Notify>,
    last_read: Arc<Mutex<Option<Instant>>>,
}

impl Awaited {
    pub(super) fn advance(&self, index: u64) {
        *self.last_read.lock() = Some(Instant::now());
        if self.index.fetch_max(index, Ordering::SeqCst) < index {
            self.advanced.notify_waiters();
        }
    }

    fn has_readers(&self) -> bool {
        self.last_read.lock().is_some_and(|at| at.elapsed() < READ_WINDOW)
    }
}

/// What a follower knows of the commit index.
#[derive(Default)]
struct Announced {
    /// The index that it was last sent.
    commit: Option<LogId>,
    /// When that index was first sent.
    advanced_at: Option<Instant>,
    /// What has been sent since.
    entries: usize,
    bytes: usize,
    /// No notice has followed the last change of the shard. In requests with entries, a lease holder lowers the commit index to its
    /// applied index.
    may_lack_change: bool,
    awaited: Awaited,
}

impl Announced {
    /// Whether a read on the follower may be waiting for a later index.
    fn delays_a_read(&self) -> bool {
        self.commit.map_or(0, |id| id.index) < self.awaited.index.load(Ordering::SeqCst)
    }

    /// Resolves when a notice should no longer wait for entries.
    async fn notice_due(&self) {
        let (read, lingered) = (self.awaited.advanced.notified(), Instant::now() + LINGER);
        if !self.delays_a_read() {
            let spaced_from = self.advanced_at.filter(|_| !self.may_lack_change && !self.awaited.has_readers());
            let _ = timeout_at(spaced_from.map_or(lingered, |at| lingered.max(at + NOTICE_INTERVAL)), read).await;
        }
    }

    /// Advances the commit index in requests with entries only every [`APPLY_INTERVAL`], so that the follower applies them in batches.
    fn limit(&mut self, request: &mut Request, is_urgent: bool, now: Instant) {
        // The commit of these entries causes another request, so the follower never stays behind.
        let is_followed = request.entries.first().is_some_and(|first| Some(first.log_id) > request.leader_commit);
        let is_full = self.entries >= BATCH_ENTRIES || self.bytes >= BATCH_BYTES;
        let interval = if self.awaited.has_readers() { READ_APPLY_INTERVAL } else { APPLY_INTERVAL };
        if is_followed && !is_urgent && !is_full && self.advanced_at.is_some_and(|at| now < at + interval) {
            request.leader_commit = self.commit;
        } else if request.leader_commit != self.commit {
            (self.commit, self.advanced_at, self.entries, self.bytes) = (request.leader_commit, Some(now), 0, 0);
        }
        self.entries += request.entries.len();
        self.bytes += payload_bytes(&request.entries);
    }
}

pub(super) fn is_writes(payload: &Payload) -> bool {
    matches!(payload, Payload::Normal(command) if Command::is_writes(&command.0) || crate::operation::is_command(&command.0))
}

#[cfg(test)]
mod tests {
    use super::super::types::{EncodedCommand, Entry, LeaderId, LogId, Vote};
    use super::*;
    use crate::ReplicaId;
    use crate::command::Writes;

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: ReplicaId(1) }, index)
    }

    fn request(committed: u64, entry: Option<(u64, &Command)>) -> Request {
        let entry = entry.map(|(index, command)| Entry {
            log_id: id(index),
            payload: Payload::Normal(EncodedCommand::from(command)),
        });
        let vote = Vote::new_committed(1, ReplicaId(1));
        Request { vote, prev_log_id: None, entries: entry.into_iter().collect(), leader_commit: Some(id(committed)) }
    }

    /// Of what goes out: milliseconds since the beginning, entries, how far it says that they are committed.
    async fn sent(requests: Vec<(u64, Request)>) -> Vec<(u128, usize, u64)> {
        sent_while(Awaited::default(), requests).await
    }

    async fn sent_while(awaited: Awaited, requests: Vec<(u64, Request)>) -> Vec<(u128, usize, u64)> {
        let begun = Instant::now();
        let in_time = stream::iter(requests).then(|(millis, request)| async move {
            tokio::time::sleep_until(begun + Duration::from_millis(millis)).await;
            request
        });
        let told = |request: Request| {
            (begun.elapsed().as_millis(), request.entries.len(), request.leader_commit.map_or(0, |id| id.index))
        };
        with_fewer_notices(Box::pin(in_time), awaited).map(told).collect().await
    }

    const WRITES: &Command = &Command::Writes(Writes { at_millis: 0, writes: Vec::new() });

    #[tokio::test(start_paused = true)]
    async fn a_commit_of_writes_is_told_with_the_next_ones_or_alone_where_none_come() {
        let requests = vec![
            (0, request(0, Some((1, WRITES)))),
            (1, request(1, None)),
            (5, request(1, Some((2, WRITES)))),
            (6, request(2, None)),
            (1000, request(2, Some((3, WRITES)))),
            (1001, request(3, None)),
            (2000, request(3, Some((4, WRITES)))),
        ];
        assert_eq!(sent(requests).await, [(0, 1, 0), (5, 1, 0), (400, 0, 2), (1000, 1, 2), (1021, 0, 3), (2000, 1, 3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_a_follower_read_waits_for_is_not_held_back() {
        let awaited = Awaited::default();
        awaited.advance(2);
        let requests = vec![
            (0, request(0, Some((1, WRITES)))),
            (1, request(1, Some((2, WRITES)))),
            (2, request(2, None)),
            (3, request(2, Some((3, WRITES)))),
        ];
        assert_eq!(sent_while(awaited, requests).await, [(0, 1, 0), (1, 1, 1), (2, 0, 2), (3, 1, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn under_load_the_commit_index_advances_in_steps_unless_no_request_may_follow() {
        let mut requests: Vec<_> =
            (0..5).map(|index| (100 * index, request(index, Some((index + 1, WRITES))))).collect();
        requests.push((401, request(6, Some((6, WRITES)))));
        assert_eq!(sent(requests).await, [(0, 1, 0), (100, 1, 0), (200, 1, 0), (300, 1, 3), (400, 1, 3), (401, 1, 6)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_batch_is_announced_before_its_interval_ends() {
        let requests = (0..70).map(|index| (index, request(index, Some((index + 1, WRITES))))).collect();
        let mut commits: Vec<_> = sent(requests).await.into_iter().map(|(.., commit)| commit).collect();
        commits.dedup();
        assert_eq!(commits, [0, 32, 64]);
    }

    #[test]
    fn large_entries_fill_a_batch_by_their_bytes() {
        let (mut announced, now) = (Announced::default(), Instant::now());
        let commits = [0, 1, 2, 3, 4].map(|index| {
            let mut request = request(index, Some((index + 1, WRITES)));
            request.entries[0].payload = Payload::Normal(EncodedCommand(vec![0_u8; BATCH_BYTES / 2].into()));
            announced.limit(&mut request, false, now);
            request.leader_commit
        });
        assert_eq!(commits, [0, 0, 2, 2, 4].map(|index| Some(id(index))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_read_releases_a_waiting_notice() {
        let awaited = Awaited::default();
        let requests =
            vec![(0, request(0, Some((1, WRITES)))), (1, request(1, None)), (900, request(1, Some((2, WRITES))))];
        let read = async {
            tokio::time::sleep(Duration::from_millis(7)).await;
            awaited.advance(1);
        };
        assert_eq!(tokio::join!(sent_while(awaited.clone(), requests), read).0[1], (7, 0, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn later_commits_are_announced_sooner_for_a_while_after_a_follower_read() {
        for (idle, expected) in
            [(Duration::ZERO, [(100, 1, 2), (121, 0, 3)]), (READ_WINDOW, [(100, 1, 1), (400, 0, 3)])]
        {
            let awaited = Awaited::default();
            awaited.advance(1);
            tokio::time::sleep(idle).await;
            let requests = vec![
                (0, request(1, Some((2, WRITES)))),
                (100, request(2, Some((3, WRITES)))),
                (101, request(3, None)),
                (900, request(3, Some((4, WRITES)))),
            ];
            assert_eq!(sent_while(awaited, requests).await[1..3], expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_notice_after_a_change_only_lingers() {
        let requests = vec![
            (0, request(0, Some((1, &Command::Verify(Vec::new()))))),
            (1, request(1, Some((2, WRITES)))),
            (2, request(2, None)),
            (30, request(2, Some((3, WRITES)))),
            (31, request(3, None)),
            (900, request(3, Some((4, WRITES)))),
        ];
        assert_eq!(sent(requests).await[2..5], [(22, 0, 2), (30, 1, 2), (422, 0, 3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_of_anything_else_and_a_heartbeat_are_told_at_once() {
        let requests = vec![
            (0, request(0, Some((1, &Command::Verify(Vec::new()))))),
            (1, request(1, None)),
            (5, request(1, Some((2, WRITES)))),
        ];
        assert_eq!(sent(requests).await, [(0, 1, 0), (1, 0, 1), (5, 1, 1)]);
        assert_eq!(sent(vec![(0, request(7, None))]).await, [(0, 0, 7)], "a stream of one request");
    }
}
