//! The node's slow requests, in a bounded ring. `grpc` and `redis` add the `entry` of a request, with its [waits](thermocline_shard::waits).

mod entry;
mod grpc;
mod redis;

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_engine::Clock;
use thermocline_proto::v1;

use self::entry::Entry;
pub(crate) use self::grpc::{Origin, Trace};

/// The defaults of Redis.
const THRESHOLD_US: i64 = 10_000;
const MAX_LEN: usize = 128;

pub(crate) struct SlowLog {
    /// Negative: nothing is logged.
    threshold_us: AtomicI64,
    ring: Mutex<Ring>,
    node: OnceLock<Node>,
}

struct Node {
    clock: Box<dyn Clock>,
    /// Their names, fastest first.
    tiers: Vec<String>,
}

struct Ring {
    /// Newest first, each with its Unix time. Their ids count down from `next_id`.
    entries: VecDeque<(Duration, Entry)>,
    next_id: u64,
    max_len: usize,
}

impl SlowLog {
    /// It logs nothing before [`start`](Self::start).
    pub(crate) fn new() -> Self {
        let ring = Mutex::new(Ring { entries: VecDeque::new(), next_id: 0, max_len: MAX_LEN });
        Self { threshold_us: AtomicI64::new(THRESHOLD_US), ring, node: OnceLock::new() }
    }

    pub(crate) fn start(&self, clock: impl Clock, tiers: Vec<String>) {
        self.node.get_or_init(|| Node { clock: Box::new(clock), tiers });
    }

    fn reaches_threshold(&self, took: Duration) -> bool {
        u128::try_from(self.threshold_us.load(Ordering::Relaxed)).is_ok_and(|threshold| took.as_micros() >= threshold)
    }

    fn push(&self, entry: Entry) {
        let Some(node) = self.node.get() else { return };
        let now = node.clock.wall();
        let ring = &mut *self.ring.lock();
        ring.next_id += 1;
        ring.entries.push_front((now, entry));
        ring.entries.truncate(ring.max_len);
    }

    /// The newest entries.
    fn list(&self, count: usize) -> Vec<v1::SlowRequest> {
        let Some(node) = self.node.get() else { return Vec::new() };
        let ring = self.ring.lock();
        let numbered = (0..ring.next_id).rev().zip(&ring.entries).take(count);
        numbered.map(|(id, (ended_at, entry))| entry.describe(id, *ended_at, &node.tiers)).collect()
    }
}

impl std::fmt::Debug for SlowLog {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SlowLog").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use thermocline_engine::SystemClock;
    use thermocline_kv::admission::{AdmissionPool, Limits};
    use thermocline_redis::SlowLog as _;
    use tokio::time::{sleep, timeout};

    use super::*;

    fn started() -> SlowLog {
        let log = SlowLog::new();
        log.start(SystemClock::default(), vec!["hot".to_owned()]);
        log
    }

    async fn get(log: &SlowLog, key: &[u8], call: impl Future<Output = ()>) {
        let trace = Origin::default().trace("Kv/Get", [&Bytes::copy_from_slice(key)]);
        log.watch(trace, call).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_newest_slow_requests_of_clients_are_kept() {
        let log = started();
        log.configure(None, Some(2));
        let requests: [(&[u8], u64); 5] =
            [(b"a", 20), (b"b", 20), (b"c", 1), (b"\xff\xffown", 20), (&[b'd'; 4096], 20)];
        for (key, millis) in requests {
            get(&log, key, sleep(Duration::from_millis(millis))).await;
        }
        log.configure(Some(-1), None);
        get(&log, b"e", sleep(Duration::from_secs(1))).await;
        let kept: Vec<_> = log.list(9).into_iter().map(|request| (request.id, request.keys[0].clone())).collect();
        assert_eq!(kept, [(2, Bytes::from("d".repeat(128) + "...")), (1, Bytes::from("b"))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_cancelled_in_a_queue_names_it() {
        let (log, pool) = (started(), AdmissionPool::new(Limits { running: 0, waiting: 1, bytes: 1 }));
        let queued = get(&log, b"a", async { pool.run(0, None, || ()).await.unwrap() });
        assert!(timeout(Duration::from_secs(1), Box::pin(queued)).await.is_err());
        let request = log.list(1).remove(0);
        assert_eq!((request.cause.as_str(), request.tier.as_str()), ("queue", "hot"), "{request:?}");
    }
}
