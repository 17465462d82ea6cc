//! A learner that is being compared gets its entries seldom and many at once.
//!
//! No write waits for it, and the comparison takes long. Sent each entry at once, it would cost as much as a voter does: a message, a
//! sync of its log and a batch for every few writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::ReplicaId;

/// Entries gather for so long.
const GATHER: Duration = Duration::from_millis(50);
/// After a message of so many entries, or bytes, the next one is not held back: the learner is behind, and would never catch up.
const MANY_ENTRIES: usize = 256;
const MANY_BYTES: usize = 256 << 10;

/// The learners of a leader that are in no hurry.
#[derive(Debug, Default)]
pub struct Leisure(Mutex<BTreeSet<ReplicaId>>);

impl Leisure {
    /// A learner is in no hurry for as long as what this gives is there. Not for a voter: writes would wait for it.
    pub(super) fn grant(self: &Arc<Self>, learner: ReplicaId) -> Unhurried {
        self.0.lock().insert(learner);
        Unhurried { leisure: Arc::clone(self), learner }
    }

    /// How long the next message to a replica waits, after one of so many entries and bytes.
    pub(super) fn pause_after(&self, to: ReplicaId, entries: usize, bytes: usize) -> Option<Duration> {
        let is_small = (1..MANY_ENTRIES).contains(&entries) && bytes < MANY_BYTES;
        (is_small && self.0.lock().contains(&to)).then_some(GATHER)
    }
}

/// While this is there, a learner gets its entries seldom and many at once.
#[derive(Debug)]
#[must_use]
pub struct Unhurried {
    leisure: Arc<Leisure>,
    learner: ReplicaId,
}

impl Drop for Unhurried {
    fn drop(&mut self) {
        self.leisure.0.lock().remove(&self.learner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEARNER: ReplicaId = ReplicaId(4);

    #[test]
    fn only_the_learner_waits_and_only_for_as_long_as_it_is_granted() {
        let leisure = Arc::<Leisure>::default();
        let unhurried = leisure.grant(LEARNER);
        assert_eq!([LEARNER, ReplicaId(1)].map(|to| leisure.pause_after(to, 1, 1)), [Some(GATHER), None]);
        drop(unhurried);
        assert_eq!(leisure.pause_after(LEARNER, 1, 1), None);
    }

    #[test]
    fn a_learner_that_is_behind_does_not_wait_and_neither_does_a_heartbeat() {
        let leisure = Arc::<Leisure>::default();
        let _unhurried = leisure.grant(LEARNER);
        let messages = [(MANY_ENTRIES, 1), (1, MANY_BYTES), (0, 0)];
        assert_eq!(messages.map(|(entries, bytes)| leisure.pause_after(LEARNER, entries, bytes)), [None; 3]);
    }
}
