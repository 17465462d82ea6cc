//! The engine and the records that the benchmarks use.

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use thermocline_engine::{Batch, Durability, Engine, EngineOptions, Environment, Medium, TierSpec};

pub const RECORDS: u64 = 200_000;
pub const VALUE_BYTES: usize = 256;
const MEMORY_BYTES: u64 = 1 << 30;

/// An engine in a temporary directory.
pub struct Store {
    pub engine: Engine,
    _directory: TempDir,
}

impl Store {
    /// An empty store with two tiers. `row_cache_bytes` of `None` is the default, which holds all records.
    pub fn empty(row_cache_bytes: Option<u64>) -> Self {
        // The system's temporary directory may be in memory.
        let directory = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let tiers = vec![
            TierSpec::new("hot", 0, Medium::Nvme, directory.path().join("hot"), 16 << 30),
            TierSpec::new("cold", 20, Medium::Hdd, directory.path().join("cold"), 16 << 30),
        ];
        let options = EngineOptions { row_cache_bytes, ..EngineOptions::new(tiers, MEMORY_BYTES) };
        Self { engine: Engine::open(options, Environment::system(1)).unwrap(), _directory: directory }
    }

    /// A store with [`RECORDS`] records in SST files, each of which has been read once.
    pub fn loaded(row_cache_bytes: Option<u64>, value_bytes: usize) -> Self {
        let (store, mut random) = (Self::empty(row_cache_bytes), random(0));
        for first in (0..RECORDS).step_by(1000) {
            let mut batch = Batch::with_capacity(1000);
            for number in first..first + 1000 {
                batch.put(key(number).to_vec(), value(&mut random, value_bytes)).unwrap();
            }
            store.engine.write(&batch, &[], Durability::Wal).unwrap();
        }
        store.engine.flush().unwrap();
        (0..RECORDS).for_each(|number| assert!(store.engine.get(&key(number)).unwrap().is_some()));
        store
    }
}

/// Keys sort by their number.
pub const fn key(number: u64) -> [u8; 16] {
    (number as u128).to_be_bytes()
}

/// A value that compresses to about half.
pub fn value(random: &mut ChaCha8Rng, bytes: usize) -> Bytes {
    let mut value = vec![b'v'; bytes];
    random.fill(&mut value[..bytes / 2]);
    value.into()
}

pub fn random(seed: u64) -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(seed)
}
