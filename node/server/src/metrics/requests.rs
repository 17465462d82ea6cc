//! Counts and times the calls of the data plane.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry};
use tokio::time::Instant;
use tonic::Code;

use super::mobile::MobileMetrics;
use super::resources::ResourceMetrics;
use super::traffic::Traffic;
use super::{BUCKETS, Definition, REQUEST_DURATION, REQUESTS, REQUESTS_IN_FLIGHT};
use crate::slow_log::SlowLog;

/// A call of the data plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rpc {
    /// One key.
    Get,
    /// Many keys.
    BatchGet,
    /// One value.
    Put,
    /// One key less.
    Delete,
    /// A batch.
    Write,
    /// A range.
    Scan,
}

impl Rpc {
    /// Every call.
    pub const ALL: [Self; 6] = [Self::Get, Self::BatchGet, Self::Put, Self::Delete, Self::Write, Self::Scan];

    /// Its name as a label.
    pub fn label(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::BatchGet => "batch_get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Write => "write",
            Self::Scan => "scan",
        }
    }
}

/// The instruments of the data plane.
#[derive(Debug)]
pub struct NodeMetrics {
    pub(crate) resources: ResourceMetrics,
    pub(crate) storage: crate::last_known::LastKnown<super::storage::StorageFigures>,
    /// The monthly price of a GiB by tier name, as the controller last set it.
    pub(crate) tier_prices: Mutex<BTreeMap<String, f64>>,
    pub(crate) slow_log: Arc<SlowLog>,
    pub(super) mobile: MobileMetrics,
    ended: IntCounterVec,
    duration: HistogramVec,
    in_flight: IntGauge,
    traffic: Traffic,
    registry: Registry,
}

impl NodeMetrics {
    /// Instruments at zero, for every call: a rate can be taken from the first scrape on.
    pub fn new() -> Result<Arc<Self>, prometheus::Error> {
        let registry = Registry::new();
        let metrics = Self {
            resources: ResourceMetrics::new(&registry)?,
            storage: crate::last_known::LastKnown::default(),
            tier_prices: Mutex::default(),
            slow_log: Arc::new(SlowLog::new()),
            mobile: MobileMetrics::new(&registry)?,
            ended: IntCounterVec::new(options(&REQUESTS), REQUESTS.labels)?,
            duration: HistogramVec::new(
                HistogramOpts::from(options(&REQUEST_DURATION)).buckets(BUCKETS.to_vec()),
                REQUEST_DURATION.labels,
            )?,
            in_flight: IntGauge::with_opts(options(&REQUESTS_IN_FLIGHT))?,
            traffic: Traffic::default(),
            registry,
        };
        for rpc in Rpc::ALL {
            metrics.ended.with_label_values(&[rpc.label(), code_label(Code::Ok)]);
            metrics.duration.with_label_values(&[rpc.label()]);
        }
        Ok(Arc::new(metrics))
    }

    /// Begins to time a call.
    pub fn start(self: &Arc<Self>, rpc: Rpc) -> RequestTimer {
        self.in_flight.inc();
        RequestTimer { metrics: Arc::clone(self), rpc, started: Instant::now(), code: Code::Cancelled }
    }

    /// Counts requests that arrived in one call and succeeded together.
    pub(crate) fn succeeded(&self, rpc: Rpc, requests: usize, took: std::time::Duration) {
        self.ended.with_label_values(&[rpc.label(), code_label(Code::Ok)]).inc_by(requests as u64);
        let duration = self.duration.with_label_values(&[rpc.label()]);
        (0..requests).for_each(|_| duration.observe(took.as_secs_f64()));
    }

    /// Calls under way.
    pub fn in_flight(&self) -> i64 {
        self.in_flight.get()
    }

    pub(crate) const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// What was counted so far.
    pub fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.ended.collect();
        families.extend(self.resources.redis.collect());
        families.extend(self.registry.gather());
        families.extend(self.duration.collect());
        families.extend(self.in_flight.collect());
        families
    }
}

fn options(definition: &Definition) -> Opts {
    Opts::new(definition.name, definition.help)
}

/// Times one call. Dropped without an outcome, the call was cancelled: its client went, or its time was up.
#[derive(Debug)]
pub struct RequestTimer {
    metrics: Arc<NodeMetrics>,
    rpc: Rpc,
    started: Instant,
    code: Code,
}

impl RequestTimer {
    /// Ends the call with this code; `None`: it succeeded.
    pub fn finish(mut self, code: Option<Code>) {
        self.code = code.unwrap_or(Code::Ok);
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        let metrics = &self.metrics;
        let rpc = self.rpc.label();
        metrics.in_flight.dec();
        metrics.ended.with_label_values(&[rpc, code_label(self.code)]).inc();
        metrics.duration.with_label_values(&[rpc]).observe(self.started.elapsed().as_secs_f64());
    }
}

/// The code as the gRPC specification spells it.
fn code_label(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn ended(metrics: &NodeMetrics, rpc: Rpc, code: &str) -> u64 {
        metrics.ended.with_label_values(&[rpc.label(), code]).get()
    }

    #[tokio::test]
    async fn a_call_is_counted_once_with_its_outcome() {
        let metrics = NodeMetrics::new().unwrap();
        let timer = metrics.start(Rpc::Get);
        assert_eq!(metrics.in_flight(), 1);
        timer.finish(None);
        metrics.start(Rpc::Get).finish(Some(Code::InvalidArgument));
        drop(metrics.start(Rpc::Scan));
        assert_eq!(metrics.in_flight(), 0);
        assert_eq!(ended(&metrics, Rpc::Get, "OK"), 1);
        assert_eq!(ended(&metrics, Rpc::Get, "INVALID_ARGUMENT"), 1);
        assert_eq!(ended(&metrics, Rpc::Scan, "CANCELLED"), 1);
        let observed = metrics.duration.with_label_values(&["get"]).get_sample_count();
        assert_eq!(observed, 2);
    }
}
