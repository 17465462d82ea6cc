//! Records with a TTL, through which wrong clocks reach the replicated state. A clock may let them expire early or late, but all
//! replicas must agree, and one that was found expired must never return.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use thermocline_proto::v1;
use thermocline_proto::v1::condition::Expected;
use thermocline_shard::operation::{self, Change, Kind, Outcome, Update, plain};
use thermocline_shard::transaction::Shards;

use crate::clients::SLOTS;
use crate::dispatch::Dispatcher;
use crate::invariant::{Held, Violation};
use crate::observer::Observer;

const SUFFIX: &str = "/lease";
const LEASES: u64 = 4;

/// Whether a key is that of a lease.
pub fn is_lease(key: &[u8]) -> bool {
    key.ends_with(SUFFIX.as_bytes())
}

/// The client that takes leases.
#[derive(Debug, Default)]
pub struct Leases {
    expired: AtomicU64,
    is_closed: AtomicBool,
}

/// What the client has seen of one lease.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    newest: u64,
    /// Versions up to this one were found expired.
    expired: u64,
}

impl Seen {
    fn found(&mut self, version: u64) -> Held {
        if version <= self.expired || version < self.newest {
            return Err(Violation::of("an expired record never returns", format!("version {version} after {self:?}")));
        }
        self.newest = version;
        Ok(())
    }

    /// Returns whether that is news.
    fn found_absent(&mut self) -> bool {
        std::mem::replace(&mut self.expired, self.newest) < self.newest
    }
}

impl Leases {
    /// How many leases were seen to expire.
    pub fn expired(&self) -> u64 {
        self.expired.load(Ordering::SeqCst)
    }

    /// The client makes no further call.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Tests whether a lease is free, and sometimes takes it, until it is closed.
    pub async fn run(self: Arc<Self>, shards: Dispatcher, observer: Arc<Observer>, mut chance: ChaCha8Rng) {
        let mut all = [Seen::default(); LEASES as usize];
        while !self.is_closed.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(chance.random_range(20..200))).await;
            let number = chance.random_range(0..LEASES);
            let key = Bytes::from(format!("{:02}{SUFFIX}", number * SLOTS / LEASES));
            let expiry = Some(v1::Expiry { ttl_ms: chance.random_range(200..2000), at_ms: 0 });
            let take = chance.random_bool(0.3).then(|| Change { expiry, ..plain(key.clone(), Some("held".into())) });
            let (seen, takes) = (&mut all[number as usize], take.is_some());
            let is_free = v1::Condition { key, expected: Some(Expected::Absent(true)) };
            let update = Update { conditions: vec![is_free], changes: take.into_iter().collect() };
            match shards.execute(operation::new(Kind::Update(update), None)).await {
                Ok(Outcome::Done(version)) => {
                    self.expired.fetch_add(seen.found_absent().into(), Ordering::SeqCst);
                    if takes {
                        observer.judge(seen.found(version));
                    }
                }
                Ok(Outcome::ConditionFailed(failed)) => observer.judge(seen.found(failed.actual_version)),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_that_is_found_after_it_expired_is_a_violation() {
        let mut seen = Seen::default();
        assert!(!seen.found_absent());
        assert!(seen.found(5).is_ok() && seen.found(5).is_ok());
        assert!(seen.found_absent() && !seen.found_absent());
        assert!(seen.found(5).is_err() && seen.found(6).is_ok());
    }
}
