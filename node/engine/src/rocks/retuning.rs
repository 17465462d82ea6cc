//! A profile as the options by name that RocksDB takes while it is open.
//!
//! Contract: a tier that is given these is set up as one that [`super::tuning`] opened with the profile, whatever it had before; so
//! what that leaves to RocksDB's defaults is named here. A test compares what RocksDB writes down of both.

use super::shape::Shape;
use super::tuning::{RESTART_INTERVAL, SPINNING_BLOCK, Zstandard};
use crate::limits::READAHEAD_BYTES;
use crate::tier::{Codec, Codecs, Profile};

const DEFAULT_COMPRESSION: Zstandard = Zstandard { level: 32_767, dictionary_bytes: 0, trained_bytes: 0 };
const DEFAULT_READAHEAD_BYTES: usize = 256 << 10;
const DEFAULT_RESTART_INTERVAL: i32 = 16;
/// About one false positive in 300 files.
const LARGE_FILTER_BITS: u32 = 12;
/// RocksDB takes a write buffer's memory in eighths, up to this, but reckons that only at opening.
const LARGEST_ARENA_BLOCK: u64 = 1 << 20;
/// And so it does the most that one compaction takes.
const FILES_PER_COMPACTION: u64 = 25;

/// All of a profile but its share of the cache and its open files, which are the whole database's.
pub(super) fn options(profile: &Profile, codecs: &Codecs, shape: &Shape) -> [(&'static str, String); 9] {
    let Zstandard { level, dictionary_bytes, trained_bytes } =
        Zstandard::of(profile, codecs, shape).unwrap_or(DEFAULT_COMPRESSION);
    let zstandard = format!("{{level={level};max_dict_bytes={dictionary_bytes};zstd_max_train_bytes={trained_bytes}}}");
    let arena_block = (profile.write_buffer_bytes / 8).min(LARGEST_ARENA_BLOCK).next_multiple_of(4096);
    [
        ("write_buffer_size", profile.write_buffer_bytes.to_string()),
        ("arena_block_size", arena_block.to_string()),
        ("target_file_size_base", shape.file_bytes.to_string()),
        ("max_compaction_bytes", (FILES_PER_COMPACTION * shape.file_bytes).to_string()),
        ("max_bytes_for_level_base", shape.base_level_bytes.to_string()),
        ("compression", name(codecs.default_codec()).to_owned()),
        ("compression_per_level", codecs.levels().map(name).collect::<Vec<_>>().join(":")),
        ("compression_opts", zstandard),
        ("block_based_table_factory", table(profile, shape)),
    ]
}

fn table(profile: &Profile, shape: &Shape) -> String {
    let is_partitioned = shape.is_partitioned;
    // No tier is opened with pinning: a corrupt pinned block would keep the store from opening.
    let pinning = if shape.is_pinned { "kAll" } else { "kFallback" };
    let least_bits = if shape.has_large_filters && profile.filter_bits > 0 { LARGE_FILTER_BITS } else { 0 };
    let (filter, index, restarts) = match (profile.filter_bits.max(least_bits), profile.ribbon) {
        (0, _) => ("nullptr".to_owned(), "kDataBlockBinarySearch", DEFAULT_RESTART_INTERVAL),
        (bits, true) => (format!("ribbonfilter:{bits}:-1"), "kDataBlockBinarySearch", DEFAULT_RESTART_INTERVAL),
        (bits, false) => (format!("bloomfilter:{bits}:false"), "kDataBlockBinaryAndHash", RESTART_INTERVAL),
    };
    let index_type = if is_partitioned { "kTwoLevelIndexSearch" } else { "kBinarySearch" };
    let block = profile.block_bytes;
    let readahead = if block >= SPINNING_BLOCK { READAHEAD_BYTES } else { DEFAULT_READAHEAD_BYTES };
    format!(
        "{{block_size={block};max_auto_readahead_size={readahead};filter_policy={filter};\
         data_block_index_type={index};block_restart_interval={restarts};\
         metadata_cache_options={{unpartitioned_pinning={pinning}}};\
         index_type={index_type};partition_filters={is_partitioned}}}"
    )
}

const fn name(codec: Codec) -> &'static str {
    match codec {
        Codec::None => "kNoCompression",
        Codec::Lz4 => "kLZ4Compression",
        Codec::Snappy => "kSnappyCompression",
        Codec::Zstd(_) => "kZSTD",
    }
}
