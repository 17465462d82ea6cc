//! The systems under test behind one interface: the engine, and plain RocksDB in three layouts.

use std::hint::black_box;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use rocksdb::{BlockBasedOptions, Cache, DB, DBCompressionType, DBPath, Options};
use serde::{Deserialize, Serialize};
use thermocline_engine::{Durability, Engine, EngineOptions, Environment, KeyRange, Medium, ScanOptions, TierSpec};

use super::dataset::Dataset;
use super::devices::{Device, PerDevice, Profile};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub enum System {
    /// Thermocline's engine with its default options.
    #[value(name = "T")]
    #[serde(rename = "T")]
    Engine,
    /// RocksDB on the fast device.
    #[value(name = "F")]
    #[serde(rename = "F")]
    Fast,
    /// RocksDB with `db_paths`: upper levels on the fast device, lower levels on the slow one.
    #[value(name = "P")]
    #[serde(rename = "P")]
    Paths,
    /// RocksDB on the slow device.
    #[value(name = "S")]
    #[serde(rename = "S")]
    Slow,
}

impl System {
    pub const ALL: [Self; 4] = [Self::Engine, Self::Fast, Self::Paths, Self::Slow];

    pub const fn title(self) -> &'static str {
        match self {
            Self::Engine => "Thermocline",
            Self::Fast => "RocksDB, all fast",
            Self::Paths => "RocksDB, db_paths",
            Self::Slow => "RocksDB, all slow",
        }
    }

    /// The bytes to provision on each device. Every system has the same headroom on the device that holds all data.
    pub fn provisioned(self, dataset: &Dataset) -> PerDevice<u64> {
        let [fast, middle, all] = dataset.tier_bytes();
        match self {
            Self::Engine => [fast, middle, all],
            Self::Fast => [all, 0, 0],
            Self::Paths => [fast, 0, all],
            Self::Slow => [0, 0, all],
        }
    }
}

/// The totals that only the engine has.
#[derive(Debug, Clone, Copy)]
pub struct EngineTotals {
    /// Point reads that each device's tier answered.
    pub tier_reads: PerDevice<u64>,
    /// Bytes copied to a faster tier, for any reason.
    pub promoted_bytes: u64,
    pub heat_bytes: u64,
}

pub enum Store {
    Engine(Engine),
    RocksDb(DB),
}

impl Store {
    /// Creates an empty store on the devices under `root`.
    pub fn create(system: System, dataset: &Dataset, root: &Path, seed: u64) -> anyhow::Result<Self> {
        for device in Device::ALL {
            std::fs::create_dir_all(device.directory(root)).context("create the directory of a device")?;
        }
        if system != System::Engine {
            return open_rocksdb(system, dataset, root).map(Self::RocksDb).context("open RocksDB");
        }
        let slowest = if dataset.profile == Profile::Hdd { Medium::Hdd } else { Medium::Ssd };
        let tiers = [(Device::Fast, 0, Medium::Nvme), (Device::Middle, 10, Medium::Ssd), (Device::Slow, 20, slowest)]
            .into_iter()
            .zip(dataset.tier_bytes())
            .filter(|(_, size)| *size > 0)
            .map(|((device, rank, medium), size)| {
                TierSpec::new(device.tier(), rank, medium, device.directory(root), size)
            });
        let options = EngineOptions::new(tiers.collect(), dataset.memory_bytes);
        Engine::open(options, Environment::system(seed)).map(Self::Engine).context("open the engine")
    }

    /// Reads a record and returns whether it exists.
    pub fn get(&self, key: &[u8]) -> anyhow::Result<bool> {
        Ok(match self {
            Self::Engine(engine) => engine.get(key)?.is_some(),
            Self::RocksDb(database) => database.get_pinned(key)?.is_some(),
        })
    }

    /// Writes a record through the WAL, without a sync.
    pub fn put(&self, key: &[u8], value: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::Engine(engine) => drop(engine.put(key, value, Durability::Wal)?),
            Self::RocksDb(database) => database.put(key, value)?,
        }
        Ok(())
    }

    /// Reads up to `limit` records from `start` on and returns their number.
    pub fn scan(&self, start: &[u8], limit: Option<u64>) -> anyhow::Result<u64> {
        let mut count = 0;
        match self {
            Self::Engine(engine) => {
                let options = ScanOptions { limit, max_lifetime: Duration::MAX, ..ScanOptions::default() };
                for record in engine.snapshot()?.scan(&KeyRange::all().from_key(start), options) {
                    black_box(record?);
                    count += 1;
                }
            }
            Self::RocksDb(database) => {
                let mut records = database.raw_iterator();
                records.seek(start);
                while let Some(record) = records.item() {
                    black_box(record);
                    count += 1;
                    if Some(count) == limit {
                        break;
                    }
                    records.next();
                }
                records.status()?;
            }
        }
        Ok(count)
    }

    pub fn engine_totals(&self) -> Option<EngineTotals> {
        let Self::Engine(engine) = self else { return None };
        let stats = engine.stats();
        let tier = |name: &str| stats.tiers.iter().find(|tier| tier.name == name);
        let rank = |name: &str| tier(name).map(|tier| tier.rank);
        let upwards = stats.moves.iter().filter(|moved| rank(&moved.to) < rank(&moved.from));
        Some(EngineTotals {
            tier_reads: Device::ALL.map(|device| tier(device.tier()).map_or(0, |tier| tier.reads)),
            promoted_bytes: upwards.map(|moved| moved.bytes).sum(),
            heat_bytes: stats.heat_bytes,
        })
    }
}

/// Half of the memory is block cache, indexes and filters included, and a quarter is write buffers. The WAL is on the fast device.
fn open_rocksdb(system: System, dataset: &Dataset, root: &Path) -> Result<DB, rocksdb::Error> {
    let (fast, slow) = (Device::Fast.directory(root), Device::Slow.directory(root));
    let [fast_bytes, _, slow_bytes] = dataset.tier_bytes();
    let write_buffer = dataset.memory_bytes / 12;

    let mut table = BlockBasedOptions::default();
    table.set_block_size(8 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_block_cache(&Cache::new_hyper_clock_cache((dataset.memory_bytes / 2) as usize, 0));
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);

    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_wal_dir(fast.join("wal"));
    options.set_write_buffer_size(write_buffer as usize);
    options.set_max_write_buffer_number(3);
    options.set_target_file_size_base(write_buffer);
    options.set_max_background_jobs(4);
    // RocksDB budgets L0 like L1, so L0, L1 and L2 (1 + 1 + 10 parts) fill the fast tier's size.
    options.set_max_bytes_for_level_base(fast_bytes / 12);
    if system == System::Paths {
        options.set_level_compaction_dynamic_level_bytes(false);
        // A level goes to the first path only if its whole target fits, hence the slack.
        let upper = DBPath::new(fast.join("tables"), fast_bytes + fast_bytes / 10)?;
        options.set_db_paths(&[upper, DBPath::new(slow.join("tables"), slow_bytes)?]);
    }
    DB::open(&options, if system == System::Slow { slow } else { fast }.join("db"))
}
