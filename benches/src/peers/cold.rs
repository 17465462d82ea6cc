//! Requests for cold keys: their effect on hot requests, and the parallelism within a batch.

use std::time::Duration;

use super::harness::{Harness, order, pairs};
use super::system::System;
use super::workload::{Command, Keys, Load};
use crate::tiers::devices::Speed;

const HDD: Speed = Speed::new(150, 150);
const DEEP_QUEUE: Speed = Speed { latency: Duration::from_millis(1), ..Speed::NVME };
const HOT: [(&str, Load); 3] = [
    ("hot GET", Load::new(Command::Get, Keys::Hot).clients(8)),
    ("hot HGET", Load::new(Command::HGet, Keys::Cached).clients(8)),
    ("hot SET", Load::new(Command::Set, Keys::Hot).clients(8)),
];
const COLD: [(&str, Load); 2] = [
    ("256 cold readers", Load::new(Command::Get, Keys::Cold).clients(256)),
    ("16 cold updaters", Load::new(Command::GetSet, Keys::Cold).clients(16)),
];

/// Runs each hot load beside each cold load, and compares both with their rates alone.
pub async fn isolation(harness: &mut Harness<'_>, system: &System) -> anyhow::Result<()> {
    system.set_slow_device(Speed::NVME)?;
    harness.warm_up(system, Load::new(Command::Get, Keys::Hot).depth(16)).await?;
    system.settle(Duration::from_secs(1), Duration::from_secs(20)).await?;
    system.set_slow_device(HDD)?;
    let cold_alone = harness.alternate(COLD.map(|(_, load)| (system, load))).await?;
    for (hot_name, hot) in HOT {
        if hot.command == Command::HGet {
            harness.fill_hashes(system).await?;
        }
        let run = |load| harness.generator.run(system, load, harness.settings.length());
        let (mut hot_alone, mut together) = (Vec::new(), COLD.map(|_| Vec::new()));
        for side in (0..harness.bench.rounds).flat_map(|round| order(round, 1 + COLD.len())) {
            match side.checked_sub(1) {
                None => hot_alone.push(run(hot).await?),
                Some(cold) => {
                    // The cold clients connect and fill the device's queue first, and outlast the hot ones.
                    let head_start = Duration::from_millis(200);
                    let cold_load = harness.generator.run(system, COLD[cold].1, harness.settings.length() + head_start);
                    let hot_load = async {
                        tokio::time::sleep(head_start).await;
                        run(hot).await
                    };
                    together[cold].push(tokio::try_join!(hot_load, cold_load)?);
                }
            }
        }
        for (((cold_name, _), cold_alone), together) in COLD.iter().zip(&cold_alone).zip(together) {
            let (hot_beside, cold_beside): (Vec<_>, Vec<_>) = together.into_iter().unzip();
            for (name, beside, alone, goal) in [
                (format!("{hot_name} beside {cold_name}"), &hot_beside, &hot_alone, (">= 0.5 x alone", 0.5)),
                (format!("{cold_name} beside {hot_name}"), &cold_beside, cold_alone, (">= 0.8 x alone", 0.8)),
            ] {
                harness.report_rates(&name, beside, alone, goal);
                let p99 = pairs(beside, alone, |sample| sample.p99_ms);
                harness.report.pair(&format!("{name}: p99"), "ms", &p99, "aim <= 1.5 x alone", |ratio| ratio <= 1.5);
            }
        }
    }
    Ok(())
}

/// One client reads cold keys in batches of 64, and one at a time.
pub async fn batches(harness: &mut Harness<'_>, system: &System) -> anyhow::Result<()> {
    system.set_slow_device(DEEP_QUEUE)?;
    let sides = [(Command::MGet, 64), (Command::Get, 1), (Command::GrpcBatchGet, 64)];
    let sides = sides.map(|(command, keys)| (system, Load::new(command, Keys::Cold).clients(1).depth(keys)));
    let [mget, singly, batch_get] = harness.alternate(sides).await?;
    for (name, batched) in [("cold MGET of 64", mget), ("cold BatchGet of 64", batch_get)] {
        harness.report_rates(name, &batched, &singly, (">= 4 x GETs in turn", 4.0));
        let reads = pairs(&batched, &singly, |sample| sample.slow_reads);
        harness.report.pair(&format!("{name}: slow device"), "reads/key", &reads, "", |_| true);
    }
    Ok(())
}
