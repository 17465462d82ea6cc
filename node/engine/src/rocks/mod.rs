//! The one place that opens RocksDB: options, column families, ingestion, properties.
//!
//! One database; a column family per tier named by the tier's id, `meta`, and RocksDB's own `default`, which stays
//! empty. Each tier's column family has exactly one `cf_path`: with several, RocksDB places files by level and size,
//! not by heat, and switches dynamic levels off.

mod batching;
mod block_caches;
mod checkpoint;
mod compaction;
mod damage;
mod database;
mod families;
mod file_compaction;
mod file_options;
mod files;
mod listener;
mod obsolete;
pub(crate) mod perf;
mod range_bytes;
mod record_set;
mod retuning;
mod scale;
mod shape;
mod small_files;
mod sst_files;
mod synced;
mod table_file;
mod table_stream;
mod totals;
mod tuning;

pub(crate) use batching::{Compactions, Levels, SAMPLE_BYTES};
pub(crate) use compaction::Purge;
pub(crate) use damage::{file_number_in, is_unreadable};
pub(crate) use database::{Database, Opened, Opening, TierHandle};
pub(crate) use file_options::{REPETITION_SAMPLE_BYTES, is_repetitive};
pub(crate) use files::{FileFacts, last_level};
pub(crate) use listener::is_out_of_space;
pub(crate) use record_set::RecordSet;
#[cfg(test)]
pub(crate) use scale::Scale;
pub use sst_files::SstFile;
pub(crate) use sst_files::open_unless_linked;
pub(crate) use table_file::TableFile;
pub(crate) use table_stream::{PART_BYTES, TableStream};
