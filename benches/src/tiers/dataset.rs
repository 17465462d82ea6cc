//! The records of a run, and the memory and the tiers that hold them.

use std::fmt;

use clap::ValueEnum;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::devices::{PerDevice, Profile};

pub const MIB: u64 = 1 << 20;
const KEY_BYTES: usize = 24;
/// Values are windows into so much noise: far more than a compression block or dictionary holds.
const NOISE_BYTES: usize = 64 << 20;

/// The order in which records are loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoadOrder {
    /// By record number, which is random in key order.
    Random,
    /// By key, which needs almost no compaction.
    Sorted,
}

/// The data and the resources that every system gets for it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Dataset {
    pub records: u64,
    pub value_bytes: usize,
    pub memory_bytes: u64,
    pub three_tiers: bool,
    /// The size of the slowest tier as a multiple of the data.
    pub headroom: f64,
    pub profile: Profile,
    pub load_order: LoadOrder,
}

impl Dataset {
    pub const fn record_bytes(&self) -> u64 {
        (KEY_BYTES + self.value_bytes) as u64
    }

    pub const fn bytes(&self) -> u64 {
        self.records * self.record_bytes()
    }

    /// The sizes of the tiers. Promoted records are copies, so the slowest tier has room for all data.
    pub fn tier_bytes(&self) -> PerDevice<u64> {
        let (data, slow) = (self.bytes(), (self.bytes() as f64 * self.headroom) as u64);
        if self.three_tiers { [data / 100, data * 19 / 100, slow] } else { [data / 10, 0, slow] }
    }

    /// How many records fit into the tiers above the slowest.
    pub fn records_above_slowest(&self) -> u64 {
        let [fast, middle, _] = self.tier_bytes();
        (fast + middle) / self.record_bytes()
    }

    /// The cost in dollars of so many bytes on each device, scaled to 1 TB of data.
    pub fn cost(&self, bytes: PerDevice<u64>) -> f64 {
        let slow = if self.three_tiers || self.profile == Profile::Hdd { 20.0 } else { 100.0 };
        let dollars_per_terabyte = [300.0, 100.0, slow];
        bytes.iter().zip(dollars_per_terabyte).map(|(bytes, price)| *bytes as f64 * price).sum::<f64>()
            / self.bytes() as f64
    }

    /// All keys in the order of the load.
    pub fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<Key> = (0..self.records).map(Key::of_record).collect();
        if self.load_order == LoadOrder::Sorted {
            keys.sort_unstable();
        }
        keys
    }
}

impl fmt::Display for Dataset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sizes: Vec<String> =
            self.tier_bytes().iter().filter(|bytes| **bytes > 0).map(|bytes| (bytes / MIB).to_string()).collect();
        write!(f, "{} records of {} B, {} MiB of memory, ", self.records, self.value_bytes, self.memory_bytes / MIB)?;
        write!(f, "tiers of {} MiB, ", sizes.join(" / "))?;
        write!(f, "{} profile, {} load", super::name(&self.profile), super::name(&self.load_order))
    }
}

/// The hash of a record number. Keys sort as their bytes do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(u64);

impl Key {
    pub const fn of_record(record: u64) -> Self {
        Self(hash(record))
    }

    /// `user` and 20 decimal digits.
    pub fn bytes(self) -> [u8; KEY_BYTES] {
        let mut bytes = *b"user00000000000000000000";
        let mut rest = self.0;
        for digit in bytes[4..].iter_mut().rev() {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        bytes
    }
}

/// The MurmurHash3 finalizer: a bijection, so different records have different keys.
pub const fn hash(number: u64) -> u64 {
    let mixed = (number ^ (number >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    mixed ^ (mixed >> 33)
}

/// Incompressible values that cost nothing to draw.
pub struct Values {
    noise: Vec<u8>,
    value_bytes: usize,
}

impl Values {
    pub fn new(value_bytes: usize, seed: u64) -> Self {
        let mut noise = vec![0; NOISE_BYTES + value_bytes];
        ChaCha8Rng::seed_from_u64(seed).fill(&mut noise[..]);
        Self { noise, value_bytes }
    }

    pub fn draw(&self, random: &mut ChaCha8Rng) -> &[u8] {
        &self.noise[random.random_range(0..NOISE_BYTES)..][..self.value_bytes]
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub const SAMPLE: Dataset = Dataset {
        records: 10_000,
        value_bytes: 1000,
        memory_bytes: 16 * MIB,
        three_tiers: false,
        headroom: 2.0,
        profile: Profile::Ssd,
        load_order: LoadOrder::Random,
    };

    #[test]
    fn a_sorted_load_has_distinct_keys_in_byte_order() {
        let keys = Dataset { load_order: LoadOrder::Sorted, ..SAMPLE }.keys();
        assert_eq!(keys.len(), 10_000);
        assert!(keys.is_sorted_by(|a, b| a.bytes() < b.bytes()));
        assert!(!SAMPLE.keys().is_sorted());
        assert_eq!(&Key(u64::MAX).bytes(), b"user18446744073709551615");
    }

    #[test]
    fn three_tiers_are_priced_with_the_headroom_of_the_slowest() {
        let dataset = Dataset { three_tiers: true, ..SAMPLE };
        assert!((dataset.cost(dataset.tier_bytes()) - (3.0 + 19.0 + 40.0)).abs() < 1e-9);
        assert_eq!(dataset.records_above_slowest(), 2000);
    }
}
