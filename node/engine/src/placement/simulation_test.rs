//! Admission and eviction together, over simulated hours. `tests/engine/placement.rs` has uniform loads and shifting hot sets.

use std::collections::BTreeSet;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::*;
use crate::policy::Policy;

const NAMES: [&str; 2] = ["hot", "cold"];
const KEYS: u64 = 20_000;
const RECORD_BYTES: u64 = 1024;
/// The fast tier holds a fifth of the data at its low watermark.
const CAPACITY: u64 = KEYS * RECORD_BYTES / 5 * 4 / 3;
const READS_PER_MINUTE: u64 = 1000;

/// Two tiers under the default policy. The slow one has every key.
struct Store {
    placement: Placement,
    fast: BTreeSet<[u8; 8]>,
    random: ChaCha8Rng,
    minutes: u64,
}

#[derive(Debug)]
struct Hour {
    hit_ratio: f64,
    promotions: u64,
}

impl Store {
    fn new(seed: u64) -> Self {
        let placement = Placement::new(&[CAPACITY, KEYS * RECORD_BYTES], 64 << 20, Duration::ZERO);
        Self { placement, fast: BTreeSet::new(), random: ChaCha8Rng::seed_from_u64(seed), minutes: 0 }
    }

    fn occupancy(&self) -> Occupancy {
        let used = self.fast.len() as u64 * RECORD_BYTES;
        Occupancy { capacity: CAPACITY, used, transient: 0, high_watermark: 0.85, low_watermark: 0.75 }
    }

    fn run_hour(&mut self, pick: impl Fn(&mut ChaCha8Rng) -> u64) -> Hour {
        let (mut hits, mut promotions) = (0, 0);
        for _ in 0..60 {
            self.tune();
            self.evict();
            for _ in 0..READS_PER_MINUTE {
                let key = pick(&mut self.random).to_be_bytes();
                let tier = usize::from(!self.fast.contains(&key));
                hits += u64::from(tier == 0);
                let admitted = self.placement.count_read(&key, RECORD_BYTES as usize - key.len(), tier);
                if admitted.is_some() && self.occupancy().takes_promotions() {
                    self.fast.insert(key);
                    promotions += 1;
                }
            }
            self.minutes += 1;
        }
        Hour { hit_ratio: hits as f64 / (60 * READS_PER_MINUTE) as f64, promotions }
    }

    fn tune(&self) {
        let around = Surroundings {
            rule: Rule::of(&Policy::for_tiers(&NAMES).validate(&NAMES).unwrap(), &NAMES, 0),
            capacity_bytes: CAPACITY,
            evicted_share: self.occupancy().evicted_share(),
            is_full: !self.occupancy().takes_promotions(),
            everything_fits: false,
            records_below: KEYS,
            records: KEYS,
            reads: self.minutes * READS_PER_MINUTE,
        };
        self.placement
            .set_residents(0, self.fast.iter().step_by(4).map(|key| (hash(key), RECORD_BYTES, None)).collect());
        self.placement.tune(0, &around, Duration::from_secs(60 * self.minutes));
    }

    fn evict(&mut self) {
        let occupancy = self.occupancy();
        let pressure = Pressure {
            occupancy,
            sorted_bytes: occupancy.used,
            residents: self.placement.residents(0),
            is_over: occupancy.used > occupancy.high_mark(),
            is_flooded: false,
            is_bursty: self.placement.is_bursty(0),
        };
        if let Some(Eviction { cutoff, bytes, .. }) = pressure.eviction() {
            let victims = self.fast.extract_if(.., |key| self.placement.priority(0, key) < cutoff);
            victims.take((bytes / RECORD_BYTES) as usize).for_each(drop);
        }
    }
}

/// Every twentieth key from `first` on is hot. Those get nine tenths of the reads.
fn scattered(random: &mut ChaCha8Rng, first: u64) -> u64 {
    if random.random_bool(0.9) { first + random.random_range(0..KEYS / 20) * 20 } else { random.random_range(0..KEYS) }
}

fn zipf(random: &mut ChaCha8Rng) -> u64 {
    // The inverse of the distribution function of an exponent near 1; ranks are scattered over the key space.
    let uniform: f64 = random.random();
    let rank = ((KEYS as f64).powf(uniform) - 1.0) as u64;
    (rank * 7919) % KEYS
}

#[suite::slow]
#[test]
fn a_skewed_load_settles_with_its_hot_keys_fast_and_then_rests() {
    for (load, least_hit_ratio) in [(zipf as fn(&mut ChaCha8Rng) -> u64, 0.6), (|random| scattered(random, 0), 0.85)] {
        let mut store = Store::new(4);
        let hours: Vec<Hour> = (0..20).map(|_| store.run_hour(load)).collect();
        let is_settled = |hour: &Hour| hour.hit_ratio > least_hit_ratio && hour.promotions < KEYS / 50;
        assert!(hours[14..].iter().all(is_settled), "{hours:?}");
    }
}

#[suite::slow]
#[test]
fn a_load_that_swings_does_not_make_data_swing() {
    let mut store = Store::new(7);
    let hours: Vec<Hour> = (0..40).map(|hour| store.run_hour(|random| scattered(random, hour % 2))).collect();
    // Following each swing would promote ten times as much.
    assert!(hours[20..].iter().map(|hour| hour.promotions).sum::<u64>() < KEYS / 10, "{hours:?}");
}
