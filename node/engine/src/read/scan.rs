//! Scans: one snapshot, an iterator per tier, a merge (rule 6 of docs/internals/architecture.md).
//!
//! A snapshot pins versions that compaction would drop, so its life is bounded: a scan that outlives it answers
//! [`EngineError::ScanExpired`] and is resumed from the last key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rocksdb::{ReadOptions, SnapshotWithThreadMode};

use super::Reader;
use super::held::Cursor;
use super::merge::{Barrier, RawIterator, TierMerge};
use super::slab::Slab;
use crate::cancel::Cancel;
use crate::error::{EngineError, Result, RocksContext};
use crate::format::record::{RecordKind, RecordRef};
use crate::format::{keys, meta};
use crate::guard::Guard;
use crate::heat::ScanHeat;
use crate::limits::READAHEAD_BYTES;
use crate::quarantine::{Entry, QuarantineView};
use crate::range::KeyRange;
use crate::storage::MergeError;
use crate::storage::probe::{ALL_TIERS, Probe, is_out_of_reach, read_options};
use crate::value::Record;

/// How a scan goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanOptions {
    /// From the end of the range to its start.
    pub reverse: bool,
    /// At most so many records.
    pub limit: Option<u64>,
    /// Leave values empty.
    pub keys_only: bool,
    /// After so long the scan ends with [`EngineError::ScanExpired`].
    pub max_lifetime: Duration,
}

impl Default for ScanOptions {
    fn default() -> Self {
        Self { reverse: false, limit: None, keys_only: false, max_lifetime: Duration::from_secs(300) }
    }
}

/// A scan of at most so many records is likely to be repeated, like a point read.
const SHORT: u64 = 128;
/// A scan of more records probably spans several blocks.
const WITHIN_BLOCK: u64 = 8;
/// With the block itself, about what an SSD transfers in the time of one random read.
const PAGE_READAHEAD_BYTES: usize = 20 << 10;
/// A read of reach 0 runs on an async worker, so it gives up after this many records or deletes.
const STEPS_IN_MEMORY: u64 = 1024;
/// A long scan checks its deadline after so many records.
const STEPS_PER_CLOCK: u64 = 16;
/// The readahead of a whole range above the slowest tier. Each of the many files of level 0 has a buffer of this size.
const FASTER_READAHEAD_BYTES: usize = 512 << 10;

/// How far a merge goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// As far as its user wants, mostly not far: readahead begins after some blocks in a row and grows from there.
    Scan,
    /// At most [`SHORT`] records for a user: their blocks stay in the cache as those of a read do.
    Short,
    /// As `Short`, forwards over several blocks: each read of a slower tier fetches a few of them.
    Page,
    /// A few records that are not to stay in the cache.
    Few,
    /// To the end of the range: every tier is read in large pieces from the start, because each read waits in its device's queue.
    Whole,
}

impl Reach {
    const fn of_scan(limit: u64, reverse: bool) -> Self {
        if limit > SHORT {
            Self::Scan
        } else if limit > WITHIN_BLOCK && !reverse {
            Self::Page
        } else {
            Self::Short
        }
    }
}

/// The store as it was at one moment.
pub struct Snapshot<'a> {
    pub(crate) reader: &'a Reader,
    quarantine: QuarantineView<'a>,
    /// `None` in a [live view](Reader::live_view).
    snapshot: Option<SnapshotWithThreadMode<'a, rocksdb::DB>>,
    taken: Duration,
    /// The write stamp from just before it was taken.
    stamp: u64,
    /// The epoch of the tier rules from then.
    epoch: u64,
}

/// Records of a range in order.
///
/// Small neighbouring records share an allocation of 16 KiB, which lives as long as any of them. Copy a record to keep it for long.
pub struct Scan<'a> {
    reader: &'a Reader,
    source: Source<'a>,
    options: ScanOptions,
    left: u64,
    deadline: Duration,
    cancel: Option<Arc<Cancel>>,
    slab: Slab,
    heat: Option<ScanHeat<'a>>,
    steps: u64,
    ended: bool,
}

/// Where a scan gets its records.
enum Source<'a> {
    Tiers(TierMerge<'a>),
    Held(Cursor),
}

impl Reader {
    /// The store as it is now, buffered writes included.
    pub(crate) fn snapshot(&self) -> Result<Snapshot<'_>> {
        let mut view = self.live_view()?;
        view.snapshot = Some(self.storage.database.raw().snapshot());
        Ok(view)
    }

    /// For estimates: each read sees the store as it is by then. While a real snapshot is open, every ingested file gets a sequence
    /// number, and RocksDB later rewrites it. Iterators open from the fastest tier down, so a demotion hides no record.
    pub(crate) fn live_view(&self) -> Result<Snapshot<'_>> {
        let stamp = self.locks.stripes.write_stamp();
        self.storage.buffered.flush(&self.storage.database)?;
        Ok(Snapshot {
            reader: self,
            stamp,
            epoch: self.placer.heat.placement.rules.epoch(),
            quarantine: self.storage.quarantine.view(),
            snapshot: None,
            taken: self.storage.environment.clock.monotonic(),
        })
    }
}

impl<'a> Snapshot<'a> {
    /// Reads one key as it was.
    ///
    /// # Errors
    /// When its tier cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>> {
        self.probe_tiers(key, ALL_TIERS)?.complete()
    }

    /// As [`get`](Self::get), using only the devices of the `reach` fastest tiers. Internal to Thermocline.
    ///
    /// # Errors
    /// When its tier cannot be read.
    #[doc(hidden)]
    pub fn probe(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        match self.reader.row_cache.get(key) {
            Some(row) if self.reader.locks.last_written(key) <= self.stamp => {
                Ok(Probe::Ready(Some(Record::of_row(row))))
            }
            _ => self.probe_tiers(key, reach),
        }
    }

    fn probe_tiers(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        let data_key = keys::encode(key);
        let probe = self.reader.storage.descend(key, &self.quarantine, |tier| {
            if self.reader.placer.may_skip(tier, self.epoch, || KeyRange::single(key)) {
                return Ok(Probe::Ready(None));
            }
            let mut options = read_options(tier, reach);
            self.bind(&mut options);
            self.reader.storage.probe_tier(tier, &data_key, &options, reach)
        })?;
        Ok(probe.map(|found| found?.into_live()))
    }

    /// The first `limit` records of a [`scan`](Self::scan), using only the devices of the `reach` fastest tiers. Only a complete
    /// read is counted and adds heat. Internal to Thermocline.
    ///
    /// # Errors
    /// When a tier cannot be read.
    #[doc(hidden)]
    pub fn probe_range(
        &self,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
        reach: usize,
    ) -> Result<Probe<Vec<(Bytes, Record)>>> {
        let length = Reach::of_scan(limit as u64, reverse);
        let mut merge = self.merge_within(range, reverse, length, reach);
        let (mut slab, mut records, mut steps) = (Slab::default(), Vec::new(), 0);
        while records.len() < limit {
            steps += 1;
            if reach == 0 && steps > STEPS_IN_MEMORY {
                return Ok(Probe::Needs(0));
            }
            match merge.next_with(|data_key, record, tier| Some((copy_live(&mut slab, data_key, &record)?, tier))) {
                Ok(Some(live)) => records.extend(live),
                Ok(None) => break,
                Err(MergeError::Rocks { tier, source, .. }) if is_out_of_reach(&source, tier, reach) => {
                    return Ok(Probe::Needs(tier));
                }
                Err(error) => return Err(self.reader.storage.merge_error(error)),
            }
        }
        self.reader.storage.stats.scanned();
        let mut heat = self.reader.placer.heat.begin_scan();
        for ((key, record), tier) in &records {
            heat.record(key, record.value.len(), *tier);
            self.reader.placer.heat.placement.read_counts.record(key, record.value.attributes().record_type);
        }
        Ok(Probe::Ready(records.into_iter().map(|(record, _)| record).collect()))
    }

    /// The records of a range as they were.
    #[must_use]
    pub fn scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        self.reader.storage.stats.scanned();
        self.resume_scan(range, options)
    }

    /// As [`scan`](Self::scan), for the remainder of a scan that was paused. The statistics do not count it as another scan.
    #[must_use]
    pub fn resume_scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        let reach = Reach::of_scan(options.limit.unwrap_or(u64::MAX), options.reverse);
        self.begin_scan(range, options, reach)
    }

    /// As [`scan`](Self::scan), for background work: it adds no heat, fills no cache and is not counted.
    #[must_use]
    pub fn peek_scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        Scan { heat: None, ..self.begin_scan(range, options, Reach::Few) }
    }

    fn begin_scan(&self, range: &KeyRange, options: ScanOptions, reach: Reach) -> Scan<'_> {
        Scan::new(self.reader, Source::Tiers(self.merge(range, options.reverse, reach)), options, self.taken)
    }

    /// The caller's own records whose keys begin with `prefix`, as they were, in the order of their keys.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn caller_records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        let (database, mut options) = (&self.reader.storage.database, ReadOptions::default());
        self.bind(&mut options);
        caller_records(database.raw().raw_iterator_cf_opt(database.meta(), options), prefix)
    }

    fn bind(&self, options: &mut ReadOptions) {
        if let Some(snapshot) = &self.snapshot {
            options.set_snapshot(snapshot);
        }
    }

    /// Lets reads pass the lost ranges within `range`, and returns them.
    pub(crate) fn take_lost(&mut self, range: &KeyRange) -> Vec<Entry> {
        self.quarantine.take(range)
    }

    /// The merged view of a range, tombstones included.
    pub(crate) fn merge(&self, range: &KeyRange, reverse: bool, reach: Reach) -> TierMerge<'a> {
        self.merge_within(range, reverse, reach, ALL_TIERS)
    }

    /// A merge that may read the devices of the first `devices` tiers.
    fn merge_within(&self, range: &KeyRange, reverse: bool, reach: Reach, devices: usize) -> TierMerge<'a> {
        // Exports, hashes and repairs read every tier, whatever is pinned.
        let is_for_user = matches!(reach, Reach::Scan | Reach::Short | Reach::Page);
        let is_needed =
            |tier: &usize| !(is_for_user && self.reader.placer.may_skip(*tier, self.epoch, || range.clone()));
        let tiers = (0..self.reader.storage.tiers.len()).take_while(is_needed);
        let iterators = tiers.map(|tier| self.iterator(tier, range, reach, devices));
        TierMerge::new(iterators.collect(), reverse, Barrier::new(self.quarantine.clone(), range, reverse))
    }

    /// A merge that has read no device yet, and whose seeks are cheap.
    pub(super) fn unpositioned_merge(&self, range: &KeyRange) -> TierMerge<'a> {
        let iterators =
            (0..self.reader.storage.tiers.len()).map(|tier| self.iterator(tier, range, Reach::Few, ALL_TIERS));
        TierMerge::unpositioned(iterators.collect(), Barrier::new(self.quarantine.clone(), range, false))
    }

    /// An iterator may outlive the snapshot: RocksDB copies the sequence number, and pins the tier's files and memtables.
    pub(super) fn iterator(&self, tier: usize, range: &KeyRange, reach: Reach, devices: usize) -> RawIterator<'a> {
        let tiers = self.reader.storage.database.tier_count();
        let mut read = read_options(tier, devices);
        if devices == 0 {
            read.set_max_skippable_internal_keys(STEPS_IN_MEMORY);
        }
        let (start, end) = keys::bounds(range);
        read.set_iterate_lower_bound(start);
        read.set_iterate_upper_bound(end);
        read.fill_cache(match reach {
            Reach::Short | Reach::Page => true,
            // Cold blocks would push hot ones out of the one cache.
            Reach::Scan => tier == 0,
            Reach::Few | Reach::Whole => false,
        });
        if reach == Reach::Whole {
            let is_slowest = tier + 1 == tiers && tiers > 1;
            let wanted = if is_slowest { READAHEAD_BYTES } else { FASTER_READAHEAD_BYTES };
            read.set_readahead_size(self.reader.storage.database.readahead(tier, wanted));
        } else {
            if reach == Reach::Page && (1..devices).contains(&tier) {
                read.set_readahead_size(PAGE_READAHEAD_BYTES);
            } else {
                // What was learned of one file is used in the next.
                read.set_adaptive_readahead(true);
            }
            if tier < devices && reach != Reach::Few {
                self.reader.storage.database.count_seek(tier);
            }
        }
        if Guard::ScanSnapshot.on() {
            self.bind(&mut read);
        }
        self.reader.storage.database.raw().raw_iterator_cf_opt(self.reader.storage.database.tier(tier), read)
    }
}

/// Copies a record and its key, unless it is a tombstone.
fn copy_live(slab: &mut Slab, data_key: &[u8], record: &RecordRef<'_>) -> Option<(Bytes, Record)> {
    (record.kind != RecordKind::Tombstone).then(|| {
        let key = slab.copy(keys::decode(data_key).unwrap_or(data_key));
        (key, Record::of_stored(slab.copy(record.payload), record.version, record.attributes))
    })
}

impl<'a> Scan<'a> {
    fn new(reader: &'a Reader, source: Source<'a>, options: ScanOptions, taken: Duration) -> Self {
        Self {
            reader,
            source,
            left: options.limit.unwrap_or(u64::MAX),
            deadline: taken.saturating_add(options.max_lifetime),
            options,
            cancel: None,
            slab: Slab::default(),
            heat: Some(reader.placer.heat.begin_scan()),
            steps: 0,
            ended: false,
        }
    }

    /// A scan of a held snapshot.
    pub(super) fn of_held(
        reader: &'a Reader,
        cursor: Cursor,
        options: ScanOptions,
        taken: Duration,
        adds_heat: bool,
    ) -> Self {
        let scan = Self::new(reader, Source::Held(cursor), options, taken);
        if adds_heat { scan } else { Self { heat: None, ..scan } }
    }

    /// Ends the scan with [`EngineError::Cancelled`] once this is asked for, also between two records far apart.
    #[must_use]
    pub fn cancelled_by(mut self, cancel: Arc<Cancel>) -> Self {
        self.cancel = Some(cancel);
        self
    }

    /// Fails where the scan must not go on.
    fn check(&mut self) -> Result<()> {
        if let Some(cancel) = &self.cancel {
            cancel.check()?;
        }
        self.steps += 1;
        let reads_clock = self.steps <= SHORT || self.steps.is_multiple_of(STEPS_PER_CLOCK);
        if reads_clock && self.reader.storage.environment.clock.monotonic() > self.deadline {
            return Err(EngineError::ScanExpired);
        }
        Ok(())
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<(Bytes, Record)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended || self.left == 0 {
            return None;
        }
        loop {
            if let Err(error) = self.check() {
                self.ended = true;
                return Some(Err(error));
            }
            let copy = |data_key: &[u8], record: RecordRef<'_>, tier: usize| {
                let payload = if self.options.keys_only { &[] } else { record.payload };
                let (key, record) = copy_live(&mut self.slab, data_key, &RecordRef { payload, ..record })?;
                Some((key, record, tier))
            };
            let next = match &mut self.source {
                Source::Tiers(merge) => merge.next_with(copy).map_err(|error| self.reader.storage.merge_error(error)),
                Source::Held(cursor) => cursor.next_with(copy),
            };
            match next {
                Ok(None) => {
                    self.ended = true;
                    return None;
                }
                Ok(Some(None)) => {}
                Ok(Some(Some((key, record, tier)))) => {
                    self.left -= 1;
                    if let Some(heat) = &mut self.heat {
                        heat.record(&key, record.value.len(), tier);
                        self.reader
                            .placer
                            .heat
                            .placement
                            .read_counts
                            .record(&key, record.value.attributes().record_type);
                    }
                    return Some(Ok((key, record)));
                }
                Err(error) => {
                    self.ended = true;
                    return Some(Err(error));
                }
            }
        }
    }
}

/// The caller's own records of an iterator over `meta`, those whose keys begin with `prefix`.
pub(crate) fn caller_records(mut iterator: RawIterator<'_>, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
    let full = meta::caller(prefix);
    let mut records = Vec::new();
    iterator.seek(&full);
    while let Some((key, value)) = iterator.item().filter(|(key, _)| key.starts_with(&full)) {
        records.push((Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value)));
        iterator.next();
    }
    iterator.status().attempting("read the caller's records")?;
    Ok(records)
}
