//! The standalone tracker: the engine's rate tables behind a sketch of their own.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use xxhash_rust::xxh3::xxh3_64;

use super::sketch::FrequencySketch;
use crate::heat::{AccessEvent, DigestError, HeatConfig, HeatDigest, KeyHeat, RangeHeat, Rates};
use crate::range::KeyRange;

/// Tracks the heat of keys and ranges from sampled accesses.
#[derive(Debug)]
pub struct HeatTracker {
    pub(crate) rates: Rates,
    sketch: FrequencySketch,
    admit_at: u8,
}

impl HeatTracker {
    /// A tracker that knows nothing yet. `random` picks the keys that ranges remember.
    #[must_use]
    pub fn new(config: &HeatConfig, random: ChaCha8Rng, now: Duration) -> Self {
        Self {
            rates: Rates::new(config, random, now),
            sketch: FrequencySketch::new(config.sketch_bytes, config.halve_every_bytes),
            admit_at: config.admit_at.max(1),
        }
    }

    /// Rates forget at this pace from now on; what they are stays.
    pub fn set_half_life(&mut self, half_life: Duration) {
        self.rates.set_half_life(half_life);
    }

    /// Takes in drained samples, all as of `now`.
    pub fn absorb(&mut self, events: &[AccessEvent], now: Duration) {
        self.rates.absorb(events, now, |event, is_tracked| {
            self.sketch.bytes_read(u64::from(event.bytes));
            if is_tracked {
                return None;
            }
            let hash = xxh3_64(&event.key);
            self.sketch.increment(hash);
            // The earlier samples were reads too. A higher estimate may be due to collisions.
            (self.sketch.estimate(hash) >= self.admit_at).then_some(self.admit_at)
        });
    }

    /// One key's heat; `None` where it was not admitted (its range's heat is then all that is known).
    #[must_use]
    pub fn key_heat(&self, key: &[u8], now: Duration) -> Option<KeyHeat> {
        self.rates.key_heat(key, now)
    }

    /// The heat of the range that has `key`.
    #[must_use]
    pub fn range_heat(&self, key: &[u8], now: Duration) -> RangeHeat {
        self.rates.range_heat(key, now)
    }

    /// All ranges in key order: they cover the key space without overlap.
    #[must_use]
    pub fn ranges(&self, now: Duration) -> Vec<RangeHeat> {
        self.rates.ranges(now)
    }

    /// The `count` keys read most, hottest first.
    #[must_use]
    pub fn top_keys(&self, count: usize, now: Duration) -> Vec<KeyHeat> {
        self.rates.top_keys(count, now)
    }

    /// All admitted keys, hottest first.
    #[must_use]
    pub fn admitted_keys(&self, now: Duration) -> Vec<KeyHeat> {
        self.rates.admitted_keys(now)
    }

    /// The `count` ranges with the most reads, then writes, hottest first.
    #[must_use]
    pub fn hottest_ranges(&self, count: usize, now: Duration) -> Vec<RangeHeat> {
        self.rates.hottest_ranges(count, now)
    }

    /// The data of `range` was moved between tiers now: its residency starts again.
    pub fn note_moved(&mut self, range: &KeyRange, now: Duration) {
        self.rates.note_moved(range, now);
    }

    /// What is stored in the range of the table that starts at `start`, as measured; replaces the sampled estimate.
    pub fn set_stored_bytes(&mut self, start: &[u8], bytes: u64) {
        self.rates.set_stored_bytes(start, bytes);
    }

    /// A key was found in a tier, or copied there.
    pub fn note_placed(&mut self, key: &[u8], tier: usize) {
        self.rates.note_placed(key, tier);
    }

    /// Forgets a key, e.g. after it was deleted.
    pub fn forget_key(&mut self, key: &[u8]) {
        self.rates.forget_key(key);
    }

    /// Memory held, all tables together.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.sketch.memory_bytes() + self.rates.memory_bytes()
    }

    /// Number of admitted keys.
    #[must_use]
    pub fn admitted_count(&self) -> usize {
        self.rates.admitted_count()
    }

    /// The heat of `range`, to travel with its data.
    #[must_use]
    pub fn export_digest(&self, range: &KeyRange, now: Duration) -> HeatDigest {
        self.rates.export_digest(range, now)
    }

    /// The heat of `range` and, within a bound, of its hottest keys, to be told to its other replicas.
    #[must_use]
    pub fn told_digest(&self, range: &KeyRange, now: Duration) -> HeatDigest {
        self.rates.told_digest(range, now)
    }

    /// Takes over what a digest knows better: the hotter of the two views wins, so that a digest may arrive twice.
    pub fn merge_digest(&mut self, digest: &HeatDigest, now: Duration) {
        self.rates.merge_digest(digest, now);
    }

    /// The heat as bytes, to be read back after a restart: all ranges and, within a bound, the hottest keys. `wall` is the
    /// wall clock, since the Unix epoch.
    #[must_use]
    pub fn encode(&self, now: Duration, wall: Duration) -> Vec<u8> {
        self.rates.encode(now, wall)
    }

    /// A tracker with the heat that `encode` wrote. The time that passed on the wall clock has aged it; a wall clock that
    /// went back has not.
    ///
    /// # Errors
    /// The bytes are not what `encode` wrote.
    pub fn decode(
        bytes: &[u8],
        config: &HeatConfig,
        random: ChaCha8Rng,
        now: Duration,
        wall: Duration,
    ) -> Result<Self, DigestError> {
        let mut tracker = Self::new(config, random, now);
        tracker.rates.restore(bytes, now, wall)?;
        Ok(tracker)
    }
}
