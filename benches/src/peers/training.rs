//! The load that profile-guided optimisation learns from. The compiler optimises code that it never runs for size.

use std::time::Duration;

use anyhow::Context;
use thermocline_client::Options;

use super::generator::Generator;
use super::harness::FILL_TIMEOUT;
use super::settings::ADDRESSES;
use super::system::{Sizes, System};
use super::workload::{CACHED_RECORDS, Command, Keys, Load};
use crate::closed_loop::ClosedLoop;
use crate::load::Bench;
use crate::records::Records;
use crate::tiers::devices::Speed;

/// More than the nodes' memory and the fast tier hold.
const RECORDS: u64 = 500_000;
const LENGTH: Duration = Duration::from_secs(3);
const FILLS: [Load; 2] =
    [Load::new(Command::Set, Keys::Each(RECORDS)).depth(16), Load::new(Command::HSet, Keys::Each(CACHED_RECORDS))];
/// Each load with its weight.
const LOADS: [(Load, u32); 12] = [
    (Load::new(Command::Get, Keys::Uniform), 2),
    (Load::new(Command::MGet, Keys::Uniform).depth(16), 1),
    (Load::new(Command::Get, Keys::Hotspot).depth(16), 1),
    (Load::new(Command::Get, Keys::Hotspot), 2),
    (Load::new(Command::GrpcGet, Keys::Hotspot), 2),
    (Load::new(Command::HGet, Keys::Cached), 1),
    (Load::new(Command::Mixed, Keys::Hotspot), 3),
    (Load::new(Command::Set, Keys::New), 4),
    (Load::new(Command::MSet, Keys::Uniform).clients(1).depth(200), 1),
    (Load::new(Command::GetSet, Keys::Hotspot), 1),
    (Load::new(Command::HSet, Keys::Cached), 1),
    (Load::new(Command::RateLimit, Keys::Cached), 1),
];

/// Runs reads and writes on both ports, and then stops the nodes, which write their profiles as they exit.
pub async fn run(bench: &Bench) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
    let system = System::thermocline(None, directory, ADDRESSES[0], Sizes::new(RECORDS, 30)).await?;
    let client = system.nodes()?.fleet.client_with(Options::default()).await?;
    let records = Records::load(&client, 20_000, 256, bench.seed).await?;
    let load = ClosedLoop { clients: 32, length: LENGTH, seed: bench.seed, rate: None };
    records.puts(&client, load).await?;
    records.gets(&client, load).await?;
    records.batch_gets(&client, ClosedLoop { clients: 2, ..load }).await?;
    records.scans(&client, LENGTH).await?;

    let generator = Generator::new(bench.seed);
    for load in FILLS {
        generator.run(&system, load, FILL_TIMEOUT).await?;
    }
    system.set_slow_device(Speed::NVME)?;
    for (load, weight) in LOADS {
        generator.run(&system, load, LENGTH * weight).await?;
    }
    // The generator has printed any error replies. An instrumented node on a busy host may shed load, which does no harm here.
    Ok(())
}
