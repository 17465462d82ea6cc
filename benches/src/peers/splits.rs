//! The cost of more shards, on clusters that are split at fixed keys. The leaders alternate between the two data nodes.

use std::net::Ipv4Addr;

use super::harness::Harness;
use super::settings::ADDRESSES;
use super::system::{Sizes, System};
use super::workload::{Command, Keys, Load, split_keys};
use crate::tiers::devices::Speed;

/// Starts a cluster for a fifth of the records, whose shards never grow enough to split.
async fn start(harness: &Harness<'_>, address: Ipv4Addr, splits: Vec<Vec<u8>>) -> anyhow::Result<System> {
    let full = harness.settings.sizes();
    let sizes = Sizes { records: full.records / 5, shard_mib: full.slow_mib / 4, is_pinned: true, ..full };
    let system = harness.start_cluster(address, sizes).await?;
    system.nodes()?.cluster.cut_at(splits).await?;
    Ok(system)
}

/// The hotspot on 40 shards and on 8.
pub async fn shards(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let prepare = async |address, shards| {
        let system = start(harness, address, split_keys(shards)).await?;
        harness.fill(&system).await?;
        harness.warm_up(&system, Load::new(Command::Get, Keys::Hotspot)).await?;
        anyhow::Ok(system)
    };
    let (many, few) = tokio::try_join!(Box::pin(prepare(ADDRESSES[0], 40)), Box::pin(prepare(ADDRESSES[1], 8)))?;
    for (name, command) in [("hotspot GET on 40 shards", Command::Get), ("hotspot SET on 40 shards", Command::Set)] {
        let load = Load::new(command, Keys::Hotspot);
        let [on_many, on_few] = harness.alternate([(&many, load), (&few, load)]).await?;
        harness.report_comparison(name, &on_many, &on_few, (">= 0.7 x 8 shards", 0.7));
    }
    harness.report_cluster("40 shards", &many).await?;
    harness.report_cluster("8 shards", &few).await
}

/// All clients increment the same two counters, which are in two shards or in one.
pub async fn contention(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let system = start(harness, ADDRESSES[0], vec![b"m".to_vec()]).await?;
    system.set_slow_device(Speed::NVME)?;
    let side = |counters| (&system, Load::new(Command::IncrementBoth(counters), Keys::Cached).clients(32));
    let [split, unsplit] = harness.alternate([side(["a", "z"]), side(["b", "c"])]).await?;
    harness.report_comparison("contended MULTI on two shards", &split, &unsplit, (">= 0.2 x one shard", 0.2));
    Ok(())
}
