//! RocksDB's options, each with its reason.

use std::path::Path;

use rocksdb::statistics::StatsLevel;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBPath, DBRecoveryMode, DataBlockIndexType,
    Options,
};

use super::shape::Shape;
use crate::descriptors::{TableFileLimits, limit_table_files};
use crate::error::{Result, RocksContext};
use crate::limits::READAHEAD_BYTES;
use crate::options::EngineOptions;
use crate::tier::{Codec, Codecs, Profile, TierSpec};
use crate::tuning::{JobLimits, parallelism};

/// Files in level 0 of the fastest tier from which RocksDB slows writers down ...
const LEVEL0_SLOWDOWN: u16 = 20;
/// ... and from which none go on.
pub(super) const LEVEL0_STOP: u16 = 36;
/// Bytes that wait for a compaction of the fastest tier: RocksDB's own bounds for both.
const PENDING_SLOWDOWN: u64 = 64 << 30;
const PENDING_STOP: u64 = 256 << 30;
/// A number of files that level 0 never has.
const NEVER: i32 = 1 << 20;

/// What RocksDB holds writers up for in the fastest tier, or nothing, as its options by name.
pub(super) fn stall_triggers(on: bool) -> [(&'static str, String); 4] {
    let files = |some: u16| if on { i32::from(some) } else { NEVER }.to_string();
    let bytes = |some: u64| if on { some } else { 0 }.to_string();
    [
        ("level0_slowdown_writes_trigger", files(LEVEL0_SLOWDOWN)),
        ("level0_stop_writes_trigger", files(LEVEL0_STOP)),
        ("soft_pending_compaction_bytes_limit", bytes(PENDING_SLOWDOWN)),
        ("hard_pending_compaction_bytes_limit", bytes(PENDING_STOP)),
    ]
}

/// The least that RocksDB works with.
const LEAST_OPEN_FILES: u32 = 64;

/// The files of a large tier are at least this large on average.
const BYTES_PER_OPEN_FILE: u64 = 32 << 20;

/// The default of a medium grows with the tier. Any other number is a limit.
pub(super) fn wanted_open_files(tier: &TierSpec) -> u32 {
    let stated = tier.profile.open_files;
    let by_size = u32::try_from(tier.settings.size_bytes / BYTES_PER_OPEN_FILE).unwrap_or(u32::MAX);
    if stated == Profile::for_medium(tier.medium).open_files { stated.max(by_size) } else { stated }
}

/// The table files that stay open: as many as the profiles want, within the engine's share of the open file limit.
pub(super) fn affordable(wanted: u32, limits: TableFileLimits) -> u32 {
    wanted.min(limits.engine).max(LEAST_OPEN_FILES)
}

const FEW_CORES: usize = 4;
const FLASH_SUBCOMPACTIONS: u32 = 4;

/// Blocks of this size and over are those of spinning disks.
pub(super) const SPINNING_BLOCK: u64 = 64 << 10;

/// Options of the whole database.
pub(crate) fn database(options: &EngineOptions, wal: &Path, open_files: u32, jobs: JobLimits) -> Options {
    let mut rocks = Options::default();
    rocks.create_if_missing(true);
    rocks.create_missing_column_families(true);
    rocks.set_wal_dir(wal);
    // A quiet column family pins the log: without a bound it was seen at twelve times this one.
    rocks.set_max_total_wal_size(options.max_wal_bytes);
    rocks.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    #[allow(deprecated)] // `max_background_jobs` gives flushes a quarter, however many column families there are
    {
        rocks.set_max_background_flushes(jobs.flushes);
        rocks.set_max_background_compactions(jobs.compactions);
    }
    rocks.set_compaction_readahead_size(((options.memory_bytes / 512) as usize).clamp(256 << 10, READAHEAD_BYTES));
    // Preallocated blocks would count against a tier's size, several MiB for each open file.
    rocks.set_allow_fallocate(false);
    // Only one compaction of level 0 runs at a time. Parallel reads get it a share of busy flash, but make a hard disk seek.
    let spins = options.tiers.iter().any(|tier| tier.profile.block_bytes >= SPINNING_BLOCK);
    rocks.set_max_subcompactions(parallelism(options.memory_bytes).max(if spins { 1 } else { FLASH_SUBCOMPACTIONS }));
    // Inserting in parallel wakes each writer of a group twice, which costs more than it saves on few cores.
    rocks.set_allow_concurrent_memtable_write(
        std::thread::available_parallelism().is_ok_and(|cores| cores.get() > FEW_CORES),
    );
    limit_table_files(&mut rocks, open_files);
    // Never mmap: SyncWAL needs it off, and the block cache is the only cache we account for.
    rocks.set_allow_mmap_reads(false);
    rocks.set_allow_mmap_writes(false);
    rocks.set_bytes_per_sync(1 << 20);
    // RocksDB's text log and its manifest are on the fastest tier's device, and grow with every flush and compaction.
    rocks.set_keep_log_file_num(4);
    rocks.set_max_log_file_size((options.max_wal_bytes / 32).max(256 << 10) as usize);
    rocks.set_max_manifest_file_size((options.max_wal_bytes / 8).max(1 << 20) as usize);
    rocks.set_stats_dump_period_sec(0);
    // Off, RocksDB would pass over damage in more places. That a compaction over damaged blocks must not stop all writes
    // is the listener's doing; that recovery ends in silence at a damaged record of the log, that of `synced`.
    rocks.set_paranoid_checks(true);
    // A file whose corrupt blocks the scrub has emptied has fewer records than its properties say, and must still compact.
    rocks.set_compaction_verify_record_count(false);
    rocks.set_avoid_unnecessary_blocking_io(true);
    rocks.enable_statistics();
    // Its tickers. What its timers would tell is in our own latencies; they read the clock twice in each operation.
    rocks.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    rocks
}

/// Options of `meta` and of the unused `default` column family: small, uncompressed, never the reason for a stall.
pub(crate) fn meta() -> Options {
    let mut rocks = Options::default();
    rocks.set_write_buffer_size(4 << 20);
    // RocksDB's default is a cache of 32 MiB for each column family, which fills with the blocks of deleted files.
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    rocks.set_block_based_table_factory(&table);
    rocks.set_compression_type(DBCompressionType::None);
    never_stall(&mut rocks);
    rocks
}

/// A stall in any column family stalls them all.
fn never_stall(rocks: &mut Options) {
    rocks.set_level_zero_slowdown_writes_trigger(NEVER);
    rocks.set_level_zero_stop_writes_trigger(NEVER);
    rocks.set_soft_pending_compaction_bytes_limit(0);
    rocks.set_hard_pending_compaction_bytes_limit(0);
}

/// Options of one tier's column family.
pub(crate) fn tier(profile: &Profile, codecs: &Codecs, shape: &Shape, data: &Path, cache: &Cache) -> Result<Options> {
    // After a run of incompressible blocks, RocksDB compresses only samples until one of them shrinks.
    let rocks = Options::default().get_options_from_string("compression_opts={auto_skip=true}");
    let mut rocks = rocks.attempting("set the compression options of a tier")?;
    rocks.set_compression_options_max_dict_buffer_bytes(DICTIONARY_SAMPLE_BYTES);
    let path = DBPath::new(data, u64::MAX).attempting("set the directory of a tier")?;
    rocks.set_cf_paths(&[path]);
    let buffer = usize::try_from(profile.write_buffer_bytes).unwrap_or(usize::MAX);
    rocks.set_write_buffer_size(buffer);
    // Not for their bytes: the log's bound and the mover's flushes close buffers that are nearly empty, and writes are slowed
    // down when all but one wait to be flushed. With four, puts beside a move stalled for tenths of a second.
    rocks.set_max_write_buffer_number(5);
    // Each range tombstone makes the next read sort all those of its memtable again.
    rocks.set_memtable_max_range_deletions(256);
    if shape.fastest {
        rocks.set_memtable_whole_key_filtering(true);
        rocks.set_memtable_prefix_bloom_ratio(0.05);
        // Mass demotions leave deletes behind: a file full of them is compacted soon, or seeks crawl over it.
        rocks.add_compact_on_deletion_collector_factory(4096, 1024, 0.5);
    }
    // The mover, the only writer of slower tiers, watches L0 files and pending bytes and backs off long before; RocksDB
    // itself must never slow user writes for a slow tier. The fastest one gets its triggers when the store is open.
    never_stall(&mut rocks);
    rocks.set_level_compaction_dynamic_level_bytes(true);
    // Because of the purge filter, RocksDB would rewrite every file of a tier each 30 days.
    rocks.set_periodic_compaction_seconds(0);
    rocks.set_target_file_size_base(shape.file_bytes);
    rocks.set_max_bytes_for_level_base(shape.base_level_bytes);
    compression(&mut rocks, profile, codecs, shape);
    rocks.set_block_based_table_factory(&table(profile, shape, cache));
    Ok(rocks)
}

/// Records between two whole keys in a block; RocksDB's default is 16. A block with more than 253 restart points has no hash
/// index: at 8 KiB that takes records of 8 bytes.
pub(super) const RESTART_INTERVAL: i32 = 4;
/// Index entries between two restart points are delta-encoded, which more than halves an index.
const INDEX_RESTART_INTERVAL: i32 = 8;

fn table(profile: &Profile, shape: &Shape, cache: &Cache) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(usize::try_from(profile.block_bytes).unwrap_or(8 << 10));
    if profile.block_bytes >= SPINNING_BLOCK {
        // How far the readahead of a long scan may grow; RocksDB's 256 KiB are right for flash.
        table.set_max_auto_readahead_size(READAHEAD_BYTES);
    }
    table.set_format_version(6);
    table.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    if shape.is_partitioned {
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
    }
    // Pinned blocks can exceed the cache, and a corrupt one keeps the store from opening. Every read of a file keeps these cached.
    table.set_pin_top_level_index_and_filter(false);
    table.set_optimize_filters_for_memory(true);
    let bits = f64::from(profile.filter_bits);
    if profile.filter_bits == 0 {
        return table;
    }
    if profile.ribbon {
        table.set_ribbon_filter(bits);
    } else {
        table.set_bloom_filter(bits, false);
        // Measured by RocksDB at -22 % CPU of cached point reads for 5 % of space.
        table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        table.set_data_block_hash_ratio(0.75);
        // The hash leads to a restart point, and from there records are parsed one by one.
        table.set_block_restart_interval(RESTART_INTERVAL);
    }
    table
}

/// A dictionary is trained on the first so many bytes of a file. Without a bound, all its blocks are held in the block cache.
pub(super) const DICTIONARY_SAMPLE_BYTES: u64 = 2 << 20;
/// A dictionary is trained on at most this part of a full file.
const TRAINED_PART: u64 = 10;

/// How Zstandard compresses, in all levels that use it.
pub(super) struct Zstandard {
    pub(super) level: i32,
    pub(super) dictionary_bytes: i32,
    pub(super) trained_bytes: i32,
}

impl Zstandard {
    /// `None` where no level uses it.
    pub(super) fn of(profile: &Profile, codecs: &Codecs, shape: &Shape) -> Option<Self> {
        let level = codecs.zstd_level()?;
        let dictionary_bytes = i32::try_from(profile.dictionary_bytes).unwrap_or(i32::MAX);
        // RocksDB's advice: train on a hundred times the dictionary. It takes eight times as long as to compress as many
        // bytes, so small files do with less: those of 2 MiB were written at 6 MiB/s.
        let part_of_file = i32::try_from(shape.file_bytes / TRAINED_PART).unwrap_or(i32::MAX);
        Some(Self { level, dictionary_bytes, trained_bytes: dictionary_bytes.saturating_mul(100).min(part_of_file) })
    }
}

fn compression(rocks: &mut Options, profile: &Profile, codecs: &Codecs, shape: &Shape) {
    rocks.set_compression_type(kind(codecs.default_codec()));
    if let Some(Zstandard { level, dictionary_bytes, trained_bytes }) = Zstandard::of(profile, codecs, shape) {
        rocks.set_compression_options(-14, level, 0, dictionary_bytes);
        rocks.set_zstd_max_train_bytes(trained_bytes);
    }
    rocks.set_compression_per_level(&codecs.levels().map(kind).collect::<Vec<_>>());
}

const fn kind(codec: Codec) -> DBCompressionType {
    match codec {
        Codec::None => DBCompressionType::None,
        Codec::Lz4 => DBCompressionType::Lz4,
        Codec::Snappy => DBCompressionType::Snappy,
        Codec::Zstd(_) => DBCompressionType::Zstd,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_of_open_files_grows_with_the_tier() {
        let wanted = [(1 << 30, 1000), (10 << 40, 1000), (10 << 40, 64)].map(|(bytes, open_files)| {
            let mut tier = TierSpec::new("cold", 20, crate::Medium::Hdd, "cold", bytes);
            tier.profile.open_files = open_files;
            wanted_open_files(&tier)
        });
        assert_eq!(wanted, [1000, 327_680, 64]);
    }

    #[test]
    fn table_files_leave_half_of_the_open_files_to_everything_else() {
        assert_eq!(affordable(16_000, TableFileLimits::within(1024)), 512);
        assert_eq!(affordable(16_000, TableFileLimits::within(1 << 20)), 16_000);
        assert_eq!(affordable(16_000, TableFileLimits::within(u64::MAX)), 16_000);
        assert_eq!(affordable(16_000, TableFileLimits::within(20)), LEAST_OPEN_FILES);
    }
}
