//! Serves calls on the replicas of this node. It never forwards or retries a call.

mod independent;
mod permit;
mod read;
mod write;

use std::sync::Arc;

use thermocline_engine::KeyRange;
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use thermocline_shard::operation::{Outcome, is_dynamic};

pub use self::independent::{IndependentReads, ReadGroup, ReadOutcome};
pub use self::permit::{Permit, staleness_ms};
use crate::environment::Node;
use crate::evaluator::Evaluator;
use crate::restore_fence::{FencedKeys, Pass};
use crate::spill::ReplicaSpill;
use crate::write_gate::WriteGate;
use crate::{Call, Context, ErrorKind, KvError, Reader, Result, Router};

/// The result of asking this node.
pub enum Served<T> {
    Here(T),
    /// Another node has to serve the request: the leader's, if the local replica knows it.
    Elsewhere(Option<NodeId>),
}

/// The replicas of this node, as requests use them.
pub struct Replicas {
    node: Arc<dyn Node>,
    router: Arc<Router>,
    reader: Reader,
    spilling_reader: Reader,
    evaluator: Evaluator,
    write_gate: WriteGate,
}

impl Replicas {
    pub(crate) fn new(node: Arc<dyn Node>, router: Arc<Router>, reader: Reader) -> Self {
        let spilling_reader = reader.spilling_to(ReplicaSpill::new(Arc::clone(&node), Arc::clone(&router)));
        let evaluator = Evaluator::new(Arc::clone(&node), reader.clone());
        Self { node, router, reader, spilling_reader, evaluator, write_gate: WriteGate::default() }
    }

    pub const fn write_gate(&self) -> &WriteGate {
        &self.write_gate
    }

    pub const fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Only a leader read may spill.
    const fn reader_for(&self, consistency: Consistency) -> &Reader {
        if matches!(consistency, Consistency::Leader) { &self.spilling_reader } else { &self.reader }
    }

    /// `keys` is the smallest range that has the call's keys.
    pub(crate) async fn serve(&self, context: &Context, keys: &KeyRange, call: &Call) -> Result<Served<Outcome>> {
        let _admitted = self.pass_fence(context, |fenced| {
            fenced.blocks(context.api, keys, call) || self.may_reach_undeclared(fenced, keys, call)
        })?;
        match call {
            // Boxed, so that reads do not carry its large state.
            Call::Operation(operation) => Box::pin(self.write(context, keys, operation)).await,
            Call::GetMany(read) if read.any_shard => {
                Box::pin(self.read_led_keys(context, read)).await.map(Served::Here)
            }
            read => self.read(context, keys, read).await,
        }
    }

    /// Refuses a request that a restore's fence `blocks`. A restore that starts later waits until the result is dropped.
    pub(crate) fn pass_fence(&self, context: &Context, blocks: impl FnOnce(&FencedKeys) -> bool) -> Result<Pass> {
        let fenced = self.node.restore_fence().current();
        if fenced.is_empty() || context.bypasses_restore_fence || !blocks(&fenced) {
            return Ok(fenced);
        }
        let message = "the restore of these keys is unfinished; the request had no effect";
        Err(ErrorKind::Restoring.error(message).without_effect())
    }

    /// A script can use any key of its shard. After a refusal a coordinator runs it, whose calls name every key.
    fn may_reach_undeclared(&self, fenced: &FencedKeys, keys: &KeyRange, call: &Call) -> bool {
        let shard = || self.router.topology().resident(keys.start())?.descriptor();
        matches!(call, Call::Operation(operation) if operation.kind.as_ref().is_some_and(is_dynamic))
            && shard().is_some_and(|shard| fenced.overlaps(&shard.range))
    }

    /// Turns a failed read of the local replica into a refusal that is retried, if an intact replica can take over.
    pub fn unless_readable_elsewhere(&self, error: KvError, key: &[u8]) -> KvError {
        let resident = (error.kind() == ErrorKind::Unreadable).then(|| self.router.topology().resident(key)).flatten();
        if !resident.is_some_and(|resident| self.node.fail_over(&resident, &error)) {
            return error;
        }
        self.router.unavailable(format!("the shard is failing over to an intact replica; try again: {error}"), key)
    }
}
