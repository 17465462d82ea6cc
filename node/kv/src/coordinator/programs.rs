//! Chooses how a Redis program runs.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::replica::v1::Program;
use thermocline_shard::operation::{self, Kind, Operation, Outcome};
use thermocline_shard::program::{foreign_key, staging_key};
use thermocline_shard::transaction::{Failure, Shards};
use thermocline_structures::{has_oversized_argument, is_dynamic};
use tokio::time::Instant;

use super::view::Evaluated;
use super::{Coordinator, error_of};
use crate::environment::Feature;
use crate::{Call, Context, ErrorKind, Result};

/// Shard by shard, a pipeline takes one more commit for each change of shard. From this many changes on, a transaction is cheaper.
const MIN_CHANGES_IF_BLIND: usize = 3;
/// The same for a pipeline that reads, whose transaction can meet a conflict.
const MIN_CHANGES: usize = 9;
/// A peer that fails later than this has already waited for a failover.
const EARLY_FAILURE: Duration = Duration::from_secs(10);

/// What the commands of a program need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// They take effect at one moment.
    Atomic,
    /// They take effect in order. The program is declined if it is better run shard by shard.
    Pipelined,
}

impl Coordinator {
    /// Serves a call, also if it is a program whose keys span shards. `None`, without effect, if it is declined.
    pub(crate) async fn run(self: &Arc<Self>, call: &Call, isolation: Isolation) -> Result<Option<Outcome>> {
        let (Call::Query(program) | Call::Operation(Operation { kind: Some(Kind::Program(program)), .. })) = call
        else {
            return Ok(Some(self.dispatcher.call(call).await?));
        };
        // No message or log entry could carry such a program.
        if has_oversized_argument(&program.code) && !program.keys.is_empty() {
            return Box::pin(self.run_staged(program, None)).await.map(Some);
        }
        let outcome = self.run_unstaged(call, program, isolation).await?;
        match outcome.as_ref().and_then(staging_key) {
            Some(key) => Box::pin(self.run_staged(program, Some(key))).await.map(Some),
            None => Ok(outcome),
        }
    }

    async fn run_unstaged(
        self: &Arc<Self>,
        call: &Call,
        program: &Program,
        isolation: Isolation,
    ) -> Result<Option<Outcome>> {
        if is_dynamic(&program.code) {
            return Box::pin(self.run_dynamic(program.clone())).await.map(Some);
        }
        if !self.seem_to_span_shards(&program.keys) {
            match self.dispatcher.call(call).await {
                Err(Failure::SpansShards(_)) => {}
                // A leader checks all keys against the quotas. A coordinator submits the changes, which may add to none of them.
                Err(Failure::Refused(error) | Failure::Unknown(error))
                    if error.kind() == ErrorKind::OverQuota
                        && isolation == Isolation::Atomic
                        && program.keys.len() > 1 => {}
                result => return Ok(Some(result?)),
            }
        }
        if matches!(call, Call::Query(_)) {
            Box::pin(self.read_across(program, isolation)).await
        } else {
            Box::pin(self.write_across(program, isolation)).await
        }
    }

    /// Runs a program that may use undeclared keys. A pipeline of scripts is never declined: each might need its own transaction.
    ///
    /// The keys that an attempt finds are declared in the next, which so queues with the other programs that use them.
    async fn run_dynamic(self: &Arc<Self>, mut program: Program) -> Result<Outcome> {
        if program.keys.is_empty() {
            self.reader.require_time(&program).await?;
            let trial = self.reader.evaluate(std::slice::from_ref(&program)).await;
            let Evaluated { mut outcomes, undeclared, .. } =
                trial.map_err(|error| error_of(Failure::Refused(error)))?;
            match outcomes.pop() {
                Some(outcome) if undeclared.is_empty() => return Ok(outcome),
                _ => program.keys = undeclared,
            }
        }
        if !self.seem_to_span_shards(&program.keys) {
            match self.dispatcher.execute(operation::new(Kind::Program(program.clone()), None)).await {
                Ok(outcome) => match foreign_key(&outcome) {
                    Some(key) => program.keys.push(key),
                    None => return Ok(outcome),
                },
                Err(Failure::SpansShards(_)) => {}
                // Only a coordinator checks the undeclared keys against the fence.
                Err(Failure::Refused(error)) if error.kind() == ErrorKind::Restoring => {}
                // A leader admits a script before it runs. A coordinator submits its changes, which may need no space.
                Err(Failure::Refused(error) | Failure::Unknown(error)) if error.kind() == ErrorKind::TiersFull => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        // The scripts of a queue share its named keys, and those tend to sort after the keys with job ids.
        Box::pin(self.run_at_leader(program.keys.iter().max(), &program)).await
    }

    fn seem_to_span_shards(&self, keys: &[Bytes]) -> bool {
        let end = keys.iter().min().filter(|_| keys.len() > 1).and_then(|first| self.dispatcher.shard_end(first));
        end.is_some_and(|end| keys.iter().any(|key| *key >= end))
    }

    fn change_shards(&self, keys: &[Bytes], times: usize) -> bool {
        let mut ends = keys.iter().map(|key| self.dispatcher.shard_end(key));
        let mut previous = ends.next().flatten();
        ends.filter(|end| std::mem::replace(&mut previous, end.clone()) != *end).take(times).count() == times
    }

    async fn read_across(self: &Arc<Self>, program: &Program, isolation: Isolation) -> Result<Option<Outcome>> {
        if let Some(outcome) = self.reader.query(program).await? {
            return Ok(Some(outcome));
        }
        self.count_conflict();
        match isolation {
            Isolation::Atomic => Box::pin(self.run_at_anchor(program)).await.map(Some),
            Isolation::Pipelined => Ok(None),
        }
    }

    async fn write_across(self: &Arc<Self>, program: &Program, isolation: Isolation) -> Result<Option<Outcome>> {
        let is_pipelined = isolation == Isolation::Pipelined;
        if is_pipelined && !self.change_shards(&program.keys, MIN_CHANGES_IF_BLIND) {
            return Ok(None);
        }
        self.dispatcher.await_feature(Feature::Operations).await?;
        self.reader.require_time(program).await?;
        match self.reader.evaluate_blind(program) {
            Some(Evaluated { mut outcomes, update, .. }) => {
                if !update.changes.is_empty() {
                    self.write_blind(update.changes).await?;
                }
                Ok(outcomes.pop())
            }
            None if !is_pipelined => self.run_at_anchor(program).await.map(Some),
            None if self.change_shards(&program.keys, MIN_CHANGES) => self.try_once(program.clone()).await,
            None => Ok(None),
        }
    }

    async fn run_at_anchor(self: &Arc<Self>, program: &Program) -> Result<Outcome> {
        self.run_at_leader(program.keys.iter().min(), program).await
    }

    /// Queues a program at the leader of one of its keys, where it meets those of the other nodes. Any node would be correct.
    async fn run_at_leader(self: &Arc<Self>, key: Option<&Bytes>, program: &Program) -> Result<Outcome> {
        let router = self.dispatcher.router();
        if let Some(key) = key
            && let Some(peer) =
                router.leader_of(key).filter(|peer| *peer != router.topology().me() && self.has_request_core())
            && let Ok(_permit) = self.forwarded.try_acquire()
        {
            let (sent, context) = (Instant::now(), Context::default());
            match router.watching_leader(key, pin!(self.dispatcher.coordinate_at(&context, peer, program))).await {
                Err(error) if error.kind() == ErrorKind::Unreachable => {}
                Err(error) if error.had_no_effect() && sent.elapsed() < EARLY_FAILURE => {}
                result => return result,
            }
        }
        self.enqueue(program.clone(), None).await
    }
}
