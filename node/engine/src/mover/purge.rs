//! Dropping the records that an eviction has streamed down, and freeing their space.
//!
//! A compaction filter drops them in the compaction that frees the space anyway. A snapshot that is older than their copies
//! still needs them: then each one is deleted instead, which the snapshot does not see. Held snapshots are detached first.

use std::sync::Arc;
use std::time::Duration;

use rocksdb::WriteBatch;

use super::chunk::Candidate;
use super::stream::Streamed;
use super::{Moved, Mover};
use crate::environment::CrashPoint;
use crate::error::{EngineError, Result, chain};
use crate::lease::RangeLease;
use crate::range::KeyRange;
use crate::rocks::{Purge, RecordSet, last_level};

/// While writers wait, a purge waits so many times for older snapshots to end. Most scans are short. One that has outlasted an
/// eviction is not waited for again.
const SNAPSHOT_WAITS: u32 = 100;
const SNAPSHOT_WAIT: Duration = Duration::from_millis(5);
/// A purge spares the remaining levels once they hold less than this part of its bytes ...
const LEFT_SHARE: u64 = 8;
/// ... unless the records that stay above the last level have reached this part of it.
const SURVIVOR_SHARE: u64 = 8;
/// A purge of less than this part of level 0 leaves files of records, rather than of deletes.
const SPARSE_SHARE: u64 = 3;
/// Records that are deleted at a time.
const DELETED_AT_ONCE: usize = 1024;

/// Where an eviction took its records from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) tier: usize,
    pub(super) range: &'a KeyRange,
    /// Whether they are most of the tier's new records, which level 0 holds.
    pub(super) takes_all: bool,
}

impl Mover {
    /// Drops the streamed records that have not been written since. Returns what moved, and whether its space is free.
    ///
    /// The lease must outlast the compactions: a wipe and an install could bring the same versions back without their copies.
    pub(super) fn purge(
        &self,
        lease: &RangeLease,
        source: Source<'_>,
        mut streamed: Streamed,
    ) -> Result<(Moved, bool)> {
        let records = Arc::new(std::mem::take(&mut streamed.records));
        self.storage.environment.pass(CrashPoint::DropJournaled)?;
        drop(lease.effect("dropping evicted records")?);
        // A compaction that meets a damaged block drops nothing.
        let is_intact = || self.storage.database.damage(source.tier).is_none();
        let mut purged = None;
        self.lower_leaving(source.tier, streamed.bytes);
        if let Some(purge) = is_intact().then(|| self.begin_purge(source.tier, &records)).flatten() {
            self.compact_purged(&purge, source, streamed.bytes, streamed.read_at)?;
            purged = is_intact().then(|| purge.removed().min(records.len() as u64));
        }
        self.lower_leaving(source.tier, 0);
        let removed = purged.map_or_else(|| self.delete_each(lease, source.tier, &records), Ok)?;
        self.storage.environment.pass(CrashPoint::Dropped)?;
        self.storage.environment.pass(CrashPoint::MoveDone)?;
        Ok((streamed.moved(removed), purged.is_some()))
    }

    /// Writers take the room of records that the next compaction is expected to drop. It will drop at most `bytes`.
    fn lower_leaving(&self, tier: usize, bytes: u64) {
        if tier == 0 {
            let backpressure = &self.capacity.backpressure;
            backpressure.set_leaving(backpressure.leaving().min(bytes));
        }
    }

    fn begin_purge(&self, tier: usize, records: &Arc<RecordSet>) -> Option<Purge<'_>> {
        let (clock, copied_at) =
            (&self.storage.environment.clock, self.storage.database.raw().latest_sequence_number());
        let backpressure = &self.capacity.backpressure;
        let waits =
            if backpressure.is_flooded(clock.monotonic()) && !backpressure.is_pinned() { SNAPSHOT_WAITS } else { 0 };
        let begin = || {
            self.detach_snapshots();
            self.storage.database.begin_purge(tier, records, copied_at)
        };
        begin().or_else(|| {
            (0..waits).find_map(|_| {
                clock.sleep(SNAPSHOT_WAIT);
                begin()
            })
        })
    }

    /// Under a snapshot, a compaction would write the evicted records a second time instead of dropping them.
    fn detach_snapshots(&self) {
        // Otherwise no spiller bounds the files that a detached snapshot pins.
        if self.capacity.backpressure.enforced {
            self.reader.held_snapshots.detach();
        }
    }

    /// Works down from level 0. The last level holds the hot records, and is rewritten only if the upper ones were not enough.
    fn compact_purged(&self, purge: &Purge<'_>, source: Source<'_>, bytes: u64, read_at: u64) -> Result<()> {
        let by_files = || {
            let files = purge.by_files();
            let is_done = || bytes > 0 && bytes.saturating_sub(purge.removed_bytes()) <= bytes / LEFT_SHARE;
            let is_sparse =
                source.takes_all && bytes > self.storage.database.level_bytes(source.tier, 0) / SPARSE_SHARE;
            let skipped_level0 = files.compact_upper_levels(source.range, read_at, is_sparse, is_done)?;
            self.lower_leaving(source.tier, 0);
            let (survivors, hot) = files.upper_and_last_bytes(source.range);
            if !is_done() || survivors > hot / SURVIVOR_SHARE || self.has_surplus(source.tier)? {
                files.compact_into_last_level(source.range)?;
            }
            if skipped_level0 && !is_done() { files.compact_level0(read_at, files.dense_bytes()) } else { Ok(()) }
        };
        // Choosing files fails while an earlier compaction holds one. A compaction of the range waits for that.
        let failed =
            |error: &EngineError| tracing::debug!(error = %chain(error), "compacting the range instead of files");
        if by_files().inspect_err(failed).is_ok() {
            return Ok(());
        }
        purge.compact_range(source.range)?;
        // An automatic compaction may have carried the records past the filter, into files that this one skipped as new.
        if purge.removed_bytes() < bytes / 2 { purge.compact_range(source.range) } else { Ok(()) }
    }

    /// Whether the last level exceeds what the tier keeps. Superseded values in it would then cause evictions of live ones.
    fn has_surplus(&self, tier: usize) -> Result<bool> {
        let bytes: u64 = last_level(&self.storage.database.files(tier)?).map(|file| file.bytes).sum();
        Ok(bytes > self.capacity.occupancy(tier).kept_bytes())
    }

    /// Drops overwritten records only.
    pub(super) fn compact_overwritten(&self, tier: usize, range: &KeyRange) -> Result<()> {
        self.lower_leaving(tier, 0);
        self.detach_snapshots();
        let now = self.storage.database.raw().latest_sequence_number();
        match self
            .storage
            .database
            .begin_purge(tier, &Arc::default(), 0)
            .filter(|_| self.storage.database.is_manual(tier))
        {
            Some(purge) => self.compact_purged(&purge, Source { tier, range, takes_all: false }, 0, now),
            None => self.storage.compact(tier, range),
        }
    }

    fn delete_each(&self, lease: &RangeLease, tier: usize, records: &RecordSet) -> Result<u64> {
        let mut deleted = 0;
        for start in (0..records.len()).step_by(DELETED_AT_ONCE) {
            let group: Vec<Candidate> = (start..start + DELETED_AT_ONCE)
                .map_while(|index| records.get(index))
                .map(|(key, kind, version)| Candidate::header(key, kind, version))
                .collect();
            if tier == 0 {
                self.drop_by_version(lease, &group, &mut deleted)?;
            } else {
                self.drop_each(lease, tier, &group)?;
                deleted += group.len() as u64;
            }
        }
        Ok(deleted)
    }

    /// Deletes records from a slower tier, which only the holder of the lease writes.
    pub(super) fn drop_each(&self, lease: &RangeLease, tier: usize, records: &[Candidate]) -> Result<()> {
        let mut batch = WriteBatch::default();
        records.iter().for_each(|record| batch.delete_cf(self.storage.database.tier(tier), &record.data_key));
        let _effect = lease.effect("dropping records")?;
        self.storage.database.write(&batch, &self.storage.database.wal, "drop records of a slower tier")
    }
}
