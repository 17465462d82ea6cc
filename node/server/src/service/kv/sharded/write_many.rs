//! WriteMany: independent writes in one call. They start together, so those for one shard share a log entry.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use thermocline_kv::KvError;
use thermocline_proto::v1;
use thermocline_proto::v1::mutation::Kind;
use thermocline_proto::v1::write_outcome::Outcome;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::ShardPlane;
use crate::metrics::Rpc;
use crate::security::{Caller, keys};
use crate::service::kv::message_size;
use crate::service::limits;
use crate::slow_log::Origin;

/// The shards of one call share a log sync, so their outcomes are usually microseconds apart. This leaves room for a second sync.
const LINGER: Duration = Duration::from_millis(4);

/// The outcomes of a call's writes, as they come.
pub type Outcomes = Pin<Box<dyn Stream<Item = Result<v1::WriteManyResponse, Status>> + Send>>;

impl ShardPlane {
    pub(in crate::service::kv) fn write_many(
        self: Arc<Self>,
        caller: Option<&Arc<Caller>>,
        origin: &Origin,
        request: v1::WriteManyRequest,
    ) -> Result<Outcomes, Status> {
        limits::at_most("writes", "writes", request.writes.len(), limits::MAX_WRITES)?;
        let arrived = Instant::now();
        let writes = (0..).zip(request.writes).map(|(index, v1::TimedWrite { write, within_ms })| {
            let write = write.unwrap_or_default();
            let deadline = (within_ms != 0).then(|| arrived + Duration::from_millis(within_ms.into()));
            Arc::clone(&self).outcome_of(index, origin.clone(), keys::check(caller, &write), write, deadline)
        });
        let running: FuturesUnordered<_> = writes.collect();
        Ok(Box::pin(stream::unfold((running, Vec::new()), |(mut running, mut ready)| async move {
            if ready.is_empty() {
                ready.push(running.next().await?);
                let until = Instant::now() + LINGER;
                while let Ok(Some(outcome)) = timeout_at(until, running.next()).await {
                    ready.push(outcome);
                }
            }
            Some((Ok(v1::WriteManyResponse { outcomes: message_size::take_fitting(&mut ready) }), (running, ready)))
        })))
    }

    async fn outcome_of(
        self: Arc<Self>,
        index: u32,
        origin: Origin,
        permission: Result<(), Status>,
        write: v1::WriteRequest,
        deadline: Option<Instant>,
    ) -> v1::WriteOutcome {
        let timer = self.local.metrics.start(rpc_of(&write));
        let leads = |key: &Bytes| self.cluster.host.owner(key).is_some_and(|resident| resident.replica().leads());
        let forwarded_key = write.mutations.iter().find_map(key_of).filter(|key| !leads(key)).cloned();
        let result = match permission {
            Ok(()) => {
                let trace = origin.trace_write("Kv/WriteMany", &write.mutations);
                self.local.metrics.slow_log.watch(trace, self.write_batch(write, deadline, false)).await
            }
            Err(denied) => Err(denied),
        };
        timer.finish(result.as_ref().err().map(Status::code));
        // Tells the client where to send its next write.
        let route = match forwarded_key.filter(|_| result.is_ok()) {
            Some(key) => Box::pin(self.cluster.router.owner(&key)).await.ok(),
            None => None,
        };
        let outcome =
            result.map_or_else(|status| Outcome::Refused(KvError::from(status).to_refusal()), Outcome::Answered);
        v1::WriteOutcome { index, outcome: Some(outcome), route }
    }
}

fn key_of(mutation: &v1::Mutation) -> Option<&Bytes> {
    match mutation.kind.as_ref()? {
        Kind::Put(put) => Some(&put.key),
        Kind::Delete(delete) => Some(&delete.key),
    }
}

/// A write counts as the call that it would have been alone.
fn rpc_of(write: &v1::WriteRequest) -> Rpc {
    match write.mutations.as_slice() {
        [v1::Mutation { kind: Some(kind) }] if write.conditions.is_empty() => match kind {
            Kind::Put(_) => Rpc::Put,
            Kind::Delete(_) => Rpc::Delete,
        },
        _ => Rpc::Write,
    }
}
