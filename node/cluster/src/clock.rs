//! The node's trusted clock: the only source of the time by which records expire and from which TTLs count.
//!
//! Greetings feed it, and [`thermocline_shard::clock`] decides.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use thermocline_engine::Clock;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::clock::{Comparison, Now, Peers, Report, Standing, Time, Verdict};
use thermocline_shard::fitness::{Cause, Fitness};
use tokio::sync::watch;

/// How long a write with an expiry waits for the first comparison.
const FIRST_COMPARISON: Duration = Duration::from_secs(2);

/// The wall clock, checked against those of the other nodes.
pub struct TrustedClock {
    host: Arc<dyn Clock>,
    fitness: Fitness,
    comparison: Mutex<Comparison>,
    verdict: ArcSwap<Verdict>,
    /// Whether the verdict has a time, for those that wait for one.
    has_time: watch::Sender<bool>,
}

impl TrustedClock {
    /// The clock of a node that starts. Unless it is the only node, it expires nothing before it has heard from a peer.
    pub(crate) fn new(host: Arc<dyn Clock>, fitness: Fitness, has_peers: bool) -> Self {
        let clock = Self {
            host,
            fitness,
            comparison: Mutex::default(),
            verdict: ArcSwap::default(),
            has_time: watch::Sender::default(),
        };
        if !has_peers {
            clock.end_round(Peers::None);
        }
        clock
    }

    /// The bounds of the current time.
    #[inline]
    pub fn time(&self) -> Time {
        self.verdict.load().time(self.now())
    }

    /// How the wall clock compares with those of the other nodes.
    pub fn standing(&self) -> Standing {
        self.verdict.load().standing
    }

    /// The host's own clocks, which may be wrong.
    pub fn now(&self) -> Now {
        // In this order, a pause between the readings cannot make the trusted time run ahead.
        let steady_ms = millis(self.host.monotonic());
        Now { wall_ms: millis(self.host.wall()), steady_ms }
    }

    /// Whether the node has a time to expire records by.
    pub(crate) fn has_time(&self) -> bool {
        self.verdict.load().has_time()
    }

    /// Waits briefly until [`has_time`](Self::has_time).
    pub(crate) async fn await_time(&self) {
        let mut changes = self.has_time.subscribe();
        drop(tokio::time::timeout(FIRST_COMPARISON, changes.wait_for(|has_time| *has_time)).await);
    }

    /// This node's part of a greeting's response.
    pub(crate) fn report(&self) -> wire::ClockReport {
        let Report { wall_ms, confirmed_ms } = self.verdict.load().report(self.now());
        wire::ClockReport { wall_ms, confirmed_ms }
    }

    /// Takes in a peer's response to a greeting that was sent at `sent`.
    pub(crate) fn observe(&self, peer: NodeId, report: Option<wire::ClockReport>, sent: Now) {
        let report = report.map(|wire::ClockReport { wall_ms, confirmed_ms }| Report { wall_ms, confirmed_ms });
        self.compare(|comparison, now| comparison.observe(peer, report, sent.steady_ms, now.steady_ms));
    }

    /// Ends a round of greetings.
    pub(crate) fn end_round(&self, peers: Peers) {
        self.compare(|comparison, now| comparison.end_round(peers, now.steady_ms));
    }

    fn compare(&self, update: impl FnOnce(&mut Comparison, Now)) {
        let mut comparison = self.comparison.lock();
        let now = self.now();
        update(&mut comparison, now);
        let verdict = comparison.judge(now);
        let before = self.verdict.swap(Arc::new(verdict));
        self.has_time.send_replace(verdict.has_time());
        let offset_seconds = offset_seconds(now, verdict.time(now));
        if verdict.standing == Standing::Outlier {
            self.fitness.report(Cause::Clock, "the wall clock disagrees with the other nodes");
        } else {
            self.fitness.clear(Cause::Clock);
        }
        if (verdict.standing, verdict.has_time()) == (before.standing, before.has_time()) {
            return;
        }
        match verdict.standing {
            Standing::Trusted => tracing::info!("the wall clock is trusted"),
            Standing::Outlier => tracing::error!(
                offset_seconds,
                "the wall clock disagrees with the other nodes, so this node uses their time; correct the host's clock"
            ),
            Standing::InDoubt => {
                tracing::warn!(offset_seconds, "the wall clock is in doubt; records expire by the earliest candidate")
            }
        }
    }
}

/// How far the wall clock is ahead of the time that the node uses.
pub fn offset_seconds(now: Now, time: Time) -> f64 {
    (now.wall_ms as f64 - time.estimate_ms() as f64) / 1000.0
}

/// Milliseconds, as many as fit.
#[inline]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
