//! Downward moves (I3): copy, clear in between, drop above.

use rocksdb::WriteBatch;

use super::chunk::{Candidate, Chunk, Keep};
use super::copy::{Copy, CopyAs};
use super::deletes::{Left, compaction_overhead, take_span};
use super::journal::JournalEntry;
use super::{Interrupts, Moved, Mover, Pace, Part};
use crate::cancel::Cancel;
use crate::environment::CrashPoint;
use crate::error::{EngineError, Result};
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::guard::Guard;
use crate::lease::RangeLease;
use crate::range::KeyRange;
use crate::stats::{MoveKey, MoveReason};
use crate::stripes::Stripes;

/// Keys dropped under their stripes at a time: short enough that no writer notices.
const GROUP: usize = 128;

/// Whether a move looks below to find out that a clean copy or a tombstone needs no write there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookups {
    /// It writes nothing that is not needed, for one random read a record.
    Made,
    /// It relies on clean copies having their sources, and writes every delete. An eviction cannot afford a seek a record.
    Avoided,
}

/// A downward move.
pub(crate) struct Demotion<'a> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) reason: MoveReason,
    /// The records that stay.
    pub(crate) keep: Keep<'a>,
    pub(crate) lookups: Lookups,
    /// `None`: as fast as the target takes it.
    pub(crate) pace: Option<Pace<'a>>,
    pub(crate) cancel: &'a Cancel,
    /// Told after every chunk.
    pub(crate) progress: &'a dyn Fn(Part<'_>),
    /// Ends after so many bytes left `from`.
    pub(crate) enough: u64,
}

impl Mover {
    /// Moves what `from` has of the leased range down to `to`.
    pub(crate) fn demote(&self, lease: &RangeLease, demotion: &Demotion<'_>) -> Result<Moved> {
        let (moved, read, ended) = self.demote_counted(lease, demotion);
        // However it ended, what it did is done.
        let deletes = if demotion.from == 0 { moved.records } else { 0 };
        let bytes = if moved.records > 0 { read } else { 0 };
        self.note_left(demotion.from, lease.range(), Left { deletes, bytes });
        ended.map(|()| moved)
    }

    /// As [`demote`](Self::demote), for a caller that compacts the range itself. Returns what moved, the bytes of the records
    /// that were to leave, and how the move ended.
    pub(super) fn demote_counted(&self, lease: &RangeLease, demotion: &Demotion<'_>) -> (Moved, u64, Result<()>) {
        let (mut moved, mut read) = (Moved::default(), 0);
        let ended = self.demote_chunks(lease, demotion, &mut moved, &mut read);
        self.count_move(demotion, moved);
        (moved, read, ended)
    }

    pub(super) fn count_move(&self, demotion: &Demotion<'_>, moved: Moved) {
        if moved != Moved::default() {
            let key = MoveKey { from: demotion.from, to: demotion.to, reason: demotion.reason };
            self.storage.stats.moved(key, moved.records, moved.bytes);
        }
    }

    /// `read` is told the bytes of the chunks that were begun.
    fn demote_chunks(
        &self,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        moved: &mut Moved,
        read: &mut u64,
    ) -> Result<()> {
        let Demotion { from, to, .. } = *demotion;
        if from >= to || to >= self.storage.database.tier_count() {
            return Err(EngineError::Invalid(format!(
                "a demotion must target a slower tier; cannot demote from tier {from} to tier {to}"
            )));
        }
        let interrupts = Interrupts { cancel: demotion.cancel, lease: Some(lease) };
        let mut rest = Some(lease.range().clone());
        while let Some(range) = rest {
            self.check_interrupts(&interrupts)?;
            if *read >= demotion.enough {
                break;
            }
            self.storage.space.admit_move(to)?;
            // An eviction knows how much is enough; the classifier only has estimates of its ranges.
            let wanted = if demotion.lookups == Lookups::Avoided { demotion.enough - *read } else { u64::MAX };
            let mut step = Moved::default();
            let chunk = self.chunk_of(from, &range, demotion.keep, self.chunk_bytes.min(wanted))?;
            self.throttle(to, chunk.bytes, demotion.pace, &interrupts)?;
            let ended = self.journaled(lease, &chunk, || self.copy_then_drop(lease, demotion, &chunk, &mut step));
            *read += chunk.bytes;
            *moved += step;
            // One that ended early is still to be gone through.
            let rest_now = if ended.is_ok() { chunk.rest.as_ref() } else { Some(&range) };
            (demotion.progress)(Part { from, moved: step, rest: rest_now });
            ended?;
            rest = chunk.rest;
        }
        Ok(())
    }

    /// Runs the steps that move a chunk, and closes their journal entry if they end early.
    fn journaled(&self, lease: &RangeLease, chunk: &Chunk, steps: impl FnOnce() -> Result<()>) -> Result<()> {
        if chunk.records.is_empty() {
            return Ok(());
        }
        let moved = steps();
        if moved.is_err() {
            // Both copies stay, that is allowed. The entry must go.
            self.abandon_journal(lease.generation());
        }
        moved
    }

    /// `step` is what of the chunk was done, also where it ends early.
    fn copy_then_drop(
        &self,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        chunk: &Chunk,
        step: &mut Moved,
    ) -> Result<()> {
        let Demotion { from, to, .. } = *demotion;
        let generation = lease.generation();
        let (source, target) = (self.storage.tiers[from].id(), self.storage.tiers[to].id());
        let range = chunk.covered.clone();
        self.journal(generation, &JournalEntry::Copying { range, from: source, to: target }, false)?;
        self.storage.environment.pass(CrashPoint::MoveJournaled)?;

        let copies = self.plan_copies(demotion, &chunk.records)?;
        if Guard::LevelBetween.on() {
            self.level_between(lease, from, to, &chunk.records)?;
        }
        step.bytes = self.copy_down(lease, to, &copies)?;
        self.clear_between(lease, from, to, &chunk.records)?;
        self.drop_above(lease, from, chunk, step)
    }

    /// Drops the records of a chunk whose copies are durable below.
    fn drop_above(&self, lease: &RangeLease, from: usize, chunk: &Chunk, step: &mut Moved) -> Result<()> {
        let (generation, source, range) = (lease.generation(), self.storage.tiers[from].id(), &chunk.covered);
        // Recovery drops the whole range of a slower tier, so the entry must not name one in which records stay.
        // Nor may it name the fastest tier, which is a slower one if the store reopens with a faster tier.
        if from > 0 && !chunk.keeps_some {
            self.journal(generation, &JournalEntry::Dropping { range: range.clone(), from: source }, false)?;
        }
        self.storage.environment.pass(CrashPoint::DropJournaled)?;
        if from == 0 {
            self.drop_by_version(lease, &chunk.records, &mut step.records)?;
        } else if chunk.keeps_some {
            self.drop_each(lease, from, &chunk.records)?;
            step.records = chunk.records.len() as u64;
        } else {
            let _effect = lease.effect("dropping a range")?;
            self.storage.drop_range(from, range)?;
            step.records = chunk.records.len() as u64;
        }
        self.storage.environment.pass(CrashPoint::Dropped)?;
        self.journal_done(generation, false)?;
        self.storage.environment.pass(CrashPoint::MoveDone)
    }

    /// What has to be written below before the chunk may leave `from`.
    fn plan_copies<'a>(&self, demotion: &Demotion<'_>, records: &'a [Candidate]) -> Result<Vec<Copy<'a>>> {
        let mut copies = Vec::with_capacity(records.len());
        for candidate in records {
            copies.extend(self.plan_copy(demotion, candidate)?.map(|copy_as| (candidate, copy_as)));
        }
        Ok(copies)
    }

    /// What has to be written below before a record may leave.
    pub(super) fn plan_copy(&self, demotion: &Demotion<'_>, candidate: &Candidate) -> Result<Option<CopyAs>> {
        let Demotion { from, to, .. } = *demotion;
        let blind = demotion.lookups == Lookups::Avoided;
        Ok(match candidate.kind {
            RecordKind::Value => Some(CopyAs::Value),
            RecordKind::CleanCopy => {
                let is_needed = if blind {
                    self.source_may_be_lost(from, candidate)
                } else {
                    !self.source_is_below(from, candidate)?
                };
                (is_needed && Guard::CleanSourceCheck.on()).then_some(CopyAs::Value)
            }
            RecordKind::Tombstone if !Guard::TombstoneTravels.on() => None,
            RecordKind::Tombstone if to + 1 == self.storage.database.tier_count() => {
                let hides = || self.storage.header_in_tier(to, &candidate.data_key).map(|below| below.is_some());
                (Guard::TombstoneDeletesLast.on() && (blind || hides()?)).then_some(CopyAs::Delete)
            }
            RecordKind::Tombstone => Some(CopyAs::Tombstone),
        })
    }

    /// Whether known corruption may have destroyed the source of a clean copy. Nothing else does (`docs/internals/architecture.md`).
    fn source_may_be_lost(&self, from: usize, candidate: &Candidate) -> bool {
        // In this order, because a repair quarantines the keys before it clears the damage.
        (from + 1..self.storage.database.tier_count()).any(|tier| self.storage.database.damage(tier).is_some())
            || self.storage.quarantine.view().check(candidate.user_key(), None).is_err()
    }

    /// Whether a slower tier has the very version of a clean copy.
    fn source_is_below(&self, from: usize, candidate: &Candidate) -> Result<bool> {
        for tier in from + 1..self.storage.database.tier_count() {
            if let Some((kind, version)) = self.storage.header_in_tier(tier, &candidate.data_key)? {
                return Ok(version == candidate.version && kind != RecordKind::Tombstone);
            }
        }
        Ok(false)
    }

    /// Brings older copies in the tiers that a move skips to the version that moves: until they are cleared they lie
    /// above it (I2), and a reader that has passed the tier above must not find nothing in between.
    fn level_between(&self, lease: &RangeLease, from: usize, to: usize, records: &[Candidate]) -> Result<()> {
        let mut buffer = Vec::new();
        for tier in from + 1..to {
            let mut batch = WriteBatch::default();
            for candidate in records.iter().filter(|c| c.kind != RecordKind::CleanCopy) {
                let present = self.storage.header_in_tier(tier, &candidate.data_key)?;
                if present.is_some_and(|(_, version)| version < candidate.version) {
                    candidate.encode_as(candidate.kind, &mut buffer);
                    batch.put_cf(self.storage.database.tier(tier), &candidate.data_key, &buffer);
                }
            }
            if !batch.is_empty() {
                let _effect = lease.effect("updating an intermediate tier")?;
                self.storage.database.write(&batch, &self.storage.database.wal, "update an intermediate tier")?;
            }
        }
        Ok(())
    }

    /// Removes what the tiers that a move skips have of it: brought to the version that is below now, it only takes room there.
    fn clear_between(&self, lease: &RangeLease, from: usize, to: usize, records: &[Candidate]) -> Result<()> {
        for tier in from + 1..to {
            let mut batch = WriteBatch::default();
            for candidate in records.iter().filter(|c| c.kind != RecordKind::CleanCopy) {
                if self.storage.header_in_tier(tier, &candidate.data_key)?.is_some() {
                    batch.delete_cf(self.storage.database.tier(tier), &candidate.data_key);
                }
            }
            if !batch.is_empty() {
                let _effect = lease.effect("clearing an intermediate tier")?;
                self.storage.database.write(&batch, &self.storage.database.wal, "clear an intermediate tier")?;
            }
        }
        Ok(())
    }

    /// Deletes from the fastest tier what still has the version that was copied; the rest was written since and stays.
    /// `dropped` counts what is gone, also where it ends early.
    pub(super) fn drop_by_version(&self, lease: &RangeLease, records: &[Candidate], dropped: &mut u64) -> Result<()> {
        for group in records.chunks(GROUP) {
            let _effect = lease.effect("dropping copies from the fastest tier")?;
            let mut stripes = group.iter().map(|c| Stripes::of(c.user_key())).collect();
            let held = Guard::DemoteRecheck.on().then(|| self.locks.stripes.hold(&mut stripes));
            // A flush takes no stripe: what is queued of these keys is written now, not between the check and the delete.
            self.storage.buffered.flush_before(&self.storage.database, group.iter().map(Candidate::user_key))?;
            let mut batch = WriteBatch::default();
            let leaving = if Guard::DemoteRecheck.on() { self.unchanged(0, group)? } else { group.iter().collect() };
            leaving.iter().for_each(|candidate| batch.delete_cf(self.storage.database.tier(0), &candidate.data_key));
            self.storage.database.write(&batch, &self.storage.database.wal, "drop copies from the fastest tier")?;
            drop(held);
            *dropped += batch.len() as u64;
        }
        Ok(())
    }

    fn note_left(&self, tier: usize, range: &KeyRange, left: Left) {
        let capacity = self.tier_state(tier).capacity_bytes;
        let due = self.control.deletes.lock().entry(tier).or_default().note(range, left, capacity);
        self.control.due.lock().entry(tier).or_default().extend(due);
    }

    /// Has all that moves left in a tier compacted, however little it is.
    pub(crate) fn all_left_is_due(&self, tier: usize) {
        let due = self.control.deletes.lock().entry(tier).or_default().take();
        self.control.due.lock().entry(tier).or_default().extend(due);
    }

    /// Compacts the ranges in which moves have left much behind, after the move that ended so. Under no lease: nothing
    /// of the content changes, and range operations would wait for all of it.
    pub(crate) fn compact_due(&self, moved: Result<Moved>) -> Result<Moved> {
        let compacted = (0..self.storage.tiers.len()).try_for_each(|tier| {
            while self.storage.check_open().is_ok()
                && let Some(range) = self.next_due(tier)?
            {
                self.storage.environment.pass(CrashPoint::DeletesDue)?;
                self.storage.compact(tier, &range)?;
            }
            Ok(())
        });
        moved.and_then(|moved| compacted.map(|()| moved))
    }

    fn next_due(&self, tier: usize) -> Result<Option<KeyRange>> {
        let mut due = self.control.due.lock();
        let Some(ranges) = due.get_mut(&tier).filter(|ranges| !ranges.is_empty()) else { return Ok(None) };
        let bytes = |gap: &KeyRange| {
            let (start, end) = keys::bounds(gap);
            self.storage.database.approximate_bytes_once(tier, &start, &end).unwrap_or(u64::MAX)
        };
        Ok(take_span(ranges, self.compaction_overhead(tier)?, bytes))
    }

    pub(super) fn compaction_overhead(&self, tier: usize) -> Result<u64> {
        let database = &self.storage.database;
        Ok(compaction_overhead(&database.files(tier)?, database.base_level(tier)))
    }
}
