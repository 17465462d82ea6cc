//! The metrics of the Redis listener. They are zero on a node without one.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{HistogramOpts, HistogramVec};
use thermocline_redis::{Frontend, Statistics};

use super::requests::BUCKETS;
use super::snapshot::Families;
use super::{REDIS_BUFFER, REDIS_BUFFER_LIMIT, REDIS_CONFLICTS, REDIS_DURATION, REDIS_ERRORS, REDIS_SLOW_CLIENTS};

#[derive(Debug)]
pub(crate) struct RedisMetrics {
    duration: HistogramVec,
    /// Weak, because the front end owns these metrics.
    frontend: OnceLock<Weak<Frontend>>,
}

impl RedisMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let options = HistogramOpts::new(REDIS_DURATION.name, REDIS_DURATION.help).buckets(BUCKETS.to_vec());
        let duration = HistogramVec::new(options, REDIS_DURATION.labels)?;
        for kind in ["read", "write", "other"] {
            duration.with_label_values(&[kind]);
        }
        Ok(Self { duration, frontend: OnceLock::new() })
    }

    pub(crate) fn watch(&self, frontend: &Arc<Frontend>) {
        self.frontend.get_or_init(|| Arc::downgrade(frontend));
    }

    pub(crate) fn observe(&self, kind: &str, commands: usize, took: Duration) {
        let duration = self.duration.with_label_values(&[kind]);
        (0..commands).for_each(|_| duration.observe(took.as_secs_f64()));
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        let (frontend, unused) = (self.frontend.get().and_then(Weak::upgrade), Statistics::default());
        let statistics = frontend.as_deref().map_or(&unused, Frontend::statistics);
        let (used, limit) = frontend.as_deref().map(Frontend::memory).unwrap_or_default();
        let mut all = Families { families: self.duration.collect() };
        statistics.errors().for_each(|(code, count)| all.set(&REDIS_ERRORS, &[code], count as f64));
        all.set(&REDIS_CONFLICTS, &[], statistics.conflicts.get() as f64);
        all.set(&REDIS_SLOW_CLIENTS, &[], statistics.slow_clients.get() as f64);
        all.set(&REDIS_BUFFER, &[], used as f64);
        all.set(&REDIS_BUFFER_LIMIT, &[], limit as f64);
        all.families
    }
}
