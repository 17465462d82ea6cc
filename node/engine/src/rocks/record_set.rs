//! A sorted set of records, each named exactly by its key, kind and version.

use crate::format::record::RecordKind;

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// Where its key ends in the arena.
    end: u32,
    kind: RecordKind,
    version: u64,
}

/// Keeps all keys in one allocation, so that a record costs its key and 16 bytes. The caller keeps it under 4 GiB.
#[derive(Debug, Default)]
pub(crate) struct RecordSet {
    keys: Vec<u8>,
    entries: Vec<Entry>,
}

impl RecordSet {
    /// Adds a record whose data key sorts after all others.
    pub(crate) fn push(&mut self, data_key: &[u8], kind: RecordKind, version: u64) {
        self.keys.extend_from_slice(data_key);
        self.entries.push(Entry { end: self.keys.len() as u32, kind, version });
    }

    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) const fn memory_bytes(&self) -> u64 {
        (self.keys.len() + self.entries.len() * size_of::<Entry>()) as u64
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.entries.truncate(len);
        self.keys.truncate(self.entries.last().map_or(0, |last| last.end as usize));
    }

    /// The data key, kind and version of the record at `index`.
    pub(crate) fn get(&self, index: usize) -> Option<(&[u8], RecordKind, u64)> {
        let entry = self.entries.get(index)?;
        let start = index.checked_sub(1).map_or(0, |before| self.entries[before].end);
        Some((&self.keys[start as usize..entry.end as usize], entry.kind, entry.version))
    }

    /// Moves `cursor` forward to a key, and returns that record's kind and version. Successive keys must ascend.
    pub(super) fn seek(&self, cursor: &mut usize, data_key: &[u8]) -> Option<(RecordKind, u64)> {
        while self.get(*cursor)?.0 < data_key {
            *cursor += 1;
        }
        self.get(*cursor).filter(|(key, ..)| *key == data_key).map(|(_, kind, version)| (kind, version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_finds_the_members_among_ascending_keys() {
        let mut set = RecordSet::default();
        for (key, version) in [("b", 1), ("bb", 2), ("d", 3), ("x", 4)] {
            set.push(key.as_bytes(), RecordKind::Value, version);
        }
        set.truncate(3);
        set.push(b"e", RecordKind::Value, 5);
        let mut cursor = 0;
        let versions = ["a", "b", "c", "d", "e", "x"].map(|key| set.seek(&mut cursor, key.as_bytes()).map(|hit| hit.1));
        assert_eq!(versions, [None, Some(1), None, Some(3), Some(5), None]);
    }
}
