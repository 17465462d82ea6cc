//! Records the state machine's changes in the node's [`Journal`].
//!
//! A frame is spooled before its batch is stored. A crash between the two repeats the frame, whereas the other order would lose it.
//! Watchers get it afterwards, so that a read which follows an event finds the change.

use std::sync::Arc;

use super::{Machine, MachineError, ShardStore};
use crate::evaluation::{Cause, Overlay};
use crate::feed::{Changes, Head, Journal, Recorder, Span};
use crate::{MAX_WRITES_PER_ENTRY, Role, ShardDescriptor};

/// The state machine's part of the change feed.
#[derive(Default)]
pub(super) struct Recording {
    pub(super) recorder: Option<Recorder>,
    /// The index of the last applied entry.
    pub(super) index: u64,
    /// The last head of the neighbour that the current entry absorbs.
    pub(super) absorbed: Option<Head>,
}

impl<S: ShardStore> Machine<S> {
    /// Records the changes of the entries after `index`.
    pub(crate) fn record_in(&mut self, journal: Arc<Journal>, index: u64) -> Result<(), MachineError> {
        self.recording.recorder = (self.role == Role::Data).then(|| Recorder::new(journal, self.replica));
        self.excluding_snapshots(|machine| {
            machine.record_gap(index);
            Ok(())
        })
    }

    /// Changes the store while the feed takes no snapshot of it.
    pub(crate) fn excluding_snapshots<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, MachineError>,
    ) -> Result<T, MachineError> {
        let Some(tail) = self.recording.recorder.as_ref().map(|recorder| Arc::clone(&recorder.tail)) else {
            return work(self);
        };
        let mut stored = tail.stored.lock();
        *stored = None;
        let done = work(self)?;
        // The neighbour of a frozen shard may already write to its keys.
        if self.jobs.frozen().is_none() && !self.damage.is_halted() {
            *stored = self.recording.recorder.as_ref().and_then(Recorder::head).cloned();
        }
        Ok(done)
    }

    /// The state has reached an entry without a list of changes: by a restart, a snapshot or a load.
    pub(crate) fn record_gap(&mut self, index: u64) {
        self.recording.index = index;
        let head = self.head();
        if let Some(recorder) = &mut self.recording.recorder {
            recorder.restart(head);
        }
    }

    /// Follows an entry that may have changed the shard's range. If it has, all earlier changes are recorded.
    pub(super) fn record_range(&mut self) {
        let (head, absorbed) = (self.head(), self.recording.absorbed.take());
        let (Some(recorder), Some(head)) = (&mut self.recording.recorder, head) else { return };
        if let Some(absorbed) = absorbed {
            recorder.bridge(absorbed, head.position);
        }
        if recorder.head().is_none_or(|recorded| recorded.span != head.span) {
            recorder.append(head.position, Changes::default());
            recorder.restart(Some(head));
        }
    }

    /// The position after the last applied entry. That of a frozen shard stands still, below the versions of the merged shard.
    pub(super) fn position(&self) -> Option<u64> {
        let descriptor = self.descriptor.as_ref().filter(|_| !self.awaits_snapshot)?;
        let index = self.jobs.frozen().map_or(self.recording.index, |frozen| frozen.index);
        position_after(descriptor, index, self.ledger.header.version_offset)
    }

    fn head(&self) -> Option<Head> {
        Some(Head { span: Span::of(&self.descriptor.as_ref()?.range)?, position: self.position()? })
    }
}

/// The head of a shard that was frozen at an entry.
pub(super) fn frozen_head(descriptor: &ShardDescriptor, index: u64, version_offset: u64) -> Option<Head> {
    Some(Head { span: Span::of(&descriptor.range)?, position: position_after(descriptor, index, version_offset)? })
}

fn position_after(descriptor: &ShardDescriptor, index: u64, version_offset: u64) -> Option<u64> {
    // Entry 0 has no writes. A shard that splits off thus starts at its parent's position.
    let last_write = if index == 0 { 0 } else { MAX_WRITES_PER_ENTRY - 1 };
    descriptor.version(index, last_write)?.checked_add(version_offset)
}

/// Adds the changes that clients see of a batch.
pub(super) fn add_changes(changes: &mut Changes, overlay: &Overlay) {
    changes.reserve(
        overlay.changes.iter().map(|change| change.key.len() + change.value.as_deref().map_or(0, <[u8]>::len)),
    );
    for (change, _) in overlay.changes.iter().zip(&overlay.causes).filter(|(_, cause)| **cause != Cause::Relocation) {
        changes.write(change.version, &change.key, change.value.as_deref(), change.attributes);
    }
}
