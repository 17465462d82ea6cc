//! Metrics of the scrub, and of the repair of damaged replicas.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntGauge};

use super::{
    CORRUPT_FILES, DAMAGED_FILES, DAMAGED_REPLICAS, Definition, REPLICA_REBUILDS, SCRUB_BYTES, SCRUB_LAST_PASS,
};

#[derive(Debug, Clone)]
pub(crate) struct ScrubMetrics {
    pub(crate) bytes: IntCounter,
    pub(crate) last_pass: IntGauge,
    pub(crate) corrupt_files: IntCounter,
    pub(crate) damaged_files: IntGauge,
    pub(crate) damaged_replicas: IntGauge,
    pub(crate) rebuilds: IntCounter,
}

impl ScrubMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let counter = |definition: Definition| IntCounter::new(definition.name, definition.help);
        let gauge = |definition: Definition| IntGauge::new(definition.name, definition.help);
        Ok(Self {
            bytes: counter(SCRUB_BYTES)?,
            last_pass: gauge(SCRUB_LAST_PASS)?,
            corrupt_files: counter(CORRUPT_FILES)?,
            damaged_files: gauge(DAMAGED_FILES)?,
            damaged_replicas: gauge(DAMAGED_REPLICAS)?,
            rebuilds: counter(REPLICA_REBUILDS)?,
        })
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        let collectors: [&dyn Collector; 6] = [
            &self.bytes,
            &self.last_pass,
            &self.corrupt_files,
            &self.damaged_files,
            &self.damaged_replicas,
            &self.rebuilds,
        ];
        collectors.into_iter().flat_map(|collector| collector.collect()).collect()
    }
}
