//! The same loads on Thermocline and on Kvrocks, with every device at the speed of NVMe.

use super::harness::{Goal, Harness};
use super::settings::Part;
use super::system::System;
use super::workload::{Command, Keys, Load};
use crate::tiers::devices::Speed;

/// Name, load and goal.
type Row = (&'static str, Load, Goal);

const fn cached(command: Command) -> Load {
    Load::new(command, Keys::Cached)
}

const ROWS: [(Part, Row); 6] = [
    (Part::Reads, ("cached GET", cached(Command::Get), (">= 0.7 x; aim 1.2 x", 0.7))),
    (Part::Reads, ("cached HGET", cached(Command::HGet), (">= 0.7 x; aim 1.2 x", 0.7))),
    (Part::Reads, ("pipelines of 16 GETs", cached(Command::Get).depth(16), (">= 0.7 x; aim 1.5 x", 0.7))),
    (Part::Reads, ("MGET of 16", cached(Command::MGet).depth(16), (">= 0.5 x; aim 1.5 x", 0.5))),
    (Part::Grpc, ("cached gRPC Get, separate clients", cached(Command::GrpcGet), ("aim 0.7 x", 0.7))),
    (Part::Scripts, ("rate limiter script", cached(Command::RateLimit), ("aim 1 x", 1.0))),
];

/// Measures the rows of those `parts` that are selected.
pub async fn run(harness: &mut Harness<'_>, ours: &System, kvrocks: &System, parts: &[Part]) -> anyhow::Result<()> {
    for (part, (name, load, goal)) in ROWS {
        if !parts.contains(&part) || !harness.settings.wants(&[part]) {
            continue;
        }
        ours.set_slow_device(Speed::NVME)?;
        let sides = [(ours, load), (kvrocks, if part == Part::Grpc { cached(Command::Get) } else { load })];
        for (system, load) in sides {
            if load.command == Command::HGet {
                harness.fill_hashes(system).await?;
            }
            if load.command != Command::RateLimit {
                harness.warm_up(system, load).await?;
            }
        }
        let [ours, theirs] = harness.alternate(sides).await?;
        harness.report_comparison(name, &ours, &theirs, goal);
    }
    Ok(())
}
