//! Calls of a node that stands alone: it has all keys, and remembers no requests.

use std::time::Duration;

use backon::ExponentialBackoff;
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::{Client, KvClient};
use crate::{
    Error,
    request_id::RequestIds,
    retry::{CallKind, Decision, Failure, decide},
};

/// Where a call stands among its attempts.
#[derive(Debug)]
pub(crate) struct Attempt {
    operation: &'static str,
    kind: CallKind,
    pauses: ExponentialBackoff,
    made: u32,
    deadline: Instant,
}

impl Client {
    pub(super) fn attempt(&self, operation: &'static str, kind: CallKind, call: u64) -> Attempt {
        let pauses = self.shared.options.backoff(call);
        Attempt { operation, kind, pauses, made: 0, deadline: Instant::now() + self.timeout }
    }

    pub(super) async fn call_node<T, Send, Answer>(
        &self,
        ids: &RequestIds,
        operation: &'static str,
        kind: CallKind,
        send: Send,
    ) -> Result<T, Error>
    where
        Send: Fn(KvClient, v1::RequestHeader, Duration) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let header = ids.next_header();
        let sequence = header.request_id.as_ref().map_or(0, |id| id.sequence);
        let mut attempt = self.attempt(operation, kind, sequence);
        loop {
            let remaining = attempt.deadline.saturating_duration_since(Instant::now());
            let sent = send(self.kv(), header.clone(), remaining);
            match tokio::time::timeout(remaining, sent).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => self.after_node_failure(&mut attempt, status).await?,
                Err(_elapsed) if kind == CallKind::Read => {
                    let node = self.node_name();
                    return Err(Error::Deadline { operation, node, timeout: self.timeout, source: None });
                }
                Err(_elapsed) => {
                    return Err(Error::OutcomeUnknown { operation, node: self.node_name(), source: None });
                }
            }
        }
    }

    /// Follows the retry table: returns when the call may be sent again, else the error for the caller.
    pub(super) async fn after_node_failure(&self, attempt: &mut Attempt, status: Status) -> Result<(), Error> {
        attempt.made += 1;
        let failure = Failure::of(&status);
        let (operation, node) = (attempt.operation, self.node_name());
        let source = Box::new(status);
        match decide(attempt.kind, failure) {
            Decision::Refuse => return Err(Error::Refused { operation, node, source }),
            Decision::OutcomeUnknown => return Err(Error::OutcomeUnknown { operation, node, source: Some(source) }),
            Decision::Retry => {}
        }
        let Some(pause) = attempt.pauses.next() else {
            return Err(exhausted(operation, node, attempt.made, failure, source));
        };
        tracing::debug!(operation, node, attempt = attempt.made, ?failure, "retrying after a backoff");
        let late = |node, source| Error::Deadline { operation, node, timeout: self.timeout, source: Some(source) };
        if Instant::now() + pause >= attempt.deadline {
            return Err(late(node, source));
        }
        tokio::time::sleep(pause).await;
        // Sent without time left, its outcome would be unknown for nothing.
        if Instant::now() >= attempt.deadline {
            return Err(late(node, source));
        }
        Ok(())
    }
}

fn exhausted(operation: &'static str, node: String, attempts: u32, failure: Failure, source: Box<Status>) -> Error {
    match failure {
        Failure::Answered(Code::ResourceExhausted) => Error::Overloaded { operation, node, attempts, source },
        _ => Error::Unavailable { operation, node, attempts, source },
    }
}
