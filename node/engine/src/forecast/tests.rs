//! Forecasts for loads whose true curves are known.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

const RECORD: u64 = 1000;

/// Tiers that hold consecutive keys, the lowest in the fastest.
struct Model {
    forecaster: Forecaster,
    tiers: Vec<TierReading>,
    random: ChaCha8Rng,
    now: Duration,
}

impl Model {
    fn new(records: &[u64]) -> Self {
        let tier = |records: &u64| {
            let (size_bytes, logical_bytes) = (records * RECORD, (records * RECORD) as f64);
            TierReading { size_bytes, used_bytes: size_bytes, logical_bytes, resident_bytes: logical_bytes, reads: 0 }
        };
        Self {
            forecaster: Forecaster::new(records.len(), Duration::ZERO),
            tiers: records.iter().map(tier).collect(),
            random: ChaCha8Rng::seed_from_u64(1),
            now: Duration::ZERO,
        }
    }

    fn read(&mut self, reads: u64, key: impl Fn(&mut ChaCha8Rng) -> u64) {
        for read in 0..reads {
            if read % 10_000 == 0 {
                self.shares(0);
            }
            let (key, mut end) = (key(&mut self.random), 0);
            let holds = |tier: &TierReading| {
                end += tier.used_bytes / RECORD;
                key < end
            };
            let source = self.tiers.iter().position(holds).unwrap();
            self.tiers[source].reads += 1;
            self.forecaster.read(&key.to_le_bytes(), RECORD as usize - 8 - RECORD_OVERHEAD, source);
        }
    }

    /// In percent of the reads that are offered to the tier.
    fn shares(&self, tier: usize) -> Vec<f64> {
        let forecast = &self.forecaster.update(&self.tiers, 0, self.now)[tier];
        forecast.curve.iter().map(|point| 100.0 * point.reads_per_second / forecast.offered_reads_per_second).collect()
    }

    #[track_caller]
    fn assert_near(&self, tier: usize, expected: [f64; 5]) {
        let shares = self.shares(tier);
        assert!((0..5).all(|index| (shares[index] - expected[index]).abs() < 4.0), "{shares:?}");
    }
}

#[test]
fn under_a_uniform_load_each_tier_serves_its_share_of_the_data() {
    let mut model = Model::new(&[10_000, 36_000, 54_000]);
    model.read(800_000, |random| random.random_range(0..100_000));
    model.assert_near(0, [2.5, 5.0, 10.0, 20.0, 40.0]);
    model.assert_near(1, [10.0, 20.0, 40.0, 80.0, 100.0]);
}

#[test]
fn a_very_hot_key_has_the_same_effect_in_and_out_of_the_sample() {
    let is_sampled = |key: &u64| xxh3_64_with_seed(&key.to_le_bytes(), HASH_SEED) < stack::INITIAL_THRESHOLD;
    for sampled in [true, false] {
        let hot = (0..1000).find(|key| is_sampled(key) == sampled).unwrap();
        let mut model = Model::new(&[8000, 92_000]);
        model.read(400_000, |random| if random.random() { hot } else { random.random_range(0..20_000) });
        model.assert_near(0, [55.0, 60.0, 70.0, 89.0, 96.0]);
    }
}

#[test]
fn the_curve_follows_a_new_load() {
    let mut model = Model::new(&[10_000, 90_000]);
    model.read(300_000, |random| random.random_range(0..100_000));
    model.read(1_200_000, |random| random.random_range(0..8000));
    model.assert_near(0, [31.0, 62.0, 100.0, 100.0, 100.0]);
}

#[test]
fn there_is_no_curve_from_few_reads_or_from_first_reads_of_a_warm_tier() {
    for (reads, keys) in [(2000, 100), (30_000, 900_000)] {
        let mut model = Model::new(&[1_000_000, 9_000_000]);
        model.read(reads, |random| random.random_range(0..keys));
        assert!(model.shares(0).is_empty());
    }
}

#[test]
fn a_resize_or_idle_days_withdraw_the_curve() {
    let changes: [fn(&mut Model); 2] =
        [|model| model.tiers[0].size_bytes *= 2, |model| model.now += Duration::from_secs(86_400)];
    for change in changes {
        let mut model = Model::new(&[1000, 9000]);
        model.read(12_000, |random| random.random_range(0..10_000));
        assert_eq!(model.shares(0).len(), 5);
        change(&mut model);
        assert!(model.shares(0).is_empty());
    }
}
