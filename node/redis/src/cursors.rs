//! Maps `SCAN` cursors, which clients parse as numbers, to the keys at which they resume. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::memory::ITEM_OVERHEAD;

const MAX_BYTES: usize = 2 << 20;
/// Numbering starts at a random point between this and its double. Nodes then do not collide, and JavaScript's numbers suffice.
const FIRST: u64 = 1 << 51;

/// Used cursors are kept apart, for retries. A fast scan therefore does not evict the next cursor of a slow one.
pub(crate) struct Cursors {
    last: u64,
    unused: Table,
    used: Table,
}

impl Cursors {
    pub(crate) fn new(random: u64) -> Self {
        Self { last: FIRST + random % FIRST, unused: Table::default(), used: Table::default() }
    }

    pub(crate) fn issue(&mut self, position: Bytes) -> u64 {
        self.last += 1;
        self.unused.insert(self.last, position);
        self.last
    }

    pub(crate) fn resolve(&mut self, cursor: u64) -> Option<Bytes> {
        let position = self.unused.remove(cursor).or_else(|| self.used.remove(cursor))?;
        self.used.insert(cursor, position.clone());
        Some(position)
    }
}

/// Evicts its oldest cursors.
#[derive(Default)]
struct Table {
    positions: BTreeMap<u64, Bytes>,
    bytes: usize,
}

impl Table {
    fn insert(&mut self, cursor: u64, position: Bytes) {
        self.bytes += position.len() + ITEM_OVERHEAD;
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.positions.keys().next()
        {
            self.remove(*oldest);
        }
        self.positions.insert(cursor, position);
    }

    fn remove(&mut self, cursor: u64) -> Option<Bytes> {
        self.positions.remove(&cursor).inspect(|position| self.bytes -= position.len() + ITEM_OVERHEAD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_scans_evict_a_waiting_cursor() {
        let (mut cursors, key) = (Cursors::new(u64::MAX), Bytes::from(vec![1; 4096]));
        let (slow, slower) = (cursors.issue("a".into()), cursors.issue("b".into()));
        for _ in 0..2000 {
            let cursor = cursors.issue(key.clone());
            assert!(cursor < 1 << 53 && cursors.resolve(cursor).is_some() && cursors.resolve(cursor).is_some());
        }
        assert_eq!(cursors.resolve(slow), Some("a".into()));
        for _ in 0..2000 {
            cursors.issue(key.clone());
        }
        assert_eq!(cursors.resolve(slower), None);
        assert!(cursors.unused.bytes.max(cursors.used.bytes) <= MAX_BYTES);
    }
}
