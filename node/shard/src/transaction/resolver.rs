//! Ends the transactions that their coordinators have abandoned. Timeouts affect only how soon, never the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_proto::replica::v1 as wire;
use tokio::time::{Instant, MissedTickBehavior};

use super::{Shards, complete, finish};
use crate::ShardId;
use crate::host::Resident;
use crate::ledger::{TransactionKey, Unfinished};
use crate::machine::ShardStore;
use crate::operation::{self, Kind, Obstacle, Outcome, blocked, span_of};

const INTERVAL: Duration = Duration::from_millis(500);
/// A coordinator has this long to finish a committed transaction.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RUNNING: usize = 256;

type Leftover = (ShardId, TransactionKey);

/// Watches the shards that one node leads.
#[derive(Debug, Default)]
pub struct Resolver {
    /// The latest renewal of each leftover, and when that was first seen. `None` while it is being resolved.
    seen: BTreeMap<Leftover, (u64, Option<Instant>)>,
}

impl Resolver {
    /// Runs until it is dropped. `residents` lists the node's replicas.
    pub async fn run<S: ShardStore>(mut self, shards: &impl Shards, residents: impl Fn() -> Vec<Arc<Resident<S>>>) {
        let (mut ticks, mut running) = (tokio::time::interval(INTERVAL), FuturesUnordered::new());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(leftover) = running.next() => drop(self.seen.remove(&leftover)),
                _ = ticks.tick() => {
                    for (leftover, state) in self.overdue(leftovers(&residents()), MAX_RUNNING - running.len()) {
                        running.push(resolve(shards, leftover, state));
                    }
                }
            }
        }
    }

    fn overdue(&mut self, current: BTreeMap<Leftover, Unfinished>, limit: usize) -> Vec<(Leftover, Unfinished)> {
        self.seen.retain(|leftover, _| current.contains_key(leftover));
        let now = Instant::now();
        let overdue = current.into_iter().filter(|(leftover, state)| {
            let (timeout, renewal) = match state {
                Unfinished::Locks { timeout, renewal, .. } => (*timeout, *renewal),
                Unfinished::Decided(_) => (FINISH_TIMEOUT, 0),
            };
            let (known, seen) = self.seen.entry(leftover.clone()).or_insert((renewal, Some(now)));
            if std::mem::replace(known, renewal) != renewal {
                *seen = seen.and(Some(now));
            }
            seen.take_if(|seen| now - *seen >= timeout).is_some()
        });
        overdue.take(limit).collect()
    }
}

fn leftovers<S: ShardStore>(residents: &[Arc<Resident<S>>]) -> BTreeMap<Leftover, Unfinished> {
    let mut all = BTreeMap::new();
    for resident in residents.iter().filter(|resident| resident.replica().leads()) {
        all.extend(resident.ledger().unfinished().into_iter().map(|(id, state)| ((resident.shard(), id), state)));
    }
    all
}

async fn resolve(shards: &impl Shards, leftover: Leftover, state: Unfinished) -> Leftover {
    let (shard, (anchor, version)) = leftover.clone();
    tracing::debug!(shard = shard.0, version, "resolving an abandoned transaction");
    match state {
        Unfinished::Decided(decision) => complete(shards, decision, || ()).await,
        Unfinished::Locks { keys, .. } => {
            let transaction = wire::TransactionId { anchor, version };
            let version = match shards.execute(operation::new(Kind::Abort(transaction.clone()), None)).await {
                Ok(Outcome::Done(version)) => version,
                Ok(outcome) if outcome == blocked(Obstacle::Aborted) => 0,
                Ok(_) | Err(_) => return leftover,
            };
            finish(shards, &wire::Decision { transaction: Some(transaction), version, spans: vec![span_of(&keys)] })
                .await;
        }
    }
    leftover
}
