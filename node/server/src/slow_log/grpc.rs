//! Logs gRPC calls, and serves `thermocline.v1.SlowLog`.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use thermocline_proto::v1::mutation::Kind;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::waits;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status};

use super::SlowLog;
use super::entry::{Command, Entry, clipped};

/// The sender of a call.
#[derive(Clone, Default)]
pub(crate) struct Origin {
    address: Option<SocketAddr>,
    traceparent: Option<AsciiMetadataValue>,
}

impl Origin {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        Self { address: request.remote_addr(), traceparent: request.metadata().get("traceparent").cloned() }
    }

    /// Starts to time a call.
    pub(crate) fn trace<'a>(self, method: &'static str, keys: impl IntoIterator<Item = &'a Bytes>) -> Trace {
        let mut keys = keys.into_iter();
        let (key, has_more_keys) = (keys.next().cloned(), keys.next().is_some());
        Trace { origin: self, method, key, has_more_keys, started: Some(Instant::now()) }
    }

    pub(crate) fn trace_write(self, method: &'static str, mutations: &[v1::Mutation]) -> Trace {
        let keys = mutations.iter().filter_map(|mutation| mutation.kind.as_ref()).map(|kind| match kind {
            Kind::Put(put) => &put.key,
            Kind::Delete(delete) => &delete.key,
        });
        self.trace(method, keys)
    }

    /// The client sets the pace of a scan, so only its waits count.
    pub(crate) fn trace_scan(self, start: &Bytes) -> Trace {
        Trace { started: None, ..self.trace("Kv/Scan", [start]) }
    }
}

/// What the log needs of a call, should it be slow.
pub(crate) struct Trace {
    origin: Origin,
    method: &'static str,
    key: Option<Bytes>,
    has_more_keys: bool,
    started: Option<Instant>,
}

/// Logs on drop, because the slowest calls are those that their clients cancel.
struct Running<'a>(&'a SlowLog, Trace);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let (log, trace) = (self.0, &self.1);
        let waited = || Duration::from_micros(waits::current().total_micros());
        let took = trace.started.map_or_else(waited, |started| started.elapsed());
        // Nodes call each other too: for the shard index, and without a key as a ping.
        if !log.reaches_threshold(took) || trace.key.as_deref().is_none_or(|key| key >= FIRST_OWN_KEY) {
            return;
        }
        log.push(Entry {
            command: Command::Grpc(trace.method),
            commands: 1,
            keys: trace.key.as_deref().map(clipped).into_iter().collect(),
            has_more_keys: trace.has_more_keys,
            client: trace.origin.address,
            client_name: trace.origin.traceparent.as_ref().map(|id| clipped(id.as_bytes())).unwrap_or_default(),
            took,
            waits: waits::current(),
        });
    }
}

impl SlowLog {
    /// Runs a call, and logs it if it is slow.
    pub(crate) fn watch<F: Future>(&self, trace: Trace, call: F) -> impl Future<Output = F::Output> {
        let running = Running(self, trace);
        // `Map` drops the call before the closure, so the waits of a cancelled call have ended when it is logged.
        waits::scope(call.map(move |output| {
            drop(running);
            output
        }))
    }
}

#[tonic::async_trait]
impl v1::slow_log_server::SlowLog for SlowLog {
    async fn list_slow_requests(
        &self,
        _: Request<v1::ListSlowRequestsRequest>,
    ) -> Result<Response<v1::ListSlowRequestsResponse>, Status> {
        let threshold_us = self.threshold_us.load(Ordering::Relaxed);
        Ok(Response::new(v1::ListSlowRequestsResponse { requests: self.list(usize::MAX), threshold_us }))
    }

    async fn update_slow_log(
        &self,
        request: Request<v1::UpdateSlowLogRequest>,
    ) -> Result<Response<v1::UpdateSlowLogResponse>, Status> {
        let v1::UpdateSlowLogRequest { threshold_us, reset } = request.into_inner();
        if let Some(threshold_us) = threshold_us {
            self.threshold_us.store(threshold_us, Ordering::Relaxed);
        }
        if reset {
            self.ring.lock().entries.clear();
        }
        Ok(Response::new(v1::UpdateSlowLogResponse {}))
    }
}
