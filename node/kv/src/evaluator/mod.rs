//! Hands a leader's write to its shard's proposer, which latches its keys and evaluates it through the [`Reader`].
//!
//! Until the cluster enables [`Feature::RequestCore`], writes are proposed unevaluated, after `screening`.

mod screening;

use std::sync::{Arc, Once};
use std::time::Duration;

use futures::future::BoxFuture;
use thermocline_engine::Engine;
use thermocline_shard::evaluation::{Attempt, Group, ReadFailure, RecordReader};
use thermocline_shard::host::{Resident, SubmitError, WriteError};
use thermocline_shard::operation::{Operation, Outcome, is_dynamic};
use tokio::time::Instant;

use crate::environment::{Feature, Node};
use crate::reader::{ReadPlan, Workload};
use crate::{ErrorKind, KvError, Reader};

/// A group gives up its latches once it has waited this long for a device.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a write has no outcome.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EvaluationError {
    /// Nothing was written.
    #[error("cannot read the records that the write depends on")]
    Read(#[from] KvError),
    #[error("cannot replicate the write")]
    Propose(#[from] WriteError),
}

impl From<SubmitError> for EvaluationError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Write(error) => Self::Propose(error),
            SubmitError::Read(failure) => Self::Read(match failure.downcast::<KvError>() {
                Ok(error) => *error,
                Err(other) => ErrorKind::Unavailable.error(other.to_string()).without_effect(),
            }),
        }
    }
}

pub(crate) struct Evaluator {
    node: Arc<dyn Node>,
    reader: Reader,
    enabled: Once,
}

impl Evaluator {
    pub(crate) const fn new(node: Arc<dyn Node>, reader: Reader) -> Self {
        Self { node, reader, enabled: Once::new() }
    }

    pub(crate) async fn execute(
        &self,
        resident: &Arc<Resident<Engine>>,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Outcome, EvaluationError> {
        if self.enabled.is_completed() || self.node.require(Feature::RequestCore).is_ok() {
            self.enabled.call_once(|| self.node.evaluate_with(Arc::new(self.reader.clone())));
        } else if operation.kind.as_ref().is_some_and(is_dynamic) {
            let message = "the shard's leader has not enabled the feature request-core yet";
            return Err(ErrorKind::Unavailable.error(message).without_effect().into());
        } else if let Some(kind) = &operation.kind {
            Box::pin(screening::screen(&self.reader, resident, kind, deadline)).await?;
        }
        Ok(resident.submit(operation).await?)
    }
}

impl RecordReader for Reader {
    fn read(&self, group: Arc<Group>) -> BoxFuture<'_, Result<Attempt, ReadFailure>> {
        Box::pin(async move {
            let keys = group.keys();
            let plan = ReadPlan { keys: &keys, heats: group.heats(), deadline: None };
            let workload = if group.has_scripts() { Workload::Scripts } else { Workload::Commands };
            let read = self.run_as(workload, plan, move |view| group.evaluate(view));
            let read = tokio::time::timeout(READ_TIMEOUT, read).await;
            let late = "the records that the write depends on were not read in time; nothing was written";
            Ok(read.map_err(|_| ErrorKind::Unavailable.error(late).without_effect())??)
        })
    }
}
