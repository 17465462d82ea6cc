//! Tokens for `WATCH` on missing keys, which have no version to show that they were created and deleted again.
//!
//! The table is not replicated. Losing an entry is safe: the key gets another token, and the client repeats its transaction.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The memory of one generation, counting [`ENTRY_BYTES`] besides each key.
const GENERATION_BYTES: usize = 512 << 10;
const ENTRY_BYTES: usize = 64;

/// Shared by all replicas, because a key can move between them.
static NEXT_TOKEN: AtomicU64 = AtomicU64::new(1);

#[derive(Debug, Clone, Copy)]
struct Watch {
    token: u64,
    /// The key still has its expired record, whose deletion changes nothing for clients.
    awaits_reclaim: bool,
}

/// The watched keys in two generations. When the recent one is full, it replaces the older one.
#[derive(Debug, Default)]
pub(super) struct Watches {
    recent: HashMap<Box<[u8]>, Watch>,
    recent_bytes: usize,
    older: HashMap<Box<[u8]>, Watch>,
}

impl Watches {
    pub(super) fn token(&mut self, key: &[u8], is_expired: bool) -> u64 {
        if let Some(watch) = self.recent.get(key) {
            return watch.token;
        }
        let unwatched = || Watch { token: NEXT_TOKEN.fetch_add(1, Ordering::Relaxed), awaits_reclaim: is_expired };
        let watch = self.older.remove(key).unwrap_or_else(unwatched);
        if self.recent_bytes >= GENERATION_BYTES {
            (self.older, self.recent_bytes) = (std::mem::take(&mut self.recent), 0);
        }
        self.recent.insert(key.into(), watch);
        self.recent_bytes += key.len() + ENTRY_BYTES;
        watch.token
    }

    pub(super) fn note_write(&mut self, key: &[u8], is_delete: bool) {
        let Some(watch) = self.recent.get_mut(key).or_else(|| self.older.get_mut(key)) else { return };
        if is_delete && watch.awaits_reclaim {
            watch.awaits_reclaim = false;
        } else if self.recent.remove(key).is_some() {
            self.recent_bytes -= key.len() + ENTRY_BYTES;
        } else {
            self.older.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_changes_the_token_except_the_deletion_of_an_expired_record() {
        let survives = |is_expired, deletes: &[bool]| {
            let mut watches = Watches::default();
            let token = watches.token(b"key", is_expired);
            watches.note_write(b"other", false);
            deletes.iter().for_each(|is_delete| watches.note_write(b"key", *is_delete));
            watches.token(b"key", false) == token
        };
        assert!(survives(false, &[]) && survives(true, &[true]));
        assert!(!survives(false, &[false]) && !survives(false, &[true]));
        assert!(!survives(true, &[false]) && !survives(true, &[true, true]));
    }

    #[test]
    fn a_key_is_evicted_after_a_generation_without_use() {
        let mut watches = Watches::default();
        let tokens = [b"a", b"b", b"c"].map(|key| watches.token(key, false));
        watches.token(&vec![1; GENERATION_BYTES], false);
        watches.token(b"starts the second generation", false);
        watches.note_write(b"b", false);
        assert_eq!(watches.token(b"a", false), tokens[0]);
        assert_ne!(watches.token(b"b", false), tokens[1]);
        watches.token(&vec![2; GENERATION_BYTES], false);
        watches.token(b"starts the third generation", false);
        assert_eq!(watches.token(b"a", false), tokens[0]);
        assert_ne!(watches.token(b"c", false), tokens[2]);
    }
}
