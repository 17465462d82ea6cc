//! Heat: how often keys and ranges are read and written, in bounded memory.
//!
//! The read and write paths report each access once, to `Heat` (`tracker.rs`). It counts the access in the frequency sketch of
//! `placement`, which decides promotion and eviction. It also samples accesses into decaying rates (`rates.rs`), which decide
//! demotion by age and are the heat that users see.
//!
//! - [`HeatRecorder`] takes the samples, and [`HeatDigest`] carries rates to other nodes and across restarts.
//! - [`HeatTracker`] and [`FrequencySketch`] track heat outside an engine.
//! - [`Prefetcher`]: `observe` returns a [`PrefetchChoice`]; the engine reports what it fetched with `prefetched`.
//!
//! `now` is a duration since any epoch that stays fixed while the tracker lives; `wall` is since the Unix epoch.
//! Rates are per day. Only the hottest keys are admitted to a rate of their own; the others share that of their range.
mod adjacency;
mod admitted;
mod chain;
mod codec;
mod config;
mod digest;
mod event;
mod moment;
mod pattern;
mod prefetch;
mod range_heat;
mod range_table;
mod rate;
mod rates;
mod recorder;
mod reservoir;
mod sample_weights;
mod successors;
mod tracker;
mod usefulness;
mod window;

pub use admitted::{AdmittedKeys, KeyHeat};
#[doc(hidden)]
pub use chain::ChainPredictor;
pub use config::{BYTES_PER_FAST_KEY, HeatConfig, LEAST_MEMORY_BYTES};
pub use digest::{DigestError, HeatDigest};
pub use event::{AccessEvent, AccessKind, ServedBy};
pub use pattern::{AccessPattern, PatternSummary};
pub use prefetch::{PrefetchChoice, Prefetcher};
pub use range_heat::RangeHeat;
pub use range_table::{RangeTable, RangeTableConfig};
pub use rate::Decay;
pub(crate) use rates::Rates;
pub use recorder::HeatRecorder;
#[doc(hidden)]
pub use successors::Successors;
pub(crate) use tracker::{Heat, ScanHeat};
pub(crate) use usefulness::Usefulness;
pub use usefulness::{LEAST_USEFUL_SHARE, PrefetchStatistics};
#[doc(hidden)]
pub use window::HeatWindow;

pub use crate::compat::sketch::FrequencySketch;
pub use crate::compat::tracker::HeatTracker;

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
mod tests;
