//! Counts the calls of mobile stores, which name their purpose in the request metadata.

use prometheus::{IntCounterVec, Opts, Registry};
use tonic::codegen::http::{HeaderMap, HeaderName};

use super::{MOBILE_REQUESTS, registered};

static OPERATION_METADATA: HeaderName = HeaderName::from_static("thermocline-mobile");
/// Other values are ignored, so that a client cannot create series.
const OPERATIONS: [&str; 5] = ["pull", "push", "conflict", "fetch", "marker"];

#[derive(Debug)]
pub(super) struct MobileMetrics(IntCounterVec);

impl MobileMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let requests =
            IntCounterVec::new(Opts::new(MOBILE_REQUESTS.name, MOBILE_REQUESTS.help), MOBILE_REQUESTS.labels)?;
        for operation in OPERATIONS {
            requests.with_label_values(&[operation]);
        }
        registered(registry, requests).map(Self)
    }

    pub(super) fn count(&self, headers: &HeaderMap) {
        if let Some(value) = headers.get(&OPERATION_METADATA)
            && let Some(operation) = OPERATIONS.into_iter().find(|known| known.as_bytes() == value.as_bytes())
        {
            self.0.with_label_values(&[operation]).inc();
        }
    }
}
