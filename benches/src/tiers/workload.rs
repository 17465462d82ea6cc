//! Workloads: which keys a phase draws and which operations it runs on them.

use anyhow::Context;
use clap::ValueEnum;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rand_distr::{Distribution, Zipf};
use serde::{Deserialize, Serialize};

use super::dataset::{Key, hash};

const ZIPF_EXPONENT: f64 = 0.99;
/// YCSB's scrambled zipfian draws ranks from so many items, whatever the number of records.
const YCSB_ITEMS: u64 = 10_000_000_000;
/// A hotspot sends 95 % of the operations to 5 % of the records.
const HOTSPOT: Layer = Layer { records: 0.05, operations: 0.95 };
/// The hot and the warm set of the three-tier workload. Each fits its tier with room to spare.
const HOT_AND_WARM: [Layer; 2] = [Layer { records: 0.005, operations: 0.8 }, Layer { records: 0.05, operations: 0.15 }];
/// Under zipf, the latency of hot keys is that of the top hundredth of the records.
const ZIPF_HOT_DIVISOR: u64 = 100;

/// A measured step. Phases that share a load run in this order, so read-only phases see the data as it was loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    Load,
    Uniform,
    Hotspot,
    Scan,
    AfterScan,
    Shift,
    Contiguous,
    Zipf,
    Layered,
    Updates,
    YcsbC,
    YcsbB,
    YcsbA,
    YcsbF,
    YcsbD,
    YcsbE,
    /// The halves of a trace.
    FirstHalf,
    SecondHalf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Read,
    Update,
    Insert,
    ReadModifyWrite,
    /// Of 1 to 100 records.
    ShortScan,
}

/// A share of the records that gets a share of the operations.
#[derive(Debug, Clone, Copy)]
struct Layer {
    records: f64,
    operations: f64,
}

/// A drawn key, and whether it belongs to the hot set.
#[derive(Debug, Clone, Copy)]
pub struct Drawn {
    pub key: Key,
    pub hot: bool,
}

enum Keys {
    /// Sets of keys, hottest first, with their shares of the operations. The other operations are uniform over all records.
    Layers(Vec<(Vec<Key>, f64)>),
    /// zipf(N): rank `r` is record `r - 1`.
    Zipf(Zipf<f64>),
    /// YCSB's `zipfian`: a rank of [`YCSB_ITEMS`], hashed to a record.
    Scrambled(Zipf<f64>),
    /// YCSB's `latest`: zipf(N), counted back from the newest record.
    Latest(Zipf<f64>),
}

/// The generator of one phase.
pub struct Workload {
    records: u64,
    keys: Keys,
    /// The first operation has this share, the second one the rest.
    mix: (Operation, f64, Operation),
}

impl Workload {
    /// The generator of a phase over so many loaded records. A load, a full scan and a trace draw nothing, and count as uniform.
    pub fn new(phase: Phase, records: u64) -> anyhow::Result<Self> {
        use Operation::{Insert, Read, ReadModifyWrite, ShortScan, Update};
        let zipf = |items: u64| Zipf::new(items as f64, ZIPF_EXPONENT).context("set up the zipf distribution");
        let count = |layer: Layer| ((records as f64 * layer.records) as u64).max(1);
        let scattered =
            |first: u64, layer: Layer| ((first..first + count(layer)).map(Key::of_record).collect(), layer.operations);
        let keys = match phase {
            Phase::Load | Phase::Scan | Phase::FirstHalf | Phase::SecondHalf | Phase::Uniform => {
                Keys::Layers(Vec::new())
            }
            Phase::Hotspot | Phase::AfterScan | Phase::Updates => Keys::Layers(vec![scattered(0, HOTSPOT)]),
            Phase::Shift => Keys::Layers(vec![scattered(records / 2, HOTSPOT)]),
            Phase::Contiguous => {
                let mut all: Vec<Key> = (0..records).map(Key::of_record).collect();
                all.sort_unstable();
                Keys::Layers(vec![(all[all.len() / 3..][..count(HOTSPOT) as usize].to_vec(), HOTSPOT.operations)])
            }
            Phase::Layered => {
                let [hot, warm] = HOT_AND_WARM;
                Keys::Layers(vec![scattered(0, hot), scattered(count(hot), warm)])
            }
            Phase::Zipf => Keys::Zipf(zipf(records)?),
            Phase::YcsbD => Keys::Latest(zipf(records)?),
            Phase::YcsbA | Phase::YcsbB | Phase::YcsbC | Phase::YcsbE | Phase::YcsbF => {
                Keys::Scrambled(zipf(YCSB_ITEMS)?)
            }
        };
        let mix = match phase {
            Phase::Updates | Phase::YcsbA => (Read, 0.5, Update),
            Phase::YcsbB => (Read, 0.95, Update),
            Phase::YcsbD => (Read, 0.95, Insert),
            Phase::YcsbE => (ShortScan, 0.95, Insert),
            Phase::YcsbF => (Read, 0.5, ReadModifyWrite),
            _ => (Read, 1.0, Read),
        };
        Ok(Self { records, keys, mix })
    }

    pub fn operation(&self, random: &mut ChaCha8Rng) -> Operation {
        let (first, share, second) = self.mix;
        if random.random_bool(share) { first } else { second }
    }

    /// Draws a key. `stored` is the number of records now, inserts included.
    pub fn key(&self, random: &mut ChaCha8Rng, stored: u64) -> Drawn {
        let (rank, record) = match &self.keys {
            Keys::Layers(layers) => {
                let mut left: f64 = random.random();
                for (index, (keys, share)) in layers.iter().enumerate() {
                    if left < *share {
                        return Drawn { key: keys[random.random_range(0..keys.len())], hot: index == 0 };
                    }
                    left -= share;
                }
                return Drawn { key: Key::of_record(random.random_range(0..self.records)), hot: false };
            }
            Keys::Zipf(zipf) => {
                let rank = (zipf.sample(random) as u64).min(self.records);
                (rank, rank - 1)
            }
            Keys::Scrambled(zipf) => {
                let rank = zipf.sample(random) as u64;
                (rank, hash(rank) % self.records)
            }
            Keys::Latest(zipf) => {
                let rank = (zipf.sample(random) as u64).min(self.records);
                (rank, stored - rank)
            }
        };
        Drawn { key: Key::of_record(record), hot: rank <= self.records / ZIPF_HOT_DIVISOR }
    }

    /// The share of the draws that an ideal static placement of `capacity` records serves.
    pub fn ideal_hit_share(&self, capacity: u64) -> f64 {
        let capacity = capacity.min(self.records);
        let uniform = capacity as f64 / self.records as f64;
        match &self.keys {
            Keys::Layers(layers) => {
                let (mut room, mut hits, mut rest) = (capacity as f64, 0.0, 1.0);
                for (keys, share) in layers {
                    let placed = room.min(keys.len() as f64);
                    hits += share * placed / keys.len() as f64;
                    room -= placed;
                    rest -= share;
                }
                hits + rest * uniform
            }
            Keys::Zipf(_) | Keys::Latest(_) => harmonic(capacity) / harmonic(self.records),
            // The tail of the ranks is hashed evenly over all records.
            Keys::Scrambled(_) => {
                let head = harmonic(capacity) / harmonic(YCSB_ITEMS);
                head + (1.0 - head) * uniform
            }
        }
    }
}

/// The sum of `rank ^ -ZIPF_EXPONENT` up to `ranks`: exact for the first thousand terms, an integral for the others.
fn harmonic(ranks: u64) -> f64 {
    let exact = ranks.min(1000);
    let antiderivative = |rank: u64| (rank as f64 + 0.5).powf(1.0 - ZIPF_EXPONENT) / (1.0 - ZIPF_EXPONENT);
    (1..=exact).map(|rank| (rank as f64).powf(-ZIPF_EXPONENT)).sum::<f64>() + antiderivative(ranks)
        - antiderivative(exact)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    const RECORDS: u64 = 2000;
    const DRAWS: usize = 20_000;

    fn draws(phase: Phase, stored: u64) -> Vec<Drawn> {
        let (workload, mut random) = (Workload::new(phase, RECORDS).unwrap(), ChaCha8Rng::seed_from_u64(1));
        (0..DRAWS).map(|_| workload.key(&mut random, stored)).collect()
    }

    fn hot_set(phase: Phase) -> BTreeSet<Key> {
        draws(phase, RECORDS).iter().filter(|drawn| drawn.hot).map(|drawn| drawn.key).collect()
    }

    fn share_within(draws: &[Drawn], records: std::ops::Range<u64>) -> f64 {
        let keys: BTreeSet<Key> = records.map(Key::of_record).collect();
        draws.iter().filter(|drawn| keys.contains(&drawn.key)).count() as f64 / draws.len() as f64
    }

    #[test]
    fn every_phase_draws_stored_records_only() {
        for phase in Phase::value_variants() {
            assert_eq!(share_within(&draws(*phase, RECORDS), 0..RECORDS), 1.0, "{phase:?}");
        }
    }

    #[test]
    fn the_hottest_records_get_the_ideal_hit_share() {
        for phase in [Phase::Uniform, Phase::Hotspot, Phase::Layered, Phase::Zipf] {
            let ideal = Workload::new(phase, RECORDS).unwrap().ideal_hit_share(200);
            let drawn = share_within(&draws(phase, RECORDS), 0..200);
            assert!((drawn - ideal).abs() < 0.01, "{phase:?}: {drawn} drawn, {ideal} ideal");
        }
    }

    #[test]
    fn ycsb_is_less_skewed_than_zipf_over_the_records() {
        let ideal = |phase| Workload::new(phase, 1_000_000).unwrap().ideal_hit_share(100_000);
        assert!((ideal(Phase::Zipf) - 0.830).abs() < 0.002);
        assert!((ideal(Phase::YcsbC) - 0.534).abs() < 0.002);
        // The constant ZETAN of YCSB's ScrambledZipfianGenerator.
        assert!((harmonic(YCSB_ITEMS) - 26.469_028).abs() < 1e-4);
    }

    #[test]
    fn a_shift_replaces_the_whole_hot_set() {
        let (before, after) = (hot_set(Phase::Hotspot), hot_set(Phase::Shift));
        assert_eq!((before.len(), after.len()), (100, 100));
        assert!(before.is_disjoint(&after));
    }

    #[test]
    fn no_cold_key_lies_between_contiguous_hot_keys() {
        let hot = hot_set(Phase::Contiguous);
        let span = *hot.first().unwrap()..=*hot.last().unwrap();
        assert_eq!(hot.len(), 100);
        assert_eq!((0..RECORDS).map(Key::of_record).filter(|key| span.contains(key)).count(), 100);
    }

    #[test]
    fn ycsb_d_follows_the_inserts() {
        assert!(share_within(&draws(Phase::YcsbD, RECORDS + 200), RECORDS..RECORDS + 200) > 0.6);
    }

    #[test]
    fn operations_follow_the_mix() {
        let (workload, mut random) = (Workload::new(Phase::YcsbE, RECORDS).unwrap(), ChaCha8Rng::seed_from_u64(1));
        let inserts = (0..DRAWS).filter(|_| workload.operation(&mut random) == Operation::Insert).count();
        assert!((900..1100).contains(&inserts), "{inserts}");
    }
}
