//! Stores whose tiers and memory are small beside their records, with the default policy.

use std::ops::Range;
use std::path::Path;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_engine::*;

pub const MIB: u64 = 1 << 20;
pub const VALUE_BYTES: usize = 1000;

/// Options for tiers of so many MiB, fastest first, and 8 MiB of memory.
pub fn options(directory: &Path, sizes: &[u64]) -> EngineOptions {
    let names = super::names(sizes.len());
    let tier = |(rank, (name, size)): (u32, (&&str, &u64))| {
        let medium = if rank == 0 { Medium::Nvme } else { Medium::Ssd };
        TierSpec::new(*name, rank, medium, directory.join(name), size * MIB)
    };
    EngineOptions::new((0..).zip(names.iter().zip(sizes)).map(tier).collect(), 8 * MIB)
}

/// A store with its background threads.
pub fn open(directory: &Path, sizes: &[u64]) -> Engine {
    Engine::open(options(directory, sizes), Environment::system(7)).unwrap()
}

/// A store that moves only when the test says so.
pub fn open_still(directory: &Path, sizes: &[u64]) -> Engine {
    let options = EngineOptions { background_moves: false, ..options(directory, sizes) };
    Engine::open(options, Environment::system(7)).unwrap()
}

/// Neighbouring numbers have keys that lie far apart.
pub fn hashed(number: u64) -> Vec<u8> {
    format!("user{:020}", xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())).into_bytes()
}

pub fn ordered(number: u64) -> Vec<u8> {
    format!("user{number:020}").into_bytes()
}

/// An incompressible value.
pub fn value_of(number: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    ChaCha8Rng::seed_from_u64(number).fill(&mut value[..]);
    value
}

pub fn fill(engine: &Engine, key: fn(u64) -> Vec<u8>, numbers: Range<u64>) {
    numbers.for_each(|number| _ = super::put(engine, &key(number), &value_of(number)));
}

pub fn used(engine: &Engine) -> Vec<u64> {
    engine.stats().tiers.iter().map(|tier| tier.used_bytes).collect()
}
