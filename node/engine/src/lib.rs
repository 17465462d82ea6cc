//! The tiered storage engine of Thermocline: one RocksDB, a column family per tier, data moved between media by measured
//! heat under live traffic.
//!
//! A library: no network, no Kubernetes, and the only crate that names RocksDB. Calls block.
//!
//! ```
//! use thermocline_engine::{Durability, Engine, EngineOptions, Environment, Medium, TierSpec};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! let tier = |name: &str, rank, medium| TierSpec::new(name, rank, medium, folder.path().join(name), 1 << 30);
//! let tiers = vec![tier("hot", 0, Medium::Nvme), tier("cold", 20, Medium::Hdd)];
//! let engine = Engine::open(EngineOptions::new(tiers, 64 << 20), Environment::system(1))?;
//! let version = engine.put(b"greeting", b"hello", Durability::Wal)?;
//! let record = engine.get(b"greeting")?.expect("it was just written");
//! assert_eq!((record.value.as_ref(), record.version), (&b"hello"[..], version));
//! engine.close()?;
//! # Ok(())
//! # }
//! ```
//!
//! Invariants (the steps that keep them are [`Guard`]s, each with a test that fails without it):
//! - **I1** user writes touch the fastest tier only: by construction, writers know no other;
//! - **I2** for every key the version in a faster tier is at least the version in a slower one;
//! - **I3** a copy leaves a tier only when the same or a newer version is durable below, or it is a clean copy whose
//!   source is there, or a tombstone with nothing left below, or a faster tier has superseded it for every reader;
//! - **I4** only the holder of a range lease writes slower tiers.
//!
//! Where to read on: `write/writer.rs` and `read/point.rs` (the paths of users), `mover/demote.rs` and
//! `mover/promote.rs` (the protocol of moves), `placement` (which records move), `lease` and `mover/journal.rs` (who may, and what a crash leaves).

// Tests race threads against each other in real time; what they hand to the code is a clock of their own.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod classify;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod heat;
pub mod log;

mod aside;
mod batch;
mod bucket;
mod cancel;
mod capacity;
mod compat;
mod descriptors;
mod engine;
mod environment;
mod error;
mod forecast;
mod format;
mod guard;
mod lease;
mod limits;
mod locks;
mod loss;
mod manifest_mark;
mod mover;
mod options;
mod placement;
mod placer;
mod policy;
mod quarantine;
mod range;
mod read;
mod replica;
mod rocks;
mod row_cache;
mod scrub;
mod space;
mod spread;
mod stats;
mod storage;
mod stripes;
mod synced_mark;
mod tier;
mod tuning;
mod value;
mod write;

pub use aside::give_way;
pub use batch::{Batch, Condition, Mutation, RecordChange, WriteOutcome};
pub use cancel::Cancel;
pub use descriptors::{TableFileLimits, is_out_of_descriptors};
#[doc(hidden)]
pub use engine::Fill;
pub use engine::{
    BulkLoad, BulkMode, CopyReport, Engine, Explanation, HeatReport, MoveRequest, OpenError, Same, Savepoint,
    Transaction, is_in_use,
};
pub use environment::{Clock, CrashHook, CrashPoint, DeviceProbe, DeviceSpace, Environment, SystemClock, SystemProbe};
pub use error::{EngineError, Result, chain, printable_key};
pub use forecast::{ForecastPoint, TierForecast};
pub use format::attributes::{Attributes, RecordType};
pub use format::record::RecordKind;
pub use guard::Guard;
pub use lease::RangeLease;
pub use limits::{
    MAX_BATCH_BYTES, MAX_KEY_BYTES, MAX_QUEUED_BYTES, MAX_QUEUED_ENTRIES, MAX_TIERS, MAX_VALUE_BYTES, MAX_VERSION,
};
pub use loss::Loss;
pub use mover::{HintCursor, HintDeltas, HintSource, HintValues, HintsLeft, MoveStep, Moved};
pub use options::{Durability, EngineOptions};
#[doc(hidden)]
pub use placement::{ReadCount, ReadCounts, TierRule, TierRuleState};
pub use quarantine::LostRange;
pub use range::KeyRange;
#[doc(hidden)]
pub use read::elastic::ElasticCache;
pub use read::held::{HeldSnapshot, RangeSnapshot};
pub use read::range_size::RangeSize;
pub use read::scan::{Scan, ScanOptions, Snapshot};
pub use replica::{
    ApplyBatch, ApplyEntry, CallerRecord, Effort, Export, ExportFile, ExportManifest, ExportPart, LogicalHash, Patch,
    SalvagedPage, StagedExport, TieredPage, TieredRecord, checksum,
};
pub use rocks::SstFile;
pub use scrub::FileDamage;
pub use stats::{
    CompactionTotals, EngineStats, Health, LATENCY_LIMITS, LatencySummary, LsmStats, MoveReason, MoveTotal, TierReport,
};
pub use storage::AuditReport;
#[doc(hidden)]
pub use storage::probe::Probe;
pub use tier::{Backlog, Codec, Codecs, Compression, Medium, Profile, TierId, TierSettings, TierSpec};
pub use tuning::{BackgroundJobs, Tuning};
pub use value::{Record, Value};
pub use write::observer::WriteObserver;
