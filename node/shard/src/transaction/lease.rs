//! Keeps a transaction's locks for as long as it stages elements.
//!
//! Each renewal restarts the timeout of the locks, so a dead coordinator still blocks its keys only briefly. A renewed lock
//! without a change admits reads: the transaction cannot have committed a change to that key. That ends when a record which the
//! transaction has read expires, because its commit could bring that record back.

use bytes::Bytes;
use futures::future::join_all;
use thermocline_proto::replica::v1::{self as wire, PrepareMode};

use super::part::Part;
use super::{Failure, Shards, insist};
use crate::operation::{self, Change, Kind, Outcome, Update};

/// Renews the locks of one attempt. Every node must support the feature `redis-programs-v3`. Internal to Thermocline's crates.
#[derive(Debug, Clone)]
pub struct Lease {
    pub(super) transaction: Option<wire::TransactionId>,
    pub(super) readable_until_ms: u64,
}

impl Lease {
    /// Renews the locks of `keys`, and writes `elements` under those keys at once. Returns whether the locks were still held.
    ///
    /// # Errors
    /// When a shard stays unavailable or refuses the elements. The transaction must not commit then.
    pub async fn renew<S: Shards>(
        &self,
        shards: &S,
        keys: Vec<Bytes>,
        elements: Vec<Change>,
    ) -> Result<bool, S::Error> {
        let whole = Part::new(Update { conditions: Vec::new(), changes: elements }, keys);
        let mut parts = whole.split(|key| shards.shard_end(key));
        parts.retain(|part| part.span().is_some());
        while !parts.is_empty() {
            let results = join_all(parts.iter().map(|part| insist(shards, self.operation(part)))).await;
            for (mut part, result) in std::mem::take(&mut parts).into_iter().zip(results) {
                match result {
                    Ok(Outcome::Prepared(_)) => {}
                    Ok(_) => return Ok(false),
                    Err(Failure::SpansShards(boundary)) => parts.extend([part.split_to(&boundary), part]),
                    Err(Failure::Refused(error) | Failure::Unknown(error)) => return Err(error),
                }
            }
        }
        Ok(true)
    }

    fn operation(&self, part: &Part) -> wire::Operation {
        let prepare = wire::Prepare {
            transaction: self.transaction.clone(),
            mode: PrepareMode::Renew.into(),
            readable_until_ms: self.readable_until_ms,
            ..part.to_prepare()
        };
        operation::new(Kind::Prepare(prepare), None)
    }
}
