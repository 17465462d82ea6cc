//! The same loads on Thermocline and on Kvrocks.

use super::harness::{Goal, Harness};
use super::settings::Part;
use super::system::System;
use super::workload::{Command, Keys, Load};
use crate::tiers::devices::Speed;

/// Name, load, speed of Thermocline's slow device, and goal.
type Row = (&'static str, Load, Speed, Goal);

const fn cached(command: Command) -> Load {
    Load::new(command, Keys::Cached)
}

const HOTSPOT: Load = Load::new(Command::Get, Keys::Hotspot);
const SET: Load = Load::new(Command::Set, Keys::New);
const ROWS: [(Part, Row); 10] = [
    (Part::Reads, ("cached GET", cached(Command::Get), Speed::NVME, (">= 0.7 x; aim 1.2 x", 0.7))),
    (Part::Reads, ("cached HGET", cached(Command::HGet), Speed::NVME, (">= 0.7 x; aim 1.2 x", 0.7))),
    (Part::Reads, ("pipelines of 16 GETs", cached(Command::Get).depth(16), Speed::NVME, (">= 0.7 x; aim 1.5 x", 0.7))),
    (Part::Reads, ("MGET of 16", cached(Command::MGet).depth(16), Speed::NVME, (">= 0.5 x; aim 1.5 x", 0.5))),
    (Part::Grpc, ("cached gRPC Get, separate clients", cached(Command::GrpcGet), Speed::NVME, ("aim 0.7 x", 0.7))),
    (Part::Hotspot, ("hotspot GET, slow tier on the SSD", HOTSPOT, Speed::SSD, (">= 0.6 x; aim 1 x", 0.6))),
    (
        Part::Hotspot,
        ("hotspot with 5 % SET", Load::new(Command::Mixed, Keys::Hotspot), Speed::NVME, (">= 0.5 x; aim 1 x", 0.5)),
    ),
    (Part::Writes, ("SET of new keys", SET, Speed::NVME, (">= 0.6 x; aim 2 x", 0.6))),
    (Part::Writes, ("pipelines of 16 SETs", SET.depth(16), Speed::NVME, (">= 0.8 x; aim 3 x", 0.8))),
    (Part::Scripts, ("rate limiter script", cached(Command::RateLimit), Speed::NVME, ("aim 1 x", 1.0))),
];

/// Measures the rows of those `parts` that are selected.
pub async fn run(harness: &mut Harness<'_>, ours: &System, kvrocks: &System, parts: &[Part]) -> anyhow::Result<()> {
    for (part, (name, load, slow_device, goal)) in ROWS {
        if !parts.contains(&part) || !harness.settings.wants(&[part]) {
            continue;
        }
        ours.set_slow_device(slow_device)?;
        let sides = [(ours, load), (kvrocks, if part == Part::Grpc { cached(Command::Get) } else { load })];
        for (system, load) in sides {
            if load.command == Command::HGet {
                harness.fill_hashes(system).await?;
            }
            if !matches!(load.command, Command::Set | Command::Mixed | Command::RateLimit) {
                harness.warm_up(system, load).await?;
            }
        }
        let [ours, theirs] = harness.alternate(sides).await?;
        harness.report_comparison(name, &ours, &theirs, goal);
    }
    Ok(())
}
