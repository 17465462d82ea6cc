//! Carries operations and reads over the simulated network, as a node's shard calls do.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use thermocline_shard::machine::StoredRecord;
use thermocline_shard::operation::{Operation, Outcome};
use thermocline_shard::transaction::{Failure, Shards};
use tokio::time::Instant;

use crate::message::{Answer, Call};
use crate::network::{Broken, Network};

const RETRY_TIME: Duration = Duration::from_secs(4);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Tries the nodes in turn, and follows their hints.
pub struct Dispatcher {
    from: NodeId,
    nodes: Vec<NodeId>,
    network: Arc<Network>,
    turn: AtomicUsize,
}

impl Dispatcher {
    /// A dispatcher on the node `from`.
    pub const fn new(from: NodeId, nodes: Vec<NodeId>, network: Arc<Network>) -> Self {
        Self { from, nodes, network, turn: AtomicUsize::new(0) }
    }

    /// `None` if the key does not exist or no leader answered.
    pub async fn read(&self, key: Bytes) -> Option<StoredRecord> {
        match self.send(Call::Read(key, Consistency::Leader)).await {
            Ok(Answer::Found(record)) => record,
            _ => None,
        }
    }

    async fn send(&self, call: Call) -> Result<Answer, Failure<()>> {
        let (deadline, mut hint) = (Instant::now() + RETRY_TIME, None);
        while Instant::now() < deadline {
            let to = hint.take().unwrap_or_else(|| self.nodes[self.turn.load(Ordering::SeqCst) % self.nodes.len()]);
            let may_have_effect = match self.network.call(self.from, to, call.clone(), ANSWER_TIMEOUT).await {
                Ok(Answer::NotLeader(Some(leader))) if leader != to => {
                    hint = Some(leader);
                    continue;
                }
                Ok(Answer::NotLeader(_) | Answer::Elsewhere) | Err(Broken::Refused) => false,
                Ok(Answer::Unavailable(_)) | Err(_) => true,
                Ok(answer) => return Ok(answer),
            };
            self.turn.fetch_add(1, Ordering::SeqCst);
            if may_have_effect {
                return Err(Failure::Unknown(()));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // The network duplicates calls, so a refusal does not prove that no copy took effect.
        Err(Failure::Unknown(()))
    }
}

impl Shards for Dispatcher {
    type Error = ();

    async fn execute(&self, operation: Operation) -> Result<Outcome, Failure<()>> {
        match self.send(Call::Execute(Box::new(operation))).await? {
            Answer::Executed(outcome) => Ok(*outcome),
            Answer::SpansShards(boundary) => Err(Failure::SpansShards(boundary)),
            _ => Err(Failure::Unknown(())),
        }
    }
}
