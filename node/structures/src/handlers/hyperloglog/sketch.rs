//! The registers of a HyperLogLog, with the hash function and precision of Redis.

use std::f64::consts::LN_2;

const INDEX_BITS: u32 = 14;
const RANK_BITS: usize = 50;
const HASH_SEED: u64 = 0xadc8_3b19;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// The highest rank seen in each of the [`REGISTERS`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sketch(pub Vec<u8>);

impl Default for Sketch {
    fn default() -> Self {
        Self(vec![0; REGISTERS])
    }
}

impl Sketch {
    /// Returns whether a register changed.
    pub(super) fn insert(&mut self, element: &[u8]) -> bool {
        let hash = murmur2::murmur64a(element, HASH_SEED);
        let rank = ((hash >> INDEX_BITS) | (1 << RANK_BITS)).trailing_zeros() as u8 + 1;
        let Some(register) = self.0.get_mut(hash as usize % REGISTERS).filter(|register| **register < rank) else {
            return false;
        };
        *register = rank;
        true
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (register, other) in self.0.iter_mut().zip(&other.0) {
            *register = (*register).max(*other);
        }
    }

    /// The improved raw estimate of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
    pub(super) fn estimate(&self) -> u64 {
        let mut histogram = [0u32; RANK_BITS + 2];
        for rank in &self.0 {
            if let Some(count) = histogram.get_mut(usize::from(*rank)) {
                *count += 1;
            }
        }
        let m = REGISTERS as f64;
        let [empty, ranks @ .., saturated] = histogram.map(f64::from);
        let sum = ranks.iter().rfold(m * tau(1.0 - saturated / m), |sum, count| (sum + count) / 2.0);
        (m * m / (2.0 * LN_2) / (sum + m * sigma(empty / m))).round() as u64
    }
}

/// Both series have converged in double precision after this many terms.
const TERMS: u32 = 64;

/// The correction for empty registers: x + Σ x^(2^k) 2^(k-1).
fn sigma(x: f64) -> f64 {
    let powers = std::iter::successors(Some(x * x), |power| Some(power * power));
    powers.zip(0..TERMS).fold(x, |sum, (power, k)| sum + power * (1u64 << k) as f64)
}

/// The correction for saturated registers: (1 - x - Σ (1 - x^(2^-k))² 2^-k) / 3.
fn tau(x: f64) -> f64 {
    let roots = std::iter::successors(Some(x.sqrt()), |root| Some(root.sqrt()));
    roots.zip(1..TERMS).fold(1.0 - x, |sum, (root, k)| sum - (1.0 - root) * (1.0 - root) / (1u64 << k) as f64) / 3.0
}
