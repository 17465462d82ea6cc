//! Reclaiming the space of deleted and overwritten records, without further writes.
//!
//! A write goes to the fastest tier and leaves the older version where it is. The reclaimer walks each tier after writes. Where
//! its records supersede a tenth of a slower tier's range, it deletes those older versions and compacts the range; less would
//! not be worth rewriting the other nine tenths. It also compacts the ranges of the tier itself that hold mostly dead versions.
//!
//! An older version goes only while a newer one is in a faster tier, under the range's lease, after the readers that may have
//! passed the faster tier too early have left (I3). The WAL keeps the newer version ahead of the delete.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, WriteBatch};

use super::chunk::Candidate;
use super::{Interrupts, Mover};
use crate::cancel::Cancel;
use crate::error::{EngineError, Result, chain};
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::guard::Guard;
use crate::range::KeyRange;
use crate::stats::Census;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A pass begins when writes have paused for this long, or have gone on for this long.
const AFTER_PAUSE: Duration = Duration::from_secs(5);
const AFTER_WRITES: Duration = Duration::from_secs(300);
/// Replaces [`AFTER_WRITES`] while deletes have made the key counts stale.
const AFTER_DELETES: Duration = Duration::from_secs(60);
/// The reclaimer rests for this many times as long as it read, up to a limit for each pass.
const REST: u32 = 10;
const LONGEST_REST: Duration = Duration::from_secs(3600);
/// A pass may read so many records, and more for each write and each second since the last one.
const FREE_RECORDS: u64 = 1 << 16;
const RECORDS_PER_WRITE: u64 = 64;
const RECORDS_PER_SECOND: u64 = 256;
/// A range is rewritten when this part of it is dead ...
const DEAD_SHARE: f64 = 0.1;
/// ... or, judged by less exact estimates within one tier, this part and at least so many bytes.
const OWN_DEAD_SHARE: f64 = 0.3;
const OWN_DEAD_BYTES: f64 = (256 << 10) as f64;
/// The records that are judged together, and how many of them are looked up below to judge them.
const GROUP_RECORDS: usize = 4096;
const GROUP_BYTES: u64 = 16 << 20;
const SAMPLE: usize = 32;
/// Ranges wait for their compaction until they hold so many bytes.
const COMPACT_BYTES: u64 = 256 << 20;
/// RocksDB compacts a range in steps of about 25 files, and frees the input of each.
const COMPACTION_STEP_BYTES: u64 = 256 << 20;

/// Consecutive records of a tier, without their values.
struct Group {
    /// Values and tombstones. A promoted copy supersedes nothing.
    records: Vec<Candidate>,
    /// The bytes of all keys and values in `covered`.
    bytes: u64,
    covered: KeyRange,
    rest: Option<KeyRange>,
}

/// The times of the writes that no pass has covered.
struct Unreclaimed {
    first_at: Duration,
    last_at: Duration,
}

impl Unreclaimed {
    /// Notes a write. `is_first` if a pass has covered all earlier ones.
    const fn note(&mut self, now: Duration, is_first: bool) {
        self.last_at = now;
        if is_first {
            self.first_at = now;
        }
    }

    fn is_due(&self, now: Duration, passed_at: Duration) -> bool {
        now.saturating_sub(self.last_at) >= AFTER_PAUSE
            || now.saturating_sub(self.first_at.max(passed_at)) >= AFTER_WRITES
    }
}

/// Paces the passes over the expedited ranges.
#[derive(Default)]
struct Expedited {
    due_at: Duration,
    /// The ranges, and the store's count of writes, at the last complete pass.
    covered: (Vec<KeyRange>, u64),
}

impl Expedited {
    fn run_if_due(&mut self, mover: &Mover) {
        let clock = &*mover.storage.environment.clock;
        let started = clock.monotonic();
        if started < self.due_at {
            return;
        }
        let wanted = (mover.control.expedited.lock().clone(), mover.storage.stats.changes());
        if wanted.0.is_empty() || wanted == self.covered {
            return;
        }
        let mut pass = Reclaimer { is_eager: true, ..Reclaimer::new(mover) };
        let slowest = mover.storage.tiers.len() - 1;
        let walked = (0..slowest.max(1)).try_for_each(|tier| pass.walk(tier, &wanted.0));
        let mut rest = (pass.read_for * REST).clamp(AFTER_PAUSE, LONGEST_REST);
        match walked.and_then(|()| pass.compact_deletes(slowest)) {
            Ok(()) if !pass.skipped && !pass.lacked_space => self.covered = wanted,
            Ok(()) | Err(EngineError::Cancelled | EngineError::StorageFailed { .. }) => {}
            Err(error) => {
                tracing::warn!(error = %chain(&error), "cannot reclaim space under a prefix that is over its quota");
                rest = AFTER_WRITES;
            }
        }
        let now = clock.monotonic();
        self.due_at = now + rest.max(now.saturating_sub(started));
    }
}

/// Runs until the store closes.
pub(crate) fn run_reclaimer(mover: &Mover) {
    let clock = &*mover.storage.environment.clock;
    let changes = || mover.storage.stats.changes();
    // What was written before the store opened is not known to be reclaimed.
    let (mut seen, mut reclaimed) = (changes(), None);
    let mut passed_at = clock.monotonic();
    let mut unreclaimed = Unreclaimed { first_at: passed_at, last_at: passed_at };
    let mut rest = AFTER_PAUSE;
    let mut expedited = Expedited::default();
    let mut queue_due_at = clock.monotonic() + AFTER_PAUSE;
    while !mover.storage.is_closing() {
        clock.sleep(LOOK_EVERY);
        expedited.run_if_due(mover);
        if clock.monotonic() >= queue_due_at {
            let pause = drain_queue(mover);
            queue_due_at = clock.monotonic() + pause;
        }
        let now = clock.monotonic();
        if changes() != seen {
            unreclaimed.note(now, reclaimed == Some(seen));
            seen = changes();
        }
        let since_pass = now.saturating_sub(passed_at);
        let is_due = unreclaimed.is_due(now, passed_at) || (since_pass >= AFTER_DELETES && needs_census(mover));
        let writes = seen.saturating_sub(reclaimed.unwrap_or(0));
        let is_paid = || walked_records(mover) <= affordable_records(writes, since_pass);
        let is_needed = || since_pass >= (rest / REST).max(AFTER_PAUSE) && mover.capacity.take_reclaim_soon();
        if reclaimed == Some(seen) || !((is_due && since_pass >= rest && is_paid()) || is_needed()) {
            continue;
        }
        let mut pass = Reclaimer::new(mover);
        match pass.run() {
            Ok(()) if pass.skipped => {}
            Ok(()) | Err(EngineError::Cancelled | EngineError::StorageFailed { .. }) => reclaimed = Some(seen),
            Err(error) => {
                tracing::warn!(
                    error = %chain(&error),
                    "cannot reclaim the space of deleted records; retrying after the next write"
                );
                reclaimed = Some(seen);
            }
        }
        passed_at = clock.monotonic();
        rest = (pass.read_for * REST).clamp(AFTER_PAUSE, LONGEST_REST);
    }
}

/// The records that a pass reads.
fn walked_records(mover: &Mover) -> u64 {
    let database = &mover.storage.database;
    (0..(database.tier_count() - 1).max(1)).map(|tier| database.estimated_keys(tier)).sum()
}

/// Keeps a restart or a trickle of writes from causing a pass over large tiers.
const fn affordable_records(writes: u64, since_pass: Duration) -> u64 {
    FREE_RECORDS + writes * RECORDS_PER_WRITE + since_pass.as_secs() * RECORDS_PER_SECOND
}

fn needs_census(mover: &Mover) -> bool {
    let changes = mover.storage.stats.changed_records();
    mover.live_keys.lock().is_stale(changes)
}

/// Reclaims the queued dead ranges, and returns the pause before the next attempt.
fn drain_queue(mover: &Mover) -> Duration {
    match mover.reclaim_dead_ranges() {
        Ok(()) | Err(EngineError::Cancelled | EngineError::StorageFailed { .. }) => AFTER_PAUSE,
        Err(error) => {
            tracing::warn!(error = %chain(&error), "cannot reclaim the space of a deleted or archived range");
            AFTER_WRITES
        }
    }
}

/// One pass over all tiers.
pub(crate) struct Reclaimer<'a> {
    mover: &'a Mover,
    /// For each tier, the range that waits for its compaction.
    due: Vec<Option<KeyRange>>,
    /// The time spent on looking for dead records.
    read_for: Duration,
    /// Whether a range was left out because another operation held it.
    skipped: bool,
    /// Whether a compaction was left out because its device is full.
    lacked_space: bool,
    /// Whether any tombstone is worth rewriting up to [`COMPACT_BYTES`].
    is_eager: bool,
    census: Census,
}

impl<'a> Reclaimer<'a> {
    pub(crate) fn new(mover: &'a Mover) -> Self {
        Self {
            mover,
            due: vec![None; mover.storage.tiers.len()],
            read_for: Duration::ZERO,
            skipped: false,
            lacked_space: false,
            is_eager: false,
            census: Census {
                at_start: mover.storage.stats.changed_records(),
                values: 0,
                shadowed: 0,
                tombstones: vec![0; mover.storage.tiers.len()],
            },
        }
    }

    pub(crate) fn run(&mut self) -> Result<()> {
        let tiers = self.mover.storage.tiers.len();
        for tier in 0..tiers {
            // The slowest tier is the largest, and RocksDB's own deletes are all that supersedes its records.
            if tier + 1 < tiers || tiers == 1 {
                self.walk(tier, &[KeyRange::all()])?;
            }
            // The deletes that a flood's evictions leave hide nothing.
            if tier > 0 || !self.mover.capacity.awaits_flood.load(Ordering::Relaxed) {
                self.compact_deletes(tier)?;
            }
        }
        if tiers > 1 {
            self.finish_census();
        }
        Ok(())
    }

    /// Corrects the estimate of live keys with the counts of a whole pass.
    fn finish_census(&mut self) {
        let (mover, census) = (self.mover, &mut self.census);
        // The pass has not read the slowest tier, and has left the ranges in which few records are shadowed.
        census.values += mover.storage.database.estimated_keys(mover.storage.tiers.len() - 1);
        census.shadowed += census.tombstones.iter().sum::<u64>().min((census.values as f64 * DEAD_SHARE) as u64);
        let now = mover.storage.stats.changed_records();
        mover.live_keys.lock().correct(census, now);
    }

    /// A pass over ascending ranges that reads the slowest tier too. Returns whether it was complete.
    pub(crate) fn run_within(&mut self, ranges: &[KeyRange]) -> Result<bool> {
        (0..self.mover.storage.tiers.len()).try_for_each(|tier| self.walk(tier, ranges))?;
        Ok(!self.skipped && !self.lacked_space)
    }

    /// An eager pass that also compacts the slowest tier, where earlier deletes may have moved. Returns whether it was complete.
    pub(crate) fn run_thoroughly(mut self, ranges: &[KeyRange]) -> Result<bool> {
        self.is_eager = true;
        let slowest = self.mover.storage.tiers.len() - 1;
        (0..slowest).try_for_each(|tier| self.walk(tier, ranges))?;
        if !self.skipped {
            ranges.iter().try_for_each(|range| self.compact(slowest, range, BottommostLevelCompaction::Skip))?;
        }
        Ok(!self.skipped && !self.lacked_space)
    }

    fn walk(&mut self, tier: usize, ranges: &[KeyRange]) -> Result<()> {
        let mover = self.mover;
        let clock = &*mover.storage.environment.clock;
        let ratio = mover.storage.database.compression_ratio(tier);
        let densities = mover.storage.densities();
        let mut ranges = ranges.iter().cloned();
        let mut rest = ranges.next();
        while let Some(range) = rest {
            mover.storage.check_open()?;
            let started = clock.monotonic();
            let group = self.group(tier, &range)?;
            let stored = self.stored_bytes(tier, &group.covered)? as f64;
            let dead = stored - group.bytes as f64 / ratio;
            let superseding = self.superseding(tier, &group.records, &densities)?;
            self.read_for += clock.monotonic().saturating_sub(started);

            let tombstones = group.records.iter().filter(|record| record.kind == RecordKind::Tombstone).count() as u64;
            self.census.values += group.records.len() as u64 - tombstones;
            self.census.tombstones[tier] += tombstones;

            let mut due: Vec<Option<&KeyRange>> = vec![None; self.due.len()];
            if let Some(span) = &superseding {
                match self.delete_superseded(tier, span, &group.records) {
                    Ok(tiers) => {
                        self.census.tombstones[tier] -= tombstones;
                        tiers.into_iter().for_each(|tier| due[tier] = Some(span));
                    }
                    Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. }) => {
                        self.census.shadowed += group.records.len() as u64;
                        self.skipped = true;
                    }
                    Err(error) => return Err(error),
                }
            }
            if dead >= (stored * OWN_DEAD_SHARE).max(OWN_DEAD_BYTES) {
                due[tier] = Some(&group.covered);
            }
            due.into_iter().enumerate().try_for_each(|(tier, range)| self.compact_in_time(tier, range))?;
            rest = group.rest.or_else(|| ranges.next());
        }
        (0..self.due.len()).try_for_each(|tier| self.compact_in_time(tier, None))
    }

    fn stored_bytes(&self, tier: usize, range: &KeyRange) -> Result<u64> {
        let (start, end) = keys::bounds(range);
        self.mover.storage.database.approximate_bytes(tier, &start, &end)
    }

    fn group(&self, tier: usize, range: &KeyRange) -> Result<Group> {
        let mut iterator = self.mover.passing(tier, range);
        let mut group = Group { records: Vec::new(), bytes: 0, covered: range.clone(), rest: None };
        while let Some((data_key, value)) = iterator.item() {
            let key = keys::decode(data_key).unwrap_or(data_key);
            if group.records.len() == GROUP_RECORDS || group.bytes >= GROUP_BYTES {
                (group.covered, group.rest) = (range.until_key(key), Some(range.from_key(key)));
                break;
            }
            group.bytes += (data_key.len() + value.len()) as u64;
            let found =
                record::decode(value).map_err(|error| self.mover.storage.corrupt(tier, key, error.to_string()))?;
            if found.kind != RecordKind::CleanCopy {
                let (kind, version) = (found.kind, found.version);
                group.records.push(Candidate::header(data_key, kind, version));
            }
            iterator.next();
        }
        iterator.status().map_err(|error| self.mover.storage.read_error(tier, range.start(), error))?;
        Ok(group)
    }

    /// The range of the records, if a sample shows that they supersede enough of it in some slower tier.
    fn superseding(&self, tier: usize, records: &[Candidate], densities: &[f64]) -> Result<Option<KeyRange>> {
        let (Some(first), Some(last)) = (records.first(), records.last()) else { return Ok(None) };
        let span = KeyRange::single(first.user_key()).hull(&KeyRange::single(last.user_key()));
        if self.is_eager && records.iter().any(|record| record.kind == RecordKind::Tombstone) {
            let stored: u64 = self.mover.storage.tier_bytes(&span)?.iter().sum();
            if stored <= COMPACT_BYTES || self.deleted_bytes(tier, records)? >= stored as f64 * DEAD_SHARE {
                return Ok(Some(span));
            }
        }
        for (lower, density) in densities.iter().enumerate().skip(tier + 1) {
            let stored = self.stored_bytes(lower, &span)?;
            let enough = stored as f64 * density * DEAD_SHARE;
            // Most groups are judged here, without a read of the slow device.
            if stored == 0 || (records.len() as f64) < enough {
                continue;
            }
            let step = records.len().div_ceil(SAMPLE);
            let mut superseded = 0;
            for record in records.iter().step_by(step) {
                superseded += usize::from(self.supersedes(record, lower)?) * step;
            }
            if superseded > 0 && superseded as f64 >= enough {
                return Ok(Some(span));
            }
        }
        Ok(None)
    }

    /// Estimates the stored bytes that the tombstones hide. A tier's density says little about the values of one prefix.
    fn deleted_bytes(&self, tier: usize, records: &[Candidate]) -> Result<f64> {
        let storage = &self.mover.storage;
        let tombstones: Vec<&Candidate> = records.iter().filter(|one| one.kind == RecordKind::Tombstone).collect();
        let (step, mut bytes) = (tombstones.len().div_ceil(SAMPLE).max(1), 0.0);
        for lower in tier + 1..storage.tiers.len() {
            let ratio = storage.database.compression_ratio(lower);
            for tombstone in tombstones.iter().step_by(step) {
                let found = storage.find_in_tier(lower, &tombstone.data_key)?;
                bytes += found.map_or(0, |found| found.value.len() * step) as f64 / ratio;
            }
        }
        Ok(bytes)
    }

    fn supersedes(&self, record: &Candidate, lower: usize) -> Result<bool> {
        let below = self.mover.storage.header_in_tier(lower, &record.data_key)?;
        // The same version is the source of a value, or the copy that an interrupted move left.
        Ok(below.is_some_and(|(_, version)| version < record.version || record.kind == RecordKind::Tombstone))
    }

    /// Deletes the older versions of the records, and then the tombstones among them. Returns the tiers that lost records.
    fn delete_superseded(&self, tier: usize, span: &KeyRange, records: &[Candidate]) -> Result<Vec<usize>> {
        let mover = self.mover;
        let cancel = Cancel::default();
        let lease = mover.lease_for_move(span)?;
        let interrupts = Interrupts { cancel: &cancel, lease: Some(&lease) };
        mover.close_abandoned()?;
        // The records were read before the lease: since then they may have moved down.
        let records = mover.unchanged(tier, records)?;
        if Guard::ReadersMoveOn.on() {
            mover.locks.readers.wait_for_current(&*mover.storage.environment.clock);
        }
        let mut changed = Vec::new();
        for lower in tier + 1..mover.storage.tiers.len() {
            let mut batch = WriteBatch::default();
            for record in &records {
                mover.check_interrupts(&interrupts)?;
                if self.supersedes(record, lower)? {
                    batch.delete_cf(mover.storage.database.tier(lower), &record.data_key);
                }
            }
            if !batch.is_empty() {
                mover.throttle(lower, 0, None, &interrupts)?;
                let _effect = lease.effect("deleting superseded records")?;
                mover.storage.database.write(&batch, &mover.storage.database.wal, "delete superseded records")?;
                changed.push(lower);
            }
        }
        let tombstones: Vec<Candidate> =
            records.into_iter().filter(|record| record.kind == RecordKind::Tombstone).cloned().collect();
        if !tombstones.is_empty() {
            mover.remove_tombstones(&lease, tier, &tombstones)?;
            changed.push(tier);
        }
        Ok(changed)
    }

    /// Notes the next range that is due in a tier. It joins the one before while they are small; else that one is compacted.
    fn compact_in_time(&mut self, tier: usize, next: Option<&KeyRange>) -> Result<()> {
        let Some(before) = std::mem::replace(&mut self.due[tier], next.cloned()) else { return Ok(()) };
        match next.map(|next| before.hull(next)) {
            Some(both) if self.stored_bytes(tier, &both)? < COMPACT_BYTES => self.due[tier] = Some(both),
            _ => self.compact(tier, &before, BottommostLevelCompaction::Skip)?,
        }
        Ok(())
    }

    /// Compacts the files whose deletes hide a tenth of their range: tombstones that an eviction carried down.
    fn compact_deletes(&mut self, tier: usize) -> Result<()> {
        let database = &self.mover.storage.database;
        if database.property(tier, "rocksdb.num-deletes-active-mem-table") > 0 && tier > 0 {
            database.judge(database.raw().flush_cf(database.tier(tier)), "flush the deletes of a tier")?;
        }
        let files = database.counted_files(tier)?;
        let (bytes, records) = files.iter().fold((0, 0), |(bytes, records), file| {
            (bytes + file.facts.bytes, records + file.entries.saturating_sub(file.deletes))
        });
        for file in files.iter().filter(|file| file.deletes > 0 && file.facts.first <= file.facts.last) {
            let span = KeyRange::single(&file.facts.first).hull(&KeyRange::single(&file.facts.last));
            let stored = self.stored_bytes(tier, &span)? as f64;
            let hidden = file.deletes as f64 * bytes as f64 / records.max(1) as f64;
            if hidden >= (stored * DEAD_SHARE).max(OWN_DEAD_BYTES) {
                // Deletes that overlap nothing are ingested into the last level.
                self.compact(tier, &span, BottommostLevelCompaction::ForceOptimized)?;
            }
        }
        Ok(())
    }

    fn compact(&mut self, tier: usize, range: &KeyRange, bottom: BottommostLevelCompaction) -> Result<()> {
        self.mover.storage.check_open()?;
        if self.mover.capacity.is_left_to_eviction(tier) {
            return Ok(());
        }
        // A compaction needs space before it frees any. For a range without records, it rewrites only the files at the ends.
        let (start, end) = keys::bounds(range);
        let is_all_dead = || !self.mover.storage.database.may_have_records(tier, Some((&start, &end)));
        let space = &self.mover.storage.space;
        if space.under_reserve(tier)
            && space.free(tier) < self.stored_bytes(tier, range)?.min(COMPACTION_STEP_BYTES)
            && !is_all_dead()
        {
            self.lacked_space = true;
            return Ok(());
        }
        self.mover.storage.database.compact_range(tier, range, bottom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_does_not_count_as_time_under_writes() {
        let (passed_at, resumed_at) = (Duration::ZERO, 2 * AFTER_WRITES);
        let mut writes = Unreclaimed { first_at: passed_at, last_at: passed_at };
        writes.note(resumed_at, true);
        assert!(!writes.is_due(resumed_at, passed_at));
        assert!(writes.is_due(resumed_at + AFTER_PAUSE, passed_at));
        let later = resumed_at + AFTER_WRITES;
        writes.note(later, false);
        assert!(writes.is_due(later, passed_at));
        assert!(!writes.is_due(later, later));
    }
}
