//! Limits failed logins. Pure.
//!
//! The limits are per source address, so an attacker elsewhere cannot lock a user out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// Bounds the memory. Beyond it, the source with the fewest recent failures is forgotten.
const MAX_ENTRIES: usize = 4096;

/// A leaky bucket.
struct Limit {
    burst: u32,
    interval: Duration,
}

const PER_USER: Limit = Limit { burst: 5, interval: Duration::from_secs(10) };
const PER_SOURCE: Limit = Limit { burst: 30, interval: Duration::from_secs(2) };

type Key = (Option<IpAddr>, Option<String>);

/// The time at which each bucket is empty again.
#[derive(Default)]
pub(super) struct Throttle(HashMap<Key, Instant>);

fn buckets(source: Option<IpAddr>, user: &str) -> [(Key, Limit); 2] {
    [((source, Some(user.to_owned())), PER_USER), ((source, None), PER_SOURCE)]
}

impl Throttle {
    pub(super) fn allows(&self, source: Option<IpAddr>, user: &str, now: Instant) -> bool {
        buckets(source, user)
            .iter()
            .all(|(key, limit)| self.0.get(key).is_none_or(|empty| *empty <= now + limit.interval * (limit.burst - 1)))
    }

    pub(super) fn record_failure(&mut self, source: Option<IpAddr>, user: &str, now: Instant) {
        self.0.retain(|_, empty| *empty > now);
        for (key, limit) in buckets(source, user) {
            *self.0.entry(key).or_insert(now) += limit.interval;
            if self.0.len() > MAX_ENTRIES
                && let Some(least) = self.0.iter().min_by_key(|(_, empty)| **empty).map(|(key, _)| key.clone())
            {
                self.0.remove(&least);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(number: u32) -> Option<IpAddr> {
        Some(IpAddr::V4(number.into()))
    }

    #[test]
    fn five_failures_block_one_user_at_one_source_for_a_while() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..5 {
            assert!(throttle.allows(source(1), "app", now));
            throttle.record_failure(source(1), "app", now);
        }
        assert!(!throttle.allows(source(1), "app", now + PER_USER.interval / 2));
        assert!(throttle.allows(source(1), "app", now + PER_USER.interval));
        assert!(throttle.allows(source(2), "app", now) && throttle.allows(source(1), "other", now));
    }

    #[test]
    fn a_source_that_tries_many_names_stays_blocked_when_the_table_is_full() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        (0..30).for_each(|user| throttle.record_failure(source(0), &user.to_string(), now));
        (1..2100).for_each(|number| throttle.record_failure(source(number), "app", now));
        assert!(!throttle.allows(source(0), "app", now));
        assert_eq!(throttle.0.len(), MAX_ENTRIES);
    }
}
