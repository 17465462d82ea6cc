//! The statistics that the metrics keep between two scrapes.

use thermocline_engine::{EngineStats, LsmStats, TierForecast};

/// The figures whose reading touches the devices.
#[derive(Debug)]
pub(crate) struct StorageFigures {
    pub(crate) stats: EngineStats,
    pub(crate) lsm: Vec<LsmStats>,
    pub(crate) forecasts: Vec<TierForecast>,
    pub(crate) disk_usage: Vec<Option<f64>>,
}
