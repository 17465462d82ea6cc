//! A witness that is not needed for commits gets its entries in batches.
//!
//! While the data replicas form the quorum by themselves, a message, a log sync and an apply on the witness for every entry are a
//! third of a write's cost and gain nothing. If entries are committed before the witness acknowledges them or shortly after, the
//! leader holds back the next request. If a data replica is distant or down, next to no request is held back.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::select;
use tokio::sync::Notify;

use super::freshness::SteadyClock;
use super::hedge::Hedge;
use super::notices::is_writes;
use super::pace::until_next;
use super::types::{Entry, payload_bytes};

/// Entries gather for up to this long.
const PAUSE: Duration = Duration::from_millis(400);
/// The pause ends once an entry has waited for a whole step without any commit. If a data replica stalls, a commit therefore waits for at most two steps.
const STEP: Duration = Duration::from_millis(12);
/// A witness has less to do, and tends to acknowledge first. The data replicas get this long to commit without it.
const GRACE: Duration = Duration::from_millis(4);
/// Both times grow with the witness's own response time, up to this factor. On a busy host every replica is slow, and calling on the
/// witness would only add to the load.
const MAX_STRETCH: u32 = 6;
/// The most requests between two grace periods.
const MAX_PENALTY: u32 = 255;
/// The pause ends once this many entries are committed beyond the last acknowledgement that the leader has seen. Moves, merges and
/// restarts wait for a replica that lags by more than 128.
const MAX_LAG: u64 = 96;
/// A request this large is efficient already, and the witness may be catching up.
const MANY_ENTRIES: usize = 64;
const MANY_BYTES: usize = 256 << 10;

/// What tells a leader whether it needs a witness, and the clock that its node's shards share.
#[derive(Clone)]
pub(super) struct Standby {
    pub(super) committed: CommitIndex,
    pub(super) hedge: Hedge,
    pub(super) steady: SteadyClock,
}

/// Makes grace periods rare while commits need the witness, because each one delays a commit.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// The requests that get no grace period after the next futile one.
    penalty: u32,
    remaining: u32,
    /// A moving average of the witness's response time.
    response_time: Duration,
}

impl Backoff {
    pub(super) fn note_response(&mut self, took: Duration) {
        self.response_time = (3 * self.response_time + took.min(GRACE * MAX_STRETCH)) / 4;
    }

    /// The factor that makes the grace period three times the response time.
    fn stretch(&self) -> u32 {
        (1..MAX_STRETCH).find(|factor| GRACE * *factor >= 3 * self.response_time).unwrap_or(MAX_STRETCH)
    }

    const fn allows_grace(&mut self) -> bool {
        let is_due = self.remaining == 0;
        self.remaining = self.remaining.saturating_sub(1);
        is_due
    }

    fn record(&mut self, has_committed: bool) {
        (self.remaining, self.penalty) =
            if has_committed { (0, 0) } else { (self.penalty, (2 * self.penalty + 1).min(MAX_PENALTY)) };
    }
}

/// The highest index that a replica knows to be committed. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct CommitIndex(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    index: AtomicU64,
    /// The last index in the log, which tells a stalled shard from an idle one.
    appended: AtomicU64,
    /// Pauses are woken at this index, and not by every commit.
    wake_at: AtomicU64,
    reached: Notify,
}

impl CommitIndex {
    pub(super) fn get(&self) -> u64 {
        self.0.index.load(Ordering::SeqCst)
    }

    pub(super) fn note_appended(&self, index: u64) {
        self.0.appended.store(index, Ordering::SeqCst);
    }

    pub(super) fn advance(&self, index: u64) {
        self.0.index.fetch_max(index, Ordering::SeqCst);
        if index >= self.0.wake_at.load(Ordering::SeqCst) {
            self.0.wake_at.store(u64::MAX, Ordering::SeqCst);
            self.0.reached.notify_waiters();
        }
    }

    /// Holds back the request that follows one that a witness has just acknowledged, if that was committed without the witness.
    pub(super) async fn pause_after(&self, sent: SmallWrites, backoff: &mut Backoff, steady: &SteadyClock) {
        let stretch = backoff.stretch();
        if self.get() < sent.last_index && backoff.allows_grace() {
            tokio::time::sleep(GRACE * stretch).await;
            backoff.record(self.get() >= sent.last_index);
        }
        let (limit, reached) = (sent.first_index + MAX_LAG, self.0.reached.notified());
        self.0.wake_at.store(limit, Ordering::SeqCst);
        if (sent.last_index..limit).contains(&self.get()) {
            // The pauses of all shards end together, so that their requests share a message and a sync.
            let (reached, stalled) = (pin!(reached), pin!(self.stalled(STEP * stretch, steady)));
            let _ = tokio::time::timeout(until_next(PAUSE, steady()), select(reached, stalled)).await;
        }
    }

    /// Returns after a step in which entries waited and none was committed. Idle shards share their wake-ups.
    async fn stalled(&self, step: Duration, steady: &SteadyClock) {
        loop {
            let committed = self.get();
            let is_idle = committed >= self.0.appended.load(Ordering::SeqCst);
            tokio::time::sleep(if is_idle { until_next(step, steady()) } else { step }).await;
            if !is_idle && self.get() == committed {
                return;
            }
        }
    }
}

/// A request with a few client writes and nothing else.
#[derive(Debug, Clone, Copy)]
pub(super) struct SmallWrites {
    first_index: u64,
    last_index: u64,
}

impl SmallWrites {
    pub(super) fn of(entries: &[Entry]) -> Option<Self> {
        let is_small = entries.len() < MANY_ENTRIES && payload_bytes(entries) < MANY_BYTES;
        let last = entries.last().filter(|_| is_small && entries.iter().all(|entry| is_writes(&entry.payload)))?;
        Some(Self { first_index: entries.first()?.log_id.index, last_index: last.log_id.index })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::types::{EncodedCommand, LeaderId, LogId, Payload};
    use super::*;
    use crate::ReplicaId;
    use crate::command::{Command, Writes};

    fn entries(indices: std::ops::RangeInclusive<u64>, command: &Command) -> Vec<Entry> {
        let entry = |index| Entry {
            log_id: LogId::new(LeaderId { term: 1, node_id: ReplicaId(1) }, index),
            payload: Payload::Normal(EncodedCommand::from(command)),
        };
        indices.map(entry).collect()
    }

    /// The pause after entries 3 to 5. The commit index starts at `first`, and takes the next of `later` every [`SOON`].
    async fn pause(first: u64, later: impl IntoIterator<Item = u64>) -> Duration {
        pause_on(tokio::time::Instant::now(), first, later).await
    }

    /// Returns the end of the pause on a clock that started at `begun`.
    async fn pause_on(begun: tokio::time::Instant, first: u64, later: impl IntoIterator<Item = u64>) -> Duration {
        let index = CommitIndex::default();
        index.note_appended(u64::MAX);
        index.advance(first);
        let commits = async {
            for committed in later {
                tokio::time::sleep(SOON).await;
                index.advance(committed);
            }
        };
        let pause = async {
            let steady: SteadyClock = Arc::new(move || begun.elapsed());
            index
                .pause_after(SmallWrites::of(&entries(3..=5, WRITES)).unwrap(), &mut Backoff::default(), &steady)
                .await;
            begun.elapsed()
        };
        tokio::join!(pause, commits).0
    }

    const SOON: Duration = Duration::from_millis(10);
    const WRITES: &Command = &Command::Writes(Writes { at_millis: 0, writes: Vec::new() });

    #[tokio::test(start_paused = true)]
    async fn a_witness_waits_only_if_its_entries_were_committed_without_it() {
        assert_eq!([pause(2, []).await, pause(5, 6..50).await, pause(6, 7..50).await], [GRACE, PAUSE, PAUSE]);
        assert_eq!(pause(4, []).await, GRACE, "the data replicas did not commit the last entry");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_ends_when_commits_stall() {
        assert_eq!([pause(5, []).await, pause(5, [6]).await, pause(5, 6..9).await], [STEP, 2 * STEP, 4 * STEP]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_shard_pauses_until_an_entry_stalls() {
        let end = async |appended_after| {
            let (begun, index) = (tokio::time::Instant::now(), CommitIndex::default());
            let steady: SteadyClock = Arc::new(move || begun.elapsed());
            index.note_appended(5);
            index.advance(5);
            let append = async {
                tokio::time::sleep(appended_after).await;
                index.note_appended(6);
            };
            let pause = async {
                index
                    .pause_after(SmallWrites::of(&entries(3..=5, WRITES)).unwrap(), &mut Backoff::default(), &steady)
                    .await;
                begun.elapsed()
            };
            tokio::join!(pause, append).0
        };
        assert_eq!([end(2 * PAUSE).await, end(2 * STEP + GRACE).await], [PAUSE, 4 * STEP]);
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_that_start_at_different_times_end_together() {
        let begun = tokio::time::Instant::now();
        let end = async |start| {
            tokio::time::sleep(start).await;
            pause_on(begun, 5, 6..50).await
        };
        assert_eq!(tokio::join!(end(SOON), end(2 * SOON)), (PAUSE, PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_ends_before_the_witness_counts_as_lagging() {
        assert_eq!([pause(5, 60..99).await, pause(5, [99]).await, pause(99, []).await], [PAUSE, SOON, Duration::ZERO]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_witness_that_is_only_just_faster_pauses_and_one_that_is_needed_rarely_waits() {
        let (begun, index, mut backoff) = (tokio::time::Instant::now(), CommitIndex::default(), Backoff::default());
        let steady: SteadyClock = Arc::new(move || begun.elapsed());
        let sent = |index| SmallWrites { first_index: index, last_index: index };
        let commit = async {
            tokio::time::sleep(GRACE / 2).await;
            index.advance(1);
        };
        tokio::join!(index.pause_after(sent(1), &mut backoff, &steady), commit);
        assert_eq!(begun.elapsed(), PAUSE);
        for uncommitted in 2..1000 {
            index.pause_after(sent(uncommitted), &mut backoff, &steady).await;
        }
        assert_eq!(begun.elapsed(), PAUSE + 11 * GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_witness_waits_longer_for_a_stalled_commit_up_to_a_limit() {
        for (response_time, stretch) in [(GRACE / 4, 1), (GRACE, 3), (100 * GRACE, MAX_STRETCH)] {
            let (begun, index, mut backoff) = (tokio::time::Instant::now(), CommitIndex::default(), Backoff::default());
            let steady: SteadyClock = Arc::new(move || begun.elapsed());
            (0..20).for_each(|_| backoff.note_response(response_time));
            index.note_appended(2);
            index.advance(1);
            index.pause_after(SmallWrites { first_index: 1, last_index: 1 }, &mut backoff, &steady).await;
            assert_eq!(begun.elapsed(), stretch * STEP);
        }
    }

    #[test]
    fn heartbeats_catching_up_and_other_commands_cause_no_pause() {
        for request in
            [Vec::new(), entries(1..=MANY_ENTRIES as u64, WRITES), entries(1..=1, &Command::Verify(Vec::new()))]
        {
            assert!(SmallWrites::of(&request).is_none());
        }
    }
}
