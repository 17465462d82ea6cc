//! Uncommitted changes, with rollback of a command or of one call of a script.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::Entry;
use crate::limits::CHANGE_OVERHEAD_BYTES;

/// A new record, or `None` for a deletion.
pub(super) type Change = Option<Entry>;

#[derive(Default)]
pub(super) struct Overlay {
    pub changes: BTreeMap<Bytes, Change>,
    /// The total [`size`] of the changes.
    pub bytes: usize,
    /// The previous entry for each write of the current command or call.
    undo: Vec<(Bytes, Option<Change>)>,
    /// The entries from before a script's finished calls. One per key, so rewriting a key in a loop takes no more memory.
    script_undo: BTreeMap<Bytes, Option<Change>>,
}

impl Overlay {
    pub(super) fn write(&mut self, key: &Bytes, change: Change) {
        let previous = self.replace(key, Some(change));
        self.undo.push((key.clone(), previous));
    }

    fn replace(&mut self, key: &Bytes, change: Option<Change>) -> Option<Change> {
        let previous = match change {
            Some(change) => {
                self.bytes += size(key, &change);
                self.changes.insert(key.clone(), change)
            }
            None => self.changes.remove(key),
        };
        self.bytes -= previous.as_ref().map_or(0, |change| size(key, change));
        previous
    }

    pub(super) fn keep_call(&mut self) {
        for (key, previous) in self.undo.drain(..) {
            self.script_undo.entry(key).or_insert(previous);
        }
    }

    pub(super) fn discard_call(&mut self) {
        while let Some((key, previous)) = self.undo.pop() {
            self.replace(&key, previous);
        }
    }

    pub(super) fn keep_command(&mut self) {
        self.undo.clear();
        self.script_undo.clear();
    }

    pub(super) fn discard_command(&mut self) {
        self.discard_call();
        while let Some((key, previous)) = self.script_undo.pop_last() {
            self.replace(&key, previous);
        }
    }
}

pub(super) fn size(key: &[u8], change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES + key.len() + change.as_ref().map_or(0, |entry| entry.value.len())
}
