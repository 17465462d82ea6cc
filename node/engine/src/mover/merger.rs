//! Merges the sorted runs of a tier when reads have paid for it, and after a bulk load or a warm-up
//! (docs/operations/tiering.md#compaction).
//!
//! RocksDB compacts only in response to writes, so a tier that is only read would keep all its runs.

use std::time::Duration;

use rocksdb::ErrorKind;

use super::Mover;
use super::runs::{self, Merge, ReadCosts};
use super::traffic::{Totals, Traffic};
use crate::error::{EngineError, Result, chain};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The pause after a merge that failed.
const BACK_OFF: Duration = Duration::from_secs(60);
/// Beside reads, the merge of a sorted level runs for this part of the time.
const TIME_SHARE: u32 = 8;
/// A smaller tier is left to RocksDB.
const SMALLEST_TIER: u64 = 16 << 20;
/// Listing files takes RocksDB's mutex, so reads are charged once they have cost this part of the tier.
const CHARGED_SHARE: u64 = 4096;
/// A tier that has grown so many times was bulk-loaded. Growth by a factor bounds the rewrites of each byte.
const LOAD_GROWTH: u64 = 4;
/// The merge of a load is given up when writes have interrupted it this often.
const LOAD_ATTEMPTS: u32 = 4;
/// A smaller tier has many small files only after a load.
const FRAGMENTED_TIER: u64 = 256 << 20;
/// The last level is searched for small files again when their number has grown by this part.
const SEARCH_GROWTH: u64 = 64;

/// Runs until the store closes.
pub(crate) fn run_merger(mover: &Mover, tier: usize) {
    let (clock, mut merger) = (&*mover.storage.environment.clock, Merger::new(mover, tier));
    while !mover.storage.is_closing() {
        match merger.step(clock.monotonic()) {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(tier = mover.storage.tiers[tier].name(), error = %chain(&error), "a merge of sorted runs failed");
                merger.forget();
                merger.resumes_at = clock.monotonic() + BACK_OFF;
            }
        }
        clock.sleep(LOOK_EVERY);
    }
}

struct Merger<'a> {
    mover: &'a Mover,
    tier: usize,
    traffic: Traffic,
    costs: ReadCosts,
    /// The cost of one run since the last writes. Meanwhile only promotions add runs.
    read_only_cost: u64,
    merges_when_idle: bool,
    /// The tier's size before the current load.
    settled_bytes: u64,
    is_merging_load: bool,
    interruptions: u32,
    resumes_at: Duration,
    /// The fewest files of the last level since it had no small ones to merge.
    searched_files: u64,
}

impl<'a> Merger<'a> {
    fn new(mover: &'a Mover, tier: usize) -> Self {
        Self {
            mover,
            tier,
            traffic: Traffic::new(tier),
            costs: ReadCosts::default(),
            read_only_cost: 0,
            merges_when_idle: false,
            settled_bytes: mover.storage.database.file_bytes(tier),
            is_merging_load: false,
            interruptions: 0,
            resumes_at: Duration::ZERO,
            searched_files: 0,
        }
    }

    /// Takes one step of the merge that is due. Returns whether the next step should follow at once.
    fn step(&mut self, now: Duration) -> Result<bool> {
        let (mover, tier) = (self.mover, self.tier);
        let database = &mover.storage.database;
        let totals = Totals {
            reads: mover.reads_reaching(tier),
            cached_reads: mover.reader.row_cache.hits(),
            seeks: database.seeks(tier),
            written_bytes: mover.capacity.backpressure.written.sum(),
        };
        self.traffic.observe(now, totals);
        let due = if now >= self.resumes_at { self.due(now)? } else { None };
        // The limit of the fastest tier already leaves room for a compaction of level 0.
        let drains = due.is_some_and(|merge| merge.from == 0 && (tier == 0 || merge.bytes <= self.room()));
        if due.is_some() {
            database.enlarge_filters(tier, false)?;
        }
        database.drain_level0(tier, drains)?;
        match due {
            Some(merge) if merge.from > 0 => return self.merge_files(merge, now),
            Some(_) if !drains => self.forget(),
            None if tier > 0 && now >= self.resumes_at => return self.merge_small_files(now),
            _ => {}
        }
        Ok(false)
    }

    fn merge_small_files(&mut self, now: Duration) -> Result<bool> {
        let (mover, tier) = (self.mover, self.tier);
        let (database, clock) = (&mover.storage.database, &mover.storage.environment.clock);
        let files = database.last_level_files(tier);
        self.searched_files = self.searched_files.min(files);
        if files <= self.searched_files + self.searched_files / SEARCH_GROWTH
            || (database.file_bytes(tier) < FRAGMENTED_TIER && mover.storage.stats.loaded.sum() == 0)
            || !self.may_compact()
        {
            return Ok(false);
        }
        let evictor = mover.control.evictors.get(tier).map(|evictor| evictor.try_lock_for(LOOK_EVERY));
        if matches!(evictor, Some(None)) {
            return Ok(false);
        }
        let started = clock.monotonic();
        let has_merged = match database.merge_small_files(tier, self.room()) {
            Err(error) if is_conflict(&error) => false,
            merged => merged?,
        };
        self.searched_files = if has_merged { 0 } else { files };
        if has_merged && self.traffic.is_busy() {
            self.resumes_at = now + clock.monotonic().saturating_sub(started) * TIME_SHARE;
        }
        Ok(has_merged)
    }

    fn due(&mut self, now: Duration) -> Result<Option<Merge>> {
        let stored = self.mover.storage.database.file_bytes(self.tier);
        let is_written = self.traffic.is_written(now);
        self.interruptions += u32::from(std::mem::take(&mut self.is_merging_load) && is_written);
        if stored < self.settled_bytes || (self.traffic.is_busy() && !is_written) || self.interruptions >= LOAD_ATTEMPTS
        {
            (self.settled_bytes, self.interruptions) = (stored, 0);
        }
        if is_written {
            (self.read_only_cost, self.merges_when_idle) = (0, false);
        }
        let cost = self.traffic.take_cost(stored / CHARGED_SHARE);
        if stored < SMALLEST_TIER || !self.may_compact() {
            return Ok(None);
        }
        if let Some(cost) = cost {
            let files = self.mover.storage.database.files(self.tier)?;
            self.costs.charge(&runs::merges(&files, self.base_level()), cost);
            self.read_only_cost += cost;
            self.merges_when_idle |= self.tier == 0 && runs::pays_when_idle(&files, self.read_only_cost);
        }
        let has_warmed_up = self.merges_when_idle && self.traffic.is_idle(now);
        if is_written || !(has_warmed_up || self.has_taken_load(stored)) {
            return Ok(self.costs.paid().filter(|_| self.traffic.is_read()));
        }
        let next = self.merges()?.first().copied();
        self.is_merging_load = next.is_some();
        if next.is_none() {
            self.forget();
        }
        Ok(next)
    }

    fn may_compact(&self) -> bool {
        let storage = &self.mover.storage;
        !self.mover.placer.policy.load().paused
            && storage.check_open().is_ok()
            && storage.accepts_moves(self.tier)
            && !storage.database.is_manual(self.tier)
            && storage.database.damage(self.tier).is_none()
    }

    /// Whether a load has come to rest in this tier. The tiers that it passed through evict their remainder instead.
    fn has_taken_load(&self, stored: u64) -> bool {
        let database = &self.mover.storage.database;
        stored / LOAD_GROWTH >= self.settled_bytes
            && self.mover.control.running() == 0
            && (self.tier + 1..database.tier_count()).all(|slower| database.file_bytes(slower) < stored)
    }

    fn merges(&self) -> Result<Vec<Merge>> {
        Ok(runs::merges(&self.mover.storage.database.files(self.tier)?, self.base_level()))
    }

    fn base_level(&self) -> i32 {
        self.mover.storage.database.base_level(self.tier)
    }

    fn room(&self) -> u64 {
        let occupancy = self.mover.capacity.occupancy(self.tier);
        occupancy.capacity.saturating_sub(occupancy.used)
    }

    fn merge_files(&mut self, merge: Merge, now: Duration) -> Result<bool> {
        let (mover, tier) = (self.mover, self.tier);
        // Beside this compaction, an eviction would have to delete its records one by one.
        let evictor = mover.control.evictors.get(tier).map(|evictor| evictor.try_lock_for(LOOK_EVERY));
        if matches!(evictor, Some(None)) {
            return Ok(false);
        }
        let started = mover.storage.environment.clock.monotonic();
        match mover.storage.database.merge_first_files(tier, merge.from, merge.to, self.room()) {
            Ok(Some(bytes)) => {
                self.costs.spend(merge.from, bytes);
                if !self.is_merging_load {
                    self.resumes_at =
                        now + mover.storage.environment.clock.monotonic().saturating_sub(started) * TIME_SHARE;
                }
                return Ok(self.is_merging_load);
            }
            // The tier lacks the room, unless the level has just emptied.
            Ok(None) if self.merges()?.iter().any(|other| other.from == merge.from) => self.forget(),
            Ok(None) => {}
            Err(error) if is_conflict(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(false)
    }

    /// Drops all reasons for a merge.
    fn forget(&mut self) {
        (self.costs, self.read_only_cost, self.merges_when_idle) = (ReadCosts::default(), 0, false);
        (self.settled_bytes, self.interruptions) = (self.mover.storage.database.file_bytes(self.tier), 0);
    }
}

/// Whether another compaction holds or has replaced a file.
fn is_conflict(error: &EngineError) -> bool {
    let EngineError::Rocks { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::Aborted | ErrorKind::InvalidArgument)
}

#[cfg(test)]
#[path = "merger_test.rs"]
mod tests;
