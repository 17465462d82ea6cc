//! The metrics of the Redis listener. They are zero on a node without one.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::local::LocalHistogram;
use prometheus::proto::MetricFamily;
use prometheus::{HistogramOpts, HistogramVec};
use thermocline_redis::{Frontend, Statistics, Striped};

use super::snapshot::Families;
use super::{
    BUCKETS, REDIS_BUFFER, REDIS_BUFFER_LIMIT, REDIS_CONFLICTS, REDIS_DURATION, REDIS_ERRORS, REDIS_RECEIVED_BYTES,
    REDIS_SENT_BYTES, REDIS_SERVER_ERRORS, REDIS_SLOW_CLIENTS,
};

const KINDS: [&str; 3] = ["read", "write", "other"];

#[derive(Debug)]
pub(crate) struct RedisMetrics {
    duration: HistogramVec,
    /// The observations of each kind since the last scrape.
    unflushed: Striped<Mutex<[LocalHistogram; KINDS.len()]>>,
    /// Weak, because the front end owns these metrics.
    frontend: OnceLock<Weak<Frontend>>,
}

impl RedisMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let options = HistogramOpts::new(REDIS_DURATION.name, REDIS_DURATION.help).buckets(BUCKETS.to_vec());
        let duration = HistogramVec::new(options, REDIS_DURATION.labels)?;
        let unflushed = Striped::new(|| Mutex::new(KINDS.map(|kind| duration.with_label_values(&[kind]).local())));
        Ok(Self { duration, unflushed, frontend: OnceLock::new() })
    }

    pub(crate) fn watch(&self, frontend: &Arc<Frontend>) {
        self.frontend.get_or_init(|| Arc::downgrade(frontend));
    }

    pub(crate) fn observe(&self, kind: &str, commands: usize, took: Duration) {
        let Some(index) = KINDS.iter().position(|name| *name == kind) else { return };
        let by_kind = self.unflushed.local().lock();
        (0..commands).for_each(|_| by_kind[index].observe(took.as_secs_f64()));
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        for by_kind in self.unflushed.all() {
            by_kind.lock().iter().for_each(LocalHistogram::flush);
        }
        let (frontend, unused) = (self.frontend.get().and_then(Weak::upgrade), Statistics::default());
        let statistics = frontend.as_deref().map_or(&unused, Frontend::statistics);
        let (used, limit) = frontend.as_deref().map(Frontend::memory).unwrap_or_default();
        let mut all = Families { families: self.duration.collect() };
        statistics.errors().for_each(|(code, count)| all.set(&REDIS_ERRORS, &[code], count as f64));
        all.set(&REDIS_SERVER_ERRORS, &[], statistics.server_errors.get() as f64);
        all.set(&REDIS_RECEIVED_BYTES, &[], statistics.received_bytes.get() as f64);
        all.set(&REDIS_SENT_BYTES, &[], statistics.sent_bytes.get() as f64);
        all.set(&REDIS_CONFLICTS, &[], frontend.as_deref().map_or(0, Frontend::conflicts) as f64);
        all.set(&REDIS_SLOW_CLIENTS, &[], statistics.slow_clients.get() as f64);
        all.set(&REDIS_BUFFER, &[], used as f64);
        all.set(&REDIS_BUFFER_LIMIT, &[], limit as f64);
        all.families
    }
}
