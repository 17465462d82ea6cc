//! What a replica knows about its own unreadable data. Internal to the node.
//!
//! A leader that cannot read a record refuses the write before it is proposed. Only loads and unevaluated entries read in apply.
//! An entry whose apply cannot read a record must not be decided without it: another replica would decide it differently. The state
//! machine therefore *halts* before that entry. The replica keeps voting and storing entries, and serves nothing until it installs a
//! snapshot or is reopened. Only a shard's only data replica, which cannot diverge from another, refuses the write and goes on.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::answer::Answer;
use crate::operation::{Outcome, outcome_of};

/// A follower keeps the outcomes of this many entries. A leader that halts has fewer in flight, and requests them at once.
const KEPT_ENTRIES: usize = 32;
const KEPT_BYTES: usize = 256 << 10;

/// The damage of one replica, shared by its state machine, its Raft group and the node's services.
#[derive(Debug)]
pub struct Damage {
    is_halted: AtomicBool,
    /// The latest failed read that has not been taken.
    failure: Mutex<Option<String>>,
    commit_holds: AtomicUsize,
    /// Whether the latest hold of the commit index also holds the log.
    holds_log: AtomicBool,
    holds_log_next: AtomicBool,
    screens_writes: AtomicBool,
    defers_reads: AtomicBool,
    is_unpatchable: AtomicBool,
    recent: Mutex<RecentOutcomes>,
}

impl Default for Damage {
    fn default() -> Self {
        Self {
            is_halted: AtomicBool::new(false),
            failure: Mutex::default(),
            commit_holds: AtomicUsize::new(0),
            holds_log: AtomicBool::new(false),
            holds_log_next: AtomicBool::new(false),
            screens_writes: AtomicBool::new(true),
            defers_reads: AtomicBool::new(false),
            is_unpatchable: AtomicBool::new(false),
            recent: Mutex::default(),
        }
    }
}

impl Damage {
    /// Whether the state machine has stopped before an entry that it could not apply.
    pub fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::SeqCst)
    }

    /// Returns whether it was halted before.
    pub(crate) fn set_halted(&self, is_halted: bool) -> bool {
        self.is_halted.swap(is_halted, Ordering::SeqCst)
    }

    /// Records that a read of the replica's data has failed.
    pub fn note_failure(&self, reason: String) {
        *self.failure.lock() = Some(reason);
        self.set_screens_writes(true);
    }

    /// The latest failure since the last call.
    pub fn take_failure(&self) -> Option<String> {
        self.failure.lock().take()
    }

    /// Whether the leader must read what a write depends on before it proposes the write, because a halt is likely or would stop the
    /// shard.
    pub fn screens_writes(&self) -> bool {
        self.screens_writes.load(Ordering::Relaxed)
    }

    /// Sets [`screens_writes`](Self::screens_writes).
    pub fn set_screens_writes(&self, screens: bool) {
        self.screens_writes.store(screens, Ordering::Relaxed);
    }

    /// Whether a follower leaves its reads to the leader.
    pub fn defers_reads(&self) -> bool {
        self.defers_reads.load(Ordering::Relaxed) || self.is_frozen()
    }

    /// Sets [`defers_reads`](Self::defers_reads).
    pub fn set_defers_reads(&self, defers: bool) {
        self.defers_reads.store(defers, Ordering::Relaxed);
    }

    /// Whether the other replicas have failed to supply its lost records, so that requests need not wait for them.
    pub fn is_unpatchable(&self) -> bool {
        self.is_unpatchable.load(Ordering::Relaxed)
    }

    /// Sets [`is_unpatchable`](Self::is_unpatchable).
    pub fn set_unpatchable(&self, is_unpatchable: bool) {
        self.is_unpatchable.store(is_unpatchable, Ordering::Relaxed);
    }

    /// Has a follower ignore its leader's commit index while the guard lives. Raft installs only a snapshot that is ahead of that
    /// index. The follower still stores entries, so it catches up from its own log if no snapshot comes. It stores none if its
    /// log has passed the snapshot of the previous hold.
    pub fn hold_commit(self: &Arc<Self>) -> CommitHold {
        self.holds_log.store(self.holds_log_next.swap(false, Ordering::SeqCst), Ordering::SeqCst);
        self.commit_holds.fetch_add(1, Ordering::SeqCst);
        CommitHold(Arc::clone(self))
    }

    pub(crate) fn holds_commit(&self) -> bool {
        self.commit_holds.load(Ordering::SeqCst) > 0
    }

    /// Stops the log from growing during the next hold of the commit index.
    pub(crate) fn hold_log_next(&self) {
        self.holds_log_next.store(true, Ordering::SeqCst);
    }

    pub(crate) fn holds_log(&self) -> bool {
        self.holds_commit() && self.holds_log.load(Ordering::SeqCst)
    }

    /// Whether it applies no entries, because it is halted or waits for a snapshot.
    pub fn is_frozen(&self) -> bool {
        self.is_halted() || self.holds_commit()
    }

    /// Keeps the outcomes of an entry that another replica has proposed.
    pub(crate) fn keep(&self, index: u64, outcomes: EntryOutcomes) {
        self.recent.lock().push(index, outcomes);
    }

    pub(crate) fn outcomes(&self, index: u64) -> Option<Vec<Outcome>> {
        self.recent.lock().get(index)
    }
}

/// The guard of [`Damage::hold_commit`].
#[derive(Debug)]
#[must_use]
pub struct CommitHold(Arc<Damage>);

impl Drop for CommitHold {
    fn drop(&mut self) {
        self.0.commit_holds.fetch_sub(1, Ordering::SeqCst);
    }
}

/// What came of an entry's writes, as the state machine has it.
#[derive(Debug)]
pub(crate) enum EntryOutcomes {
    Writes(Vec<Answer>),
    Operations(Vec<Outcome>),
}

impl EntryOutcomes {
    fn bytes(&self) -> usize {
        let held = |outcome: &Outcome| match outcome {
            Outcome::Reply(reply) => reply.len(),
            Outcome::Archived(_) => outcome.encoded_len(),
            _ => 0,
        };
        match self {
            Self::Writes(answers) => size_of_val(answers.as_slice()),
            Self::Operations(outcomes) => size_of_val(outcomes.as_slice()) + outcomes.iter().map(held).sum::<usize>(),
        }
    }
}

#[derive(Debug, Default)]
struct RecentOutcomes {
    /// Index, size and outcomes, the oldest first.
    entries: VecDeque<(u64, usize, EntryOutcomes)>,
    bytes: usize,
}

impl RecentOutcomes {
    fn push(&mut self, index: u64, outcomes: EntryOutcomes) {
        let bytes = outcomes.bytes();
        if bytes == 0 || bytes > KEPT_BYTES {
            return;
        }
        self.bytes += bytes;
        self.entries.push_back((index, bytes, outcomes));
        while self.entries.len() > KEPT_ENTRIES || self.bytes > KEPT_BYTES {
            self.bytes -= self.entries.pop_front().map_or(self.bytes, |(_, bytes, _)| bytes);
        }
    }

    fn get(&self, index: u64) -> Option<Vec<Outcome>> {
        Some(match &self.entries.iter().find(|(kept, ..)| *kept == index)?.2 {
            EntryOutcomes::Writes(answers) => answers.iter().map(outcome_of).collect(),
            EntryOutcomes::Operations(outcomes) => outcomes.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;
    use crate::operation::answer_of;

    #[test]
    fn every_answer_reaches_a_halted_leader_unchanged() {
        let answers = vec![
            Answer::Written { version: 7 },
            Answer::ConditionFailed { index: 1, actual: Some(3) },
            Answer::ConditionFailed { index: 0, actual: None },
            Answer::WrongEpoch { now: Epoch(2) },
            Answer::OutOfRange,
            Answer::Frozen,
            Answer::Expired,
            Answer::TooManyClients,
            Answer::VersionsExhausted,
        ];
        let damage = Damage::default();
        damage.keep(5, EntryOutcomes::Writes(answers.clone()));
        assert_eq!(damage.outcomes(5).unwrap().iter().map(answer_of).collect::<Vec<_>>(), answers);
    }

    #[test]
    fn a_follower_keeps_a_bounded_number_and_size_of_outcomes() {
        let (damage, reply) = (Damage::default(), |bytes| vec![Outcome::Reply(vec![0; bytes].into())]);
        (0..100).for_each(|index| damage.keep(index, EntryOutcomes::Operations(reply(1))));
        assert_eq!((0..100).filter_map(|index| damage.outcomes(index)).count(), KEPT_ENTRIES);
        (100..103).for_each(|index| damage.keep(index, EntryOutcomes::Operations(reply(KEPT_BYTES / 2))));
        assert_eq!((0..103).filter(|index| damage.outcomes(*index).is_some()).collect::<Vec<_>>(), [102]);
    }
}
