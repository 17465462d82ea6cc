//! Metrics of TLS and authentication.

use prometheus::{Gauge, GaugeVec, IntCounterVec, Opts, Registry};
use thermocline_security::Validity;

use super::{AUTHENTICATION_FAILURES, CA_EXPIRY, CERTIFICATE_EXPIRY, registered};

const REASONS: [&str; 6] = ["handshake", "certificate", "plaintext", "anonymous", "password", "throttled"];
const CAS: [&str; 2] = ["intermediate", "root"];

#[derive(Debug, Clone)]
pub(crate) struct SecurityMetrics {
    expiry: Gauge,
    /// Separate, because the renewals of a short-lived certificate hide the expiry of its CA.
    ca_expiry: GaugeVec,
    failures: IntCounterVec,
}

impl SecurityMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = Opts::new(AUTHENTICATION_FAILURES.name, AUTHENTICATION_FAILURES.help);
        let failures = IntCounterVec::new(options, AUTHENTICATION_FAILURES.labels)?;
        for reason in REASONS {
            failures.with_label_values(&[reason]);
        }
        let ca_expiry = GaugeVec::new(Opts::new(CA_EXPIRY.name, CA_EXPIRY.help), CA_EXPIRY.labels)?;
        for ca in CAS {
            ca_expiry.with_label_values(&[ca]);
        }
        let expiry = registered(registry, Gauge::new(CERTIFICATE_EXPIRY.name, CERTIFICATE_EXPIRY.help)?)?;
        Ok(Self { expiry, ca_expiry: registered(registry, ca_expiry)?, failures: registered(registry, failures)? })
    }

    pub(crate) fn set_expiry(&self, validity: &Validity) {
        self.expiry.set(validity.earliest_expiry().as_secs_f64());
        for (ca, expiry) in CAS.into_iter().zip([validity.intermediate, validity.root]) {
            self.ca_expiry.with_label_values(&[ca]).set(expiry.unwrap_or_default().as_secs_f64());
        }
    }

    pub(crate) fn count_refusal(&self, reason: &'static str) {
        self.failures.with_label_values(&[reason]).inc();
    }
}
