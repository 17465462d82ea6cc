//! Wiping a range: it leaves the store, from every tier. Restartable by the journal.

use rocksdb::WriteBatch;

use super::Replicas;
use crate::environment::CrashPoint;
use crate::error::{EngineError, Result};
use crate::format::keys;
use crate::guard::Guard;
use crate::lease::RangeLease;
use crate::mover::journal::JournalEntry;
use crate::range::KeyRange;

impl Replicas {
    /// Removes the leased range. Writers to it are refused meanwhile, and after a failure until the store opens next;
    /// readers see a part of it leave before the rest.
    pub(crate) fn wipe(&self, lease: &RangeLease) -> Result<()> {
        self.storage.database.check()?;
        self.check_own(lease)?;
        let _operation = lease.begin_operation();
        let fence = self.locks.fences.raise(&self.locks.stripes, lease.range(), "wiped");
        let wiped = self.wipe_fenced(lease);
        if wiped.is_ok() {
            drop(fence);
            self.locks.fences.lift(lease.range());
            self.storage.quarantine.lift(&self.storage.database, lease.range());
            // Bytes that a dropped range hides count as used: a node that gave its shards away would give away more and more.
            (0..self.storage.database.tier_count())
                .filter(|tier| !self.capacity.is_left_to_eviction(*tier))
                .try_for_each(|tier| self.storage.compact(tier, lease.range()))
        } else {
            fence.stay();
            wiped
        }
    }

    /// Refuses the lease of another store: nobody here keeps out of its range.
    pub(super) fn check_own(&self, lease: &RangeLease) -> Result<()> {
        if lease.is_of(&self.locks.leases) {
            return Ok(());
        }
        Err(EngineError::Invalid(format!(
            "the lease on {:?} belongs to another store; acquire one from the store to be changed",
            lease.range()
        )))
    }

    fn wipe_fenced(&self, lease: &RangeLease) -> Result<()> {
        let range = lease.range();
        self.watches.note_range(range);
        self.storage.buffered.flush(&self.storage.database)?;
        self.mover.journal(lease.generation(), &JournalEntry::Wiping { range: range.clone() }, true)?;
        self.storage.environment.pass(CrashPoint::WipeJournaled)?;
        // From the slowest up: a reader in between finds the newest record or none, never an older one (I2).
        for tier in (0..self.storage.database.tier_count()).rev() {
            let _effect = lease.effect("wiping a tier")?;
            self.storage.drop_range(tier, range)?;
            self.drop_files(tier, range)?;
            if tier + 1 == self.storage.database.tier_count() {
                self.storage.environment.pass(CrashPoint::WipeHalfDone)?;
            }
        }
        self.reader.row_cache.renew(range);
        self.placer.heat.forget(range);
        self.storage.database.sync_wal()?;
        let mut batch = WriteBatch::default();
        self.mover.close_journal(lease, &mut batch)?;
        // Any snapshot, also that of another shard's move, makes the compaction after the wipe keep the records.
        if self.storage.database.has_snapshot_from(u64::MAX) || self.storage.database.is_manual(0) {
            self.mover.stage_dead_range(&mut batch, range)?;
        }
        self.storage.database.write(&batch, &self.storage.database.sync, "finish a wipe")
    }

    /// Gives back the files of a dropped range that hold nothing else, without reading them. What hides the range goes with them
    /// where it has been flushed already, so the range is dropped once more: files at its ends may hold older records of it.
    /// An open snapshot of the range would lose them: then they go once it is closed, by compaction.
    fn drop_files(&self, tier: usize, range: &KeyRange) -> Result<()> {
        // After the range was dropped: whoever takes a snapshot from now on has none of it.
        if self.reader.is_under_a_snapshot(range) && Guard::SnapshotFiles.on() {
            return Ok(());
        }
        let (start, end) = keys::bounds(range);
        let place = self.storage.database.tier(tier);
        let dropped = self.storage.database.raw().delete_file_in_range_cf(place, &start, &keys::before(&end));
        self.storage.database.judge(dropped, "delete the files of a wiped range")?;
        self.storage.drop_range(tier, range)
    }
}
