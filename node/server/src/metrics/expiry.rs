//! Metrics of the expiry sweeper.

use prometheus::IntCounter;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;

use super::{Definition, SWEEP_EXPIRED, SWEEP_FAILURES, SWEEP_ORPHANED, SWEEP_SCANNED};

#[derive(Debug, Clone)]
pub(crate) struct ExpiryMetrics {
    pub(crate) scanned: IntCounter,
    pub(crate) expired: IntCounter,
    pub(crate) orphaned: IntCounter,
    pub(crate) failures: IntCounter,
}

impl ExpiryMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let counter = |definition: Definition| IntCounter::new(definition.name, definition.help);
        Ok(Self {
            scanned: counter(SWEEP_SCANNED)?,
            expired: counter(SWEEP_EXPIRED)?,
            orphaned: counter(SWEEP_ORPHANED)?,
            failures: counter(SWEEP_FAILURES)?,
        })
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        [&self.scanned, &self.expired, &self.orphaned, &self.failures]
            .into_iter()
            .flat_map(Collector::collect)
            .collect()
    }
}
