//! What the engine counts, and the report made of it.

mod counters;
mod latency;
mod live_keys;
mod lsm;
mod report;

pub(crate) use counters::{MoveKey, Stats, TierStats, Timer};
pub use latency::{LATENCY_LIMITS, LatencySummary};
pub(crate) use live_keys::{Census, LiveKeys};
pub(crate) use lsm::JobCounters;
pub use lsm::{CompactionTotals, LsmStats};
pub use report::{EngineStats, Health, MoveReason, MoveTotal, TierReport};
