//! The command line of `peers`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::system::{MEMORY_MIB, MEMORY_PER_COPY_MIB, Sizes};
use super::workload::{KEY_BYTES, VALUE_BYTES};
use crate::fleet::FIRST_ADDRESS;

/// The least number of shards for a valid measurement.
pub const MIN_SHARDS: usize = 8;
/// Fewer records would make a shard smaller than 1 MiB.
pub const MIN_RECORDS: u64 = 20_000;
/// The default of `--records` for the named steps.
pub const STEP_RECORDS: u64 = 4_000_000;

/// What is measured, and with which programs.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// The directory with kvrocks, which scripts/peer-programs prints.
    #[arg(long)]
    pub programs: PathBuf,
    /// The thermoctl binary, with the node binary beside it. Defaults to the one beside this program.
    #[arg(long)]
    pub thermoctl: Option<PathBuf>,
    /// The number of records, which sizes tiers, shards and warm-ups [default: 4000000 for tiers, fast, wide and trace; else 1000000].
    #[arg(long, value_parser = clap::value_parser!(u64).range(MIN_RECORDS..))]
    records: Option<u64>,
    /// Seconds of a measurement. Some loads run up to 5 times as long [default: 10 for tiers, fast and wide; else 3].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Waits for so many shards after a fill. A smoke run saves that time with 1.
    #[arg(long, default_value_t = MIN_SHARDS)]
    pub min_shards: usize,
    /// Requests per second of the step hotspot-paced.
    #[arg(long, value_name = "RATE", default_value_t = 5000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub paced_rate: u32,
    /// Adds a replay of these blocks to tiers: CSV with the columns block,op,key, plain or as .xz, .gz or .zst.
    #[arg(long, value_name = "FILE")]
    pub chain: Option<PathBuf>,
    /// What the part trace replays: one key per line, plain or as .xz, .gz or .zst.
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Draws the chart of tiers, fast and wide into this file [default: peers.svg in the folder of the stores].
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
    /// The block cache of Kvrocks [default: a node's 256 for tiers, fast and wide; else the cluster's 384 per copy].
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..))]
    kvrocks_cache: Option<u64>,
    /// The block size of Kvrocks. Its own default of 16384 wastes most of its cache on scattered hot records.
    #[arg(long, value_name = "BYTES", default_value_t = 4096, value_parser = clap::value_parser!(u64).range(1024..))]
    pub kvrocks_block: u64,
    /// Runs only these parts [default: all except bulk and tls, and trace only with --trace].
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Hotspot, idle, paced, mixed, cached, uniform, SETs and blocks, with a tenth of the data on NVMe, against Kvrocks.
    #[value(alias = "writes", alias = "headline")]
    Tiers,
    /// Uniform GET and MGET of half as many records, all on the fast tier, against Kvrocks.
    Fast,
    /// A hot set that exceeds memory, against Kvrocks.
    Wide,
    /// Cached GET, HGET, pipelines and MGET, against Kvrocks.
    Reads,
    /// Cached gRPC Get from separate clients, against GET on Kvrocks.
    Grpc,
    /// The reads of --trace, against Kvrocks, both on NVMe, SSD and HDD.
    Trace,
    /// MGET and BatchGet of cold keys, against GETs in turn.
    ColdBatches,
    /// Hot requests beside cold requests on a hard disk, against each alone.
    Isolation,
    /// A rate limiter's Lua script, against Kvrocks.
    Scripts,
    /// `thermoctl import` into an empty cluster, against the fill of Kvrocks.
    Import,
    /// 40 shards against 8.
    Shards,
    /// A contended MULTI block on two shards, against one.
    Contention,
    /// Large BatchGets and streaming scans of cached records.
    Bulk,
    /// TLS and a login, against plaintext.
    Tls,
}

/// The first addresses of two systems that run side by side.
pub const ADDRESSES: [Ipv4Addr; 2] = [FIRST_ADDRESS, Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + 100)];

impl Settings {
    /// Whether any of these parts is selected.
    pub fn wants(&self, parts: &[Part]) -> bool {
        let by_default = |part: &Part| match part {
            Part::Trace => self.trace.is_some(),
            Part::Bulk | Part::Tls => false,
            _ => true,
        };
        parts.iter().any(|part| if self.only.is_empty() { by_default(part) } else { self.only.contains(part) })
    }

    /// These settings with the defaults of the named steps.
    pub fn for_steps(&self) -> Self {
        Self {
            records: self.records.or(Some(STEP_RECORDS)),
            seconds: self.seconds.or(Some(10)),
            kvrocks_cache: self.kvrocks_cache.or(Some(MEMORY_MIB)),
            ..self.clone()
        }
    }

    /// These settings with as much data as the named steps have.
    pub fn for_trace(&self) -> Self {
        Self { records: self.records.or(Some(STEP_RECORDS)), ..self.clone() }
    }

    pub fn records(&self) -> u64 {
        self.records.unwrap_or(1_000_000)
    }

    pub fn kvrocks_cache(&self) -> u64 {
        self.kvrocks_cache.unwrap_or(MEMORY_PER_COPY_MIB)
    }

    pub fn length(&self) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(3))
    }

    /// A shorter burst of writes fits into write buffers and free space, or else one compaction decides its rate.
    pub fn write_length(&self) -> Duration {
        self.length() * 10 / 3
    }

    pub fn data_bytes(&self) -> u64 {
        self.records() * (KEY_BYTES + VALUE_BYTES) as u64
    }

    /// All records, with a fast tier for a tenth of them.
    pub fn sizes(&self) -> Sizes {
        Sizes::new(self.records(), 10)
    }
}
