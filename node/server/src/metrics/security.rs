//! Metrics of TLS and authentication.

use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounterVec, Opts};

use super::{AUTHENTICATION_FAILURES, CERTIFICATE_EXPIRY};

const REASONS: [&str; 6] = ["handshake", "certificate", "plaintext", "anonymous", "password", "throttled"];

#[derive(Debug, Clone)]
pub(crate) struct SecurityMetrics {
    expiry: Gauge,
    failures: IntCounterVec,
}

impl SecurityMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let options = Opts::new(AUTHENTICATION_FAILURES.name, AUTHENTICATION_FAILURES.help);
        let failures = IntCounterVec::new(options, AUTHENTICATION_FAILURES.labels)?;
        for reason in REASONS {
            failures.with_label_values(&[reason]);
        }
        Ok(Self { expiry: Gauge::new(CERTIFICATE_EXPIRY.name, CERTIFICATE_EXPIRY.help)?, failures })
    }

    pub(crate) fn set_expiry(&self, unix_time: Duration) {
        self.expiry.set(unix_time.as_secs_f64());
    }

    /// Returns the new count.
    pub(crate) fn count_refusal(&self, reason: &'static str) -> u64 {
        let counter = self.failures.with_label_values(&[reason]);
        counter.inc();
        counter.get()
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        [self.expiry.collect(), self.failures.collect()].concat()
    }
}
