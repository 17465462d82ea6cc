//! Tokens for `WATCH` on missing keys, which have no version to show that they were created and deleted again.
//!
//! A token names the time between two writes to the shard. A key in the table keeps its token until it is written, and every other key
//! has the current one. So a key never has the same token before and after a write.
//!
//! The table is not replicated. Losing an entry is safe: any write to the shard then changes the key's token, and the client repeats its
//! transaction. Keys are stored as hashes, and a collision has the same result.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// The keys of one generation, which then takes about 512 KiB.
const GENERATION_KEYS: usize = 25_000;

/// Shared by all replicas, because a key can move between them.
static NEXT_TOKEN: AtomicU64 = AtomicU64::new(1);

/// The watched keys in two generations. When the recent one is full, it replaces the older one.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// `None` if no token was issued since the last write.
    current: Option<u64>,
    recent: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
    hasher: RandomState,
}

impl Watches {
    pub(super) fn token(&mut self, key: &[u8]) -> u64 {
        let hash = self.hasher.hash_one(key);
        if let Some(token) = self.recent.get(&hash) {
            return *token;
        }
        let current = *self.current.get_or_insert_with(|| NEXT_TOKEN.fetch_add(1, Ordering::Relaxed));
        let token = self.older.remove(&hash).unwrap_or(current);
        if self.recent.len() >= GENERATION_KEYS {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(hash, token);
        token
    }

    pub(super) fn note_write(&mut self, key: &[u8]) {
        self.current = None;
        if !self.recent.is_empty() || !self.older.is_empty() {
            let hash = self.hasher.hash_one(key);
            self.recent.remove(&hash);
            self.older.remove(&hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_only_writes_to_other_keys_and_those_only_until_its_eviction() {
        let survives = |generations: usize, written: Option<&str>| {
            let mut watches = Watches::default();
            let token = watches.token(b"key");
            for other in 0..generations * GENERATION_KEYS {
                watches.token(&other.to_be_bytes());
            }
            written.into_iter().for_each(|key| watches.note_write(key.as_bytes()));
            watches.token(b"key") == token
        };
        assert_eq!([0, 1, 2].map(|generations| survives(generations, None)), [true; 3]);
        assert_eq!([0, 1, 2].map(|generations| survives(generations, Some("key"))), [false; 3]);
        assert_eq!([0, 1, 2].map(|generations| survives(generations, Some("other"))), [true, true, false]);
    }
}
