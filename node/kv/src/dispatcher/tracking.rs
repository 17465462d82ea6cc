//! Makes a write take effect exactly once, although its leader or coordinator fails.
//!
//! Each attempt has an id. If its response is lost, this node *resolves* it: the shard returns the outcome from its receipt, or else
//! fences the attempt. A fenced attempt has had no effect, so the next one is free to take another path, as it must after a split.

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::LONGEST_WRITE;
use thermocline_proto::replica::v1::{self as wire, AttemptId};
use thermocline_shard::NodeId;
use thermocline_shard::operation::{self, Kind, Obstacle, Operation, Outcome, blocked};
use tokio::time::Instant;

use super::{Dispatcher, extent};
use crate::environment::Feature;
use crate::{Access, Api, Attempts, Call, Context, ErrorKind, KvError, Result};

impl Dispatcher {
    /// Whether this node has to give a call an id. A client that routes, or that sends its own request id, also retries itself. The
    /// other operations are idempotent.
    pub(super) fn must_track(&self, context: &Context, call: &Call) -> bool {
        use Kind::{Commit, DeleteRange, Prepare, Program, SetExpiry, Update};
        let Call::Operation(Operation { request_id: None, kind: Some(kind), .. }) = call else { return false };
        matches!(kind, Update(_) | SetExpiry(_) | Program(_) | DeleteRange(_) | Prepare(_) | Commit(_))
            && context.is_unrouted()
            && context.attempt.is_none()
            && self.has_feature(Feature::NodeSessions)
    }

    /// Dispatches a write until an attempt has an outcome.
    pub(super) async fn dispatch_tracked(&self, context: &Context, call: &Call) -> Result<Outcome> {
        let (keys, access) = extent(context, call)?;
        let mut retries = Attempts::new(&self.router, context, &keys, access);
        loop {
            let (attempt, started) = (self.session.begin()?, Instant::now());
            let tracked = Context { attempt: Some(attempt.id), ..context.clone() };
            let lost = match self.dispatch(&tracked, call).await {
                Err(error) if is_in_doubt(&error) => error,
                result => return result,
            };
            let _held = self.hold(context, call).unwrap_or_default();
            match Box::pin(self.resolve(context, keys.start(), attempt.id, started, lost)).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => Box::pin(retries.retry(error)).await?,
            }
        }
    }

    /// Has a peer coordinate a program, in one attempt. After [`ErrorKind::Unreachable`], the program has had no effect.
    pub(crate) async fn coordinate_at(
        &self,
        context: &Context,
        peer: NodeId,
        program: &wire::Program,
    ) -> Result<Outcome> {
        let call = Call::Coordinate(program.clone());
        let Some(key) = receipt_key(program).filter(|_| self.has_feature(Feature::NodeSessions)) else {
            return self.router.try_write(context, peer, &call).await;
        };
        let (attempt, started) = (self.session.begin()?, Instant::now());
        let tracked = Context { attempt: Some(attempt.id), ..context.clone() };
        match self.router.try_write(&tracked, peer, &call).await {
            // This timeout is that of the peer call, not of the command.
            Err(error) if is_in_doubt(&error) || error.kind() == ErrorKind::DeadlineExceeded => {
                Box::pin(self.resolve(context, key, attempt.id, started, error)).await
            }
            result => result,
        }
    }

    /// Asks the shard of `key` for the outcome of an attempt that has failed with `lost`. The error of a fenced attempt is
    /// [`ErrorKind::Unreachable`], and only that one is without effect.
    async fn resolve(
        &self,
        context: &Context,
        key: &[u8],
        attempt: AttemptId,
        started: Instant,
        lost: KvError,
    ) -> Result<Outcome> {
        let resolve = wire::Resolve { key: Bytes::copy_from_slice(key), attempt: Some(attempt) };
        let (call, keys) = (Call::Operation(operation::new(Kind::Resolve(resolve), None)), KeyRange::single(key));
        let context = Context { api: Api::Records, ..context.clone() };
        let mut retries = Attempts::new(&self.router, &context, &keys, Access::Read);
        let outcome = loop {
            match self.dispatch(&context, &call).await {
                Ok(outcome) => break outcome,
                Err(error) => retries.retry(error.without_effect()).await.map_err(|_| lost.clone())?,
            }
        };
        match outcome {
            Outcome::Done(_) | Outcome::Prepared(_) | Outcome::Reply(_) => Ok(outcome),
            // Any later, the session might have expired.
            _ if outcome == blocked(Obstacle::Aborted) && started.elapsed() < LONGEST_WRITE => {
                Err(ErrorKind::Unreachable.error(lost.message()).with_source(lost).without_effect())
            }
            _ => Err(lost.kind().error(format!("the shard has not kept the reply: {lost}")).with_source(lost)),
        }
    }
}

/// The key whose shard keeps the receipt of a program that a peer coordinates.
pub(crate) fn receipt_key(program: &wire::Program) -> Option<&Bytes> {
    program.keys.iter().min()
}

/// Whether a write may have been applied, and there is time to find out.
fn is_in_doubt(error: &KvError) -> bool {
    !error.had_no_effect()
        && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Disconnected | ErrorKind::Cancelled)
}
