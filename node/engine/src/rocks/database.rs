//! The open database and its column families.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, IngestExternalFileOptions, Options, ReadOptions, ReadTier, WriteBatch,
    WriteOptions,
};

use super::batching::{Batching, tier_readahead_bytes};
use super::block_caches::BlockCaches;
use super::compaction::ManualCompactions;
use super::damage::is_unreadable;
use super::families::OpenDatabase;
use super::file_compaction::LAST_LEVEL;
use super::file_options::FileOptions;
use super::files::{Memo, Memos};
use super::listener::{BackgroundEvents, Listener, is_out_of_space};
use super::scale::Scale;
use super::shape::Shape;
use super::synced::{Lost, Synced};
use super::{perf, retuning, tuning};
use crate::descriptors::TableFileLimits;
use crate::error::{EngineError, Result, RocksContext};
use crate::format::record::{self, RecordKind};
use crate::manifest_mark::ManifestMark;
use crate::options::EngineOptions;
use crate::tier::{Codecs, Profile};
use crate::tuning::{JobLimits, parallelism};

pub(super) const META: &str = "meta";
/// RocksDB's reply to a sync of a WAL whose last write failed. That write's error decides whether the store has failed:
/// after ENOSPC, RocksDB resumes with a new WAL.
const EARLIER_WAL_ERROR: &str = "Writer has previous error";
/// Deletes that are passed over to find out whether a tier has records: more than moves leave without compacting them.
const LOOKED_THROUGH: u64 = 20_000;

/// What the database needs to know of a tier to open it.
#[derive(Debug, Clone)]
pub(crate) struct TierHandle {
    pub(crate) column_family: String,
    pub(crate) data: PathBuf,
    pub(crate) profile: Profile,
    pub(crate) codecs: Codecs,
    pub(crate) size_bytes: u64,
}

/// Everything the database is opened with.
pub(crate) struct Opening<'a> {
    pub(crate) options: &'a EngineOptions,
    pub(crate) jobs: JobLimits,
    pub(crate) database: PathBuf,
    pub(crate) wal: PathBuf,
    /// The mark of what was synced.
    pub(crate) mark: PathBuf,
    /// Fastest first.
    pub(crate) tiers: Vec<TierHandle>,
    /// Tiers that the store has and the options do not: opened to see whether they are empty.
    pub(crate) leaving: Vec<TierHandle>,
}

/// An opened database and what there is to refuse about it.
pub(crate) struct Opened {
    pub(crate) database: Database,
    /// Column families of leaving tiers that still hold data.
    pub(crate) occupied: Vec<String>,
    /// What was synced and is not there.
    pub(crate) lost: Option<Lost>,
}

/// One RocksDB with a column family per tier. Tiers are named by index, fastest first.
pub(crate) struct Database {
    open: OpenDatabase,
    names: Vec<String>,
    file_options: Vec<ArcSwap<FileOptions>>,
    /// The settings that each tier's options derive from. The size is that at opening.
    pub(super) tuned: Vec<Mutex<(TierHandle, Scale)>>,
    shapes: Vec<ArcSwap<Shape>>,
    pub(super) batching: Vec<Batching>,
    pub(super) manual: Vec<ManualCompactions>,
    /// The bytes of the fastest tier's level 0 and base level.
    unsorted_bytes: Mutex<Memo<u64>>,
    pub(super) memos: Vec<Memos>,
    max_wal_bytes: u64,
    pub(super) tier_readahead_bytes: usize,
    /// The threads that share one large eviction or manual compaction.
    pub(crate) parallelism: u32,
    options: Options,
    pub(crate) caches: BlockCaches,
    /// The size of the caches that would hold all indexes and filters; 0 while they fit.
    pub(crate) needed_cache_bytes: AtomicU64,
    pub(super) synced: Synced,
    pub(super) manifest: ManifestMark,
    pub(crate) events: Arc<BackgroundEvents>,
    /// Acknowledged from the page cache.
    pub(crate) wal: WriteOptions,
    /// Acknowledged after a group fsync.
    pub(crate) sync: WriteOptions,
    /// Moves up: a loss is harmless, the source stays.
    pub(crate) no_wal: WriteOptions,
    pub(crate) point_read: ReadOptions,
    /// Point reads of the memtables and the block cache only.
    pub(crate) memory_read: ReadOptions,
    /// Point reads of the mover: their blocks stay out of the cache.
    pub(crate) passing_read: ReadOptions,
}

impl Database {
    /// Opens or creates the database. Column families of `leaving` tiers are dropped if all of them are empty, unless the
    /// caller is to refuse.
    pub(crate) fn open(opening: Opening<'_>) -> Result<Opened> {
        let Opening { options, jobs, database, wal, mark, tiers, leaving } = opening;
        let caches = BlockCaches::new(tiers.iter().map(|tier| tier.profile.cache_bytes));
        let open_files = options.tiers.iter().map(tuning::wanted_open_files).fold(0, u32::saturating_add);
        let open_files = tuning::affordable(open_files, TableFileLimits::of_process());
        let mut rocks = tuning::database(options, &wal, open_files, jobs);
        let events = Arc::new(BackgroundEvents::default());
        rocks.add_event_listener(Listener(Arc::clone(&events)));
        let manifest = ManifestMark::new(&database);
        rocks.add_event_listener(manifest.clone());

        let mut families = vec![
            ColumnFamilyDescriptor::new("default", tuning::meta()),
            ColumnFamilyDescriptor::new(META, tuning::meta()),
        ];
        let (mut file_options, mut manual) = (Vec::new(), Vec::new());
        for (index, tier) in tiers.iter().chain(&leaving).enumerate() {
            let shape = Shape::of(&tier.profile, index == 0, tier.size_bytes);
            let mut column = tuning::tier(&tier.profile, &tier.codecs, &shape, &tier.data, caches.of_tier(index))?;
            if index < tiers.len() {
                let files = FileOptions::of(&tier.profile, &tier.codecs, &shape, &tier.data, caches.of_tier(index))?;
                file_options.push(ArcSwap::from_pointee(files));
                let compactions = ManualCompactions::default();
                // The slowest tier evicts nothing, and a filter would turn off its trivial moves.
                if index + 1 < tiers.len() {
                    compactions.install(&mut column);
                }
                manual.push(compactions);
            }
            families.push(ColumnFamilyDescriptor::new(&tier.column_family, column));
        }
        let mut db = DB::open_cf_descriptors(&rocks, &database, families).attempting("open the database")?;
        manifest.update();
        let (synced, lost) = Synced::open(&mark, &db)?;
        let mut occupied = Vec::new();
        for tier in &leaving {
            if !is_empty(&db, &tier.column_family)? {
                occupied.push(tier.column_family.clone());
            }
        }
        // One that holds data has the opening refused: the empty ones are as they were then. Where records are lost none
        // is known to be empty.
        if occupied.is_empty() && lost.is_none() {
            for tier in &leaving {
                db.drop_cf(&tier.column_family).attempting("drop the column family of a drained tier")?;
            }
        }
        let mut sync = WriteOptions::default();
        sync.set_sync(true);
        let mut no_wal = WriteOptions::default();
        no_wal.disable_wal(true);
        let mut passing_read = ReadOptions::default();
        passing_read.fill_cache(false);
        let mut memory_read = ReadOptions::default();
        memory_read.set_read_tier(ReadTier::BlockCache);
        let shape = |(index, tier): (usize, &TierHandle)| Shape::of(&tier.profile, index == 0, tier.size_bytes);
        let shapes = tiers.iter().enumerate().map(shape).map(ArcSwap::from_pointee).collect();
        let names: Vec<String> = tiers.iter().map(|t| t.column_family.clone()).collect();
        let database = Self {
            open: OpenDatabase::of(db, &names)?,
            names,
            file_options,
            batching: tiers.iter().map(|_| Batching::default()).collect(),
            manual,
            unsorted_bytes: Mutex::default(),
            memos: tiers.iter().map(|_| Memos::default()).collect(),
            tuned: tiers.into_iter().map(|tier| Mutex::new((tier, Scale::default()))).collect(),
            shapes,
            max_wal_bytes: options.max_wal_bytes,
            tier_readahead_bytes: tier_readahead_bytes(options.memory_bytes),
            parallelism: parallelism(options.memory_bytes),
            options: rocks,
            caches,
            needed_cache_bytes: AtomicU64::new(0),
            synced,
            manifest,
            events,
            wal: WriteOptions::default(),
            sync,
            no_wal,
            point_read: ReadOptions::default(),
            memory_read,
            passing_read,
        };
        Ok(Opened { database, occupied, lost })
    }

    /// The column families that a database on disk has; empty where there is none.
    pub(crate) fn column_families(database: &Path) -> Result<Vec<String>> {
        if !database.join("CURRENT").exists() {
            return Ok(Vec::new());
        }
        DB::list_cf(&Options::default(), database).attempting("list the column families")
    }

    pub(crate) fn raw(&self) -> &DB {
        self.open.borrow_owner()
    }

    pub(crate) const fn tier_count(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn tier(&self, index: usize) -> &ColumnFamily {
        self.open.borrow_dependent().tiers[index]
    }

    pub(super) fn tier_name(&self, index: usize) -> &str {
        &self.names[index]
    }

    pub(crate) fn meta(&self) -> &ColumnFamily {
        self.open.borrow_dependent().meta
    }

    /// The options of a tier's files, for writers of files to ingest.
    pub(crate) fn tier_options(&self, index: usize) -> Arc<Options> {
        Arc::clone(&self.file_options[index].load().lasting)
    }

    /// As [`tier_options`](Self::tier_options), for files that wait in level 0 for a compaction.
    pub(crate) fn short_lived_options(&self, index: usize) -> Arc<Options> {
        Arc::clone(&self.file_options[index].load().short_lived)
    }

    /// As [`tier_options`](Self::tier_options), for files that another store ingests.
    pub(crate) fn export_options(&self, index: usize) -> Arc<Options> {
        Arc::clone(&self.file_options[index].load().exported)
    }

    /// As [`export_options`](Self::export_options), for values that are not [repetitive](super::is_repetitive).
    pub(crate) fn fast_options(&self, index: usize) -> Arc<Options> {
        Arc::clone(&self.file_options[index].load().fast)
    }

    /// Changes how many flushes and compactions may run at once. Running ones finish.
    pub(crate) fn set_job_limits(&self, jobs: JobLimits) -> Result<()> {
        let (flushes, compactions) = (jobs.flushes.to_string(), jobs.compactions.to_string());
        let named =
            [("max_background_flushes", flushes.as_str()), ("max_background_compactions", compactions.as_str())];
        self.raw().set_db_options(&named).attempting("change the number of background jobs")
    }

    /// Applies another profile to a tier's next write buffers and files.
    pub(crate) fn retune(&self, index: usize, profile: &Profile, codecs: &Codecs) -> Result<()> {
        let (tier, scale) = &mut *self.tuned[index].lock();
        let next = TierHandle { profile: profile.clone(), codecs: codecs.clone(), ..tier.clone() };
        self.set_tier_options(index, &next, Shape::of(profile, index == 0, tier.size_bytes).at(*scale))?;
        *tier = next;
        Ok(())
    }

    /// Raises the scale of a tier's next files.
    pub(crate) fn grow(&self, index: usize, wanted: Scale) -> Result<()> {
        let (tier, scale) = &mut *self.tuned[index].lock();
        *scale = scale.at_least(wanted);
        let shape = self.shape(index).at(*scale);
        if shape == self.shape(index) { Ok(()) } else { self.set_tier_options(index, tier, shape) }
    }

    /// Gives flushed files filters that make up for their number. A compaction that starts meanwhile gets them too, so turn this
    /// off before one is due.
    pub(crate) fn enlarge_filters(&self, index: usize, is_wanted: bool) -> Result<()> {
        let tuned = self.tuned[index].lock();
        let has_large_filters = is_wanted && !self.batching[index].drains_level0.load(Ordering::Relaxed);
        let shape = Shape { has_large_filters, ..self.shape(index) };
        if shape == self.shape(index) { Ok(()) } else { self.set_tier_options(index, &tuned.0, shape) }
    }

    fn set_tier_options(&self, index: usize, tier: &TierHandle, shape: Shape) -> Result<()> {
        let TierHandle { profile, codecs, data, .. } = tier;
        let files = FileOptions::of(profile, codecs, &shape, data, self.caches.of_tier(index))?;
        let named = retuning::options(profile, codecs, &shape);
        let mut named = named.each_ref().map(|(name, value)| (*name, value.as_str())).to_vec();
        if shape.write_buffer_bytes == self.shape(index).write_buffer_bytes {
            // An import may have enlarged it.
            named.retain(|(name, _)| *name != "write_buffer_size");
        }
        self.set_profile_options(index, &named)?;
        self.file_options[index].store(Arc::new(files));
        self.shapes[index].store(Arc::new(shape));
        Ok(())
    }

    pub(super) fn shape(&self, index: usize) -> Shape {
        **self.shapes[index].load()
    }

    /// Raises a tier's write buffer to `bytes`, or just past the WAL's bound, which forces a flush anyway. 0 restores the profile's size.
    pub(crate) fn enlarge_write_buffer(&self, tier: usize, bytes: u64) -> Result<()> {
        // If the buffer filled first, the bound would then close its nearly empty successor too.
        let bytes =
            bytes.min(self.max_wal_bytes.saturating_mul(5) / 4).max(self.shape(tier).write_buffer_bytes).to_string();
        self.raw().set_options_cf(self.tier(tier), &[("write_buffer_size", &bytes)]).attempting("resize a write buffer")
    }

    /// The bytes that the fastest tier's device may soon hold beside the tier's files: the WAL, and the output of the largest
    /// compaction. `leaving` bytes are being evicted and will not be part of that output.
    pub(crate) fn transient_bytes(&self, leaving: u64) -> u64 {
        let measure = || {
            let base = self.property(0, "rocksdb.base-level");
            // A purge merges all levels above the last one.
            let lowest = if self.is_manual(0) { base.max(LAST_LEVEL as u64 - 1) } else { base };
            Ok::<_, Infallible>((base..=lowest).chain([0]).map(|level| self.level_bytes(0, level)).sum())
        };
        let Ok(unsorted) = self.memoized(0, &self.unsorted_bytes, measure);
        // The WAL passes its bound while a flush runs, by the write buffers, which the tier's bytes include.
        // Writers also go on in the moment between a large purge and the deletion of its input.
        let wal_bytes = if leaving > 0 { 2 * self.max_wal_bytes } else { self.max_wal_bytes };
        wal_bytes + unsorted.saturating_sub(leaving).max(self.shape(0).compaction_bytes())
    }

    pub(crate) const fn max_wal_bytes(&self) -> u64 {
        self.max_wal_bytes
    }

    pub(crate) const fn options(&self) -> &Options {
        &self.options
    }

    /// Adds a change of a user's key to a batch: `value`, or its removal. `buffer` is scratch.
    ///
    /// A removal is a tombstone *record*, which travels down like a value; with a single tier there is nothing below to
    /// hide and nothing that would ever take the tombstone away, so it is RocksDB's own delete.
    pub(crate) fn stage(
        &self,
        batch: &mut WriteBatch,
        data_key: &[u8],
        version: u64,
        value: Option<&[u8]>,
        buffer: &mut Vec<u8>,
    ) {
        match value {
            Some(value) => record::encode_into(RecordKind::Value, version, value, buffer),
            None if self.tier_count() == 1 => return batch.delete_cf(self.tier(0), data_key),
            None => record::encode_into(RecordKind::Tombstone, version, &[], buffer),
        }
        batch.put_cf(self.tier(0), data_key, buffer);
    }

    /// Refuses when an earlier write to storage failed.
    pub(crate) fn check(&self) -> Result<()> {
        match self.events.failure.reason() {
            Some(reason) if crate::Guard::StickyFailure.on() => {
                Err(EngineError::StorageFailed { reason: reason.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Writes a batch; an I/O error other than a full disk is sticky.
    pub(crate) fn write(&self, batch: &WriteBatch, options: &WriteOptions, attempt: &'static str) -> Result<()> {
        perf::disable();
        let written = self.raw().write_opt(batch, options);
        self.judge(written, attempt)
    }

    /// Keeps the first failure of storage; a full disk is no failure, space may return.
    pub(crate) fn judge(&self, written: std::result::Result<(), rocksdb::Error>, attempt: &'static str) -> Result<()> {
        if let Err(error) = &written {
            let text = error.as_ref();
            let storage = matches!(error.kind(), rocksdb::ErrorKind::IOError | rocksdb::ErrorKind::Corruption);
            if is_out_of_space(text) {
                self.events.out_of_space.fetch_add(1, Ordering::Relaxed);
            } else if storage && !text.contains(EARLIER_WAL_ERROR) {
                self.events.failure.set(format!("cannot {attempt}: {text}"));
            }
        }
        written.attempting(attempt)
    }

    pub(crate) fn get_meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.raw().get_cf(self.meta(), key).attempting("read from the meta column family")
    }

    pub(crate) fn put_meta(&self, key: &[u8], value: &[u8], durable: bool) -> Result<()> {
        let options = if durable { &self.sync } else { &self.wal };
        let written = self.raw().put_cf_opt(self.meta(), key, value, options);
        self.judge(written, "write to the meta column family")
    }

    pub(crate) fn delete_meta(&self, key: &[u8], durable: bool) -> Result<()> {
        let options = if durable { &self.sync } else { &self.wal };
        let written = self.raw().delete_cf_opt(self.meta(), key, options);
        self.judge(written, "delete from the meta column family")
    }

    /// Adds finished files to a tier. They were written on the tier's device, so ingesting links them.
    ///
    /// The tier's memtable is flushed first: RocksDB would otherwise flush it while holding up all writers.
    pub(crate) fn ingest(&self, tier: usize, files: Vec<PathBuf>) -> Result<()> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        options.set_snapshot_consistency(true);
        options.set_allow_global_seqno(true);
        options.set_allow_blocking_flush(false);
        let mut attempts = 0;
        loop {
            let flushed = self.raw().flush_cf(self.tier(tier));
            self.judge(flushed, "flush a tier before ingesting")?;
            let level0_files = self.level0_files(tier);
            let ingested = self.raw().ingest_external_file_cf_opts(self.tier(tier), &options, files.clone());
            self.batching[tier].ingests_into_level0.store(self.level0_files(tier) != level0_files, Ordering::Relaxed);
            match ingested {
                // Something was written to the memtable between flush and ingest: only range operations do that.
                Err(error) if error.kind() == rocksdb::ErrorKind::InvalidArgument && attempts < 8 => {
                    attempts += 1;
                }
                // RocksDB could not see what the files overlap: nothing was written.
                Err(error) if is_unreadable(&error) => return Err(error).attempting("ingest files into a tier"),
                other => return self.judge(other, "ingest files into a tier"),
            }
        }
    }

    /// A numeric property of a tier; 0 where RocksDB does not know.
    pub(crate) fn property(&self, tier: usize, name: &str) -> u64 {
        self.raw().property_int_value_cf(self.tier(tier), name).ok().flatten().unwrap_or(0)
    }

    /// `false` where a tier has no record for certain, between two data keys or at all.
    pub(crate) fn may_have_records(&self, tier: usize, between: Option<(&[u8], &[u8])>) -> bool {
        self.first_key(tier, between, ReadTier::All).is_some()
    }

    /// The key is empty if a long run of deletes or an error hides it.
    pub(super) fn first_key(&self, tier: usize, between: Option<(&[u8], &[u8])>, reach: ReadTier) -> Option<Vec<u8>> {
        let mut options = ReadOptions::default();
        options.set_read_tier(reach);
        options.set_max_skippable_internal_keys(LOOKED_THROUGH);
        options.fill_cache(false);
        if let Some((start, end)) = between {
            options.set_iterate_range(start..end);
        }
        let mut iterator = self.raw().raw_iterator_cf_opt(self.tier(tier), options);
        iterator.seek_to_first();
        iterator.key().map(<[u8]>::to_vec).or_else(|| iterator.status().is_err().then(Vec::new))
    }

    /// The bytes of a tier's current files and memtables. Replaced files that a scan or a compaction still holds open do not
    /// count: no move could free them.
    pub(crate) fn tier_bytes(&self, tier: usize) -> u64 {
        self.file_bytes(tier) + self.property(tier, "rocksdb.cur-size-all-mem-tables")
    }
}

fn is_empty(db: &DB, name: &str) -> Result<bool> {
    let Some(family) = db.cf_handle(name) else {
        return Ok(true);
    };
    let mut iterator = db.raw_iterator_cf(family);
    iterator.seek_to_first();
    let empty = !iterator.valid();
    iterator.status().attempting("inspect a tier that is being removed")?;
    Ok(empty)
}
