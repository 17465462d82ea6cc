//! Measures the tiers for the sizing forecast.

use super::{Components, Engine};
use crate::forecast::{TierForecast, TierReading};

impl Engine {
    /// What each tier would serve at other sizes, and how fast the slowest one grows. Fastest tier first. Reads no device.
    #[must_use]
    pub fn forecast(&self) -> Vec<TierForecast> {
        self.components.update_forecast()
    }
}

impl Components {
    pub(super) fn update_forecast(&self) -> Vec<TierForecast> {
        let tiers: Vec<TierReading> = (0..self.storage.tiers.len()).map(|tier| self.tier_reading(tier)).collect();
        self.placer.forecaster.update(&tiers, self.reader.row_cache.hits(), self.storage.environment.clock.monotonic())
    }

    fn tier_reading(&self, tier: usize) -> TierReading {
        let (database, state) = (&self.storage.database, &self.storage.tiers[tier]);
        let occupancy = self.capacity.occupancy(tier);
        let (stored, raw) = (database.file_bytes(tier), database.raw_file_bytes(tier));
        // The metadata of a nearly empty tier's files says nothing about its records.
        let compression = if stored == 0 { 1.0 } else { (raw as f64 / stored as f64).max(1.0) };
        TierReading {
            size_bytes: state.settings().size_bytes,
            used_bytes: occupancy.used,
            logical_bytes: (raw + occupancy.used.saturating_sub(stored)) as f64,
            resident_bytes: occupancy.kept_bytes() as f64 * compression,
            reads: state.stats.reads.sum(),
        }
    }
}
