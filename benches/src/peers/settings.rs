//! The command line of `peers`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::system::{MEMORY_PER_COPY_MIB, Sizes};
use super::workload::{KEY_BYTES, VALUE_BYTES};
use crate::fleet::FIRST_ADDRESS;
use crate::tiers::dataset::MIB;

/// What is measured, and with which programs.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// The directory with kvrocks, which scripts/peer-programs prints.
    #[arg(long)]
    pub programs: PathBuf,
    /// The thermoctl binary, with the node binary beside it. Defaults to the one beside this program.
    #[arg(long)]
    pub thermoctl: Option<PathBuf>,
    /// The number of records. The sizes of tiers and shards follow it.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(20_000..))]
    pub records: u64,
    /// Seconds of each measurement. Loads of SETs run up to 5 times as long, and a warm-up at most 20 times per million records.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Adds a replay of this trace to the headline: one key per line, plain or as .xz, .gz or .zst.
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Draws the headline's chart into this file [default: peers.svg in the folder of the stores].
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
    /// The block cache of Kvrocks. The default is the cluster's whole memory for each copy of the data.
    #[arg(long, value_name = "MIB", default_value_t = MEMORY_PER_COPY_MIB, value_parser = clap::value_parser!(u64).range(1..))]
    pub kvrocks_cache: u64,
    /// The block size of Kvrocks. Its own default of 16384 wastes most of its cache on scattered hot records.
    #[arg(long, value_name = "BYTES", default_value_t = 4096, value_parser = clap::value_parser!(u64).range(1024..))]
    pub kvrocks_block: u64,
    /// Runs only these parts [default: all except bulk and tls].
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Cached GET, HGET, pipelines and MGET, against Kvrocks.
    Reads,
    /// Cached gRPC Get from separate clients, against GET on Kvrocks.
    Grpc,
    /// The chart: hotspot, mixed, uniform, writes, a trace and storage cost, against Kvrocks on NVMe, SSD and HDD.
    Headline,
    /// MGET and BatchGet of cold keys, against GETs in turn.
    ColdBatches,
    /// Hot requests beside cold requests on a hard disk, against each alone.
    Isolation,
    /// SET of new keys, against Kvrocks.
    Writes,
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
        let by_default = |part: &Part| self.only.is_empty() && !matches!(part, Part::Bulk | Part::Tls);
        parts.iter().any(|part| by_default(part) || self.only.contains(part))
    }

    pub const fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// A shorter burst of writes fits into write buffers and free space, or else one compaction decides its rate.
    pub fn write_length(&self) -> Duration {
        self.length() * 10 / 3
    }

    pub const fn data_bytes(&self) -> u64 {
        self.records * (KEY_BYTES + VALUE_BYTES) as u64
    }

    /// A shard splits at twice its size, which gives at least eight. The lower bounds leave a small run room for its writes.
    pub fn sizes(&self) -> Sizes {
        let data_mib = self.data_bytes() / MIB;
        Sizes {
            records: self.records,
            fast_mib: (data_mib / 10).max(16),
            slow_mib: (data_mib * 4).max(2048),
            shard_mib: data_mib / 16,
            is_pinned: false,
        }
    }
}
