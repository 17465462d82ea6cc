//! Metrics of the expiry sweeper, the scrub, and the repair of damaged replicas.

use prometheus::{IntCounter, IntGauge, Registry};
use thermocline_maintenance::expiry::ExpiryMetrics;
use thermocline_maintenance::scrub::ScrubMetrics;

use super::{Definition, registered};

pub(super) fn register(registry: &Registry) -> prometheus::Result<(ExpiryMetrics, ScrubMetrics)> {
    let counter = |definition: Definition| registered(registry, IntCounter::new(definition.name, definition.help)?);
    let gauge = |definition: Definition| registered(registry, IntGauge::new(definition.name, definition.help)?);
    let expiry = ExpiryMetrics {
        scanned: counter(super::SWEEP_SCANNED)?,
        expired: counter(super::SWEEP_EXPIRED)?,
        expired_fields: counter(super::SWEEP_EXPIRED_FIELDS)?,
        orphaned: counter(super::SWEEP_ORPHANED)?,
        failures: counter(super::SWEEP_FAILURES)?,
    };
    let scrub = ScrubMetrics {
        bytes: counter(super::SCRUB_BYTES)?,
        last_pass: gauge(super::SCRUB_LAST_PASS)?,
        corrupt_files: counter(super::CORRUPT_FILES)?,
        damaged_files: gauge(super::DAMAGED_FILES)?,
        damaged_replicas: gauge(super::DAMAGED_REPLICAS)?,
        rebuilds: counter(super::REPLICA_REBUILDS)?,
    };
    Ok((expiry, scrub))
}
