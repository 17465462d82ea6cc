//! Hotspot reads through the Redis port, with the data on the emulated slow device.
//!
//! valkey-benchmark draws only uniform numbers. So a key has four random digits, and the hot keys are those whose last digit is 0.
//! Each pipeline reads 19 hot keys and one of all keys.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use redis::AsyncConnectionConfig;

use super::kvrocks::Kvrocks;
use super::{Settings, resp};
use crate::fleet::Fleet;
use crate::load::Bench;
use crate::report::Report;
use crate::tiers::dataset::{Dataset, LoadOrder, MIB, Values};
use crate::tiers::devices::{Device, Devices, Profile};
use crate::tiers::replicated::{render, settle};

const VALUE_BYTES: usize = 1000;
const NODE_MEMORY: u64 = 256 * MIB;
/// More than a node of that size has for all caches and write buffers of its engine.
const KVROCKS_SETTINGS: &str = "rocksdb.block_cache_size 128\n";
const RANDOM_PREFIX: &str = "__rand_int____rand_int____rand_int__";
const LOAD_BATCH: usize = 1000;
/// Kvrocks only has to fill its block cache.
const KVROCKS_WARM_UP_SECONDS: u64 = 5;

pub async fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
    let (root, base) = (directory.path(), settings.hotspot_base);
    let (devices, dataset, manifests) = (Devices::create(root)?, dataset(base), root.join("cluster.yaml"));
    std::fs::write(&manifests, render(&dataset)).context("write the manifests")?;
    let environment = devices.environment(dataset.profile);
    let kvrocks =
        Kvrocks::launch(&settings.programs, &Device::Slow.directory(root), KVROCKS_SETTINGS, &environment).await?;
    let fleet = Fleet::start_with(settings.thermoctl.as_deref(), &manifests, root, environment)?;
    let [leader, _] = resp::nodes(&fleet, &settings.programs).await?;
    eprintln!("hotspot load (no delays): {dataset}");
    tokio::try_join!(load(leader.address, base, bench.seed), load(kvrocks.benchmark.address, base, bench.seed))?;
    settle(&devices).await?;
    devices.enable_delays()?;

    let commands = format!("19 GET {RANDOM_PREFIX}{:012} ; GET {RANDOM_PREFIX}__rand_int__", 0);
    let reads = |seconds| format!("-r {base} -c {} --duration {seconds} -- {commands}", settings.clients);
    let slow_reads = || anyhow::Ok(devices.traffic()?[Device::Slow as usize].reads);
    for (name, system, seconds) in
        [("Kvrocks", &kvrocks.benchmark, KVROCKS_WARM_UP_SECONDS), ("Thermocline", &leader, settings.warm_up)]
    {
        let before = slow_reads()?;
        let (rate, from_device) = (system.run(&reads(seconds)).await?.per_second, slow_reads()? - before);
        eprintln!(
            "hotspot warm-up of {name}: {rate:.0} reads/s, {} of them from the slow device",
            from_device / seconds
        );
        ensure!(from_device > 0, "{name} did not read from the slow device; raise --hotspot-base");
    }
    let (arguments, mut pairs) = (reads(settings.seconds), Vec::new());
    for _ in 0..bench.rounds {
        pairs.push((leader.run(&arguments).await?.per_second, kvrocks.benchmark.run(&arguments).await?.per_second));
    }
    let name = "Redis hotspot GET on the slow device, fast tier 10 %, against Kvrocks";
    report.pair(name, "reads/s", &pairs, ">= 3 x; aim 5 x", |ratio| ratio >= 3.0);
    Ok(())
}

const fn dataset(base: u64) -> Dataset {
    Dataset {
        records: base.pow(4),
        value_bytes: VALUE_BYTES,
        memory_bytes: NODE_MEMORY,
        three_tiers: false,
        headroom: 2.0,
        profile: Profile::Ssd,
        load_order: LoadOrder::Sorted,
    }
}

/// valkey-benchmark would write the same value under every key, which compresses to nothing.
async fn load(address: SocketAddr, base: u64, seed: u64) -> anyhow::Result<()> {
    let (values, mut random) = (Values::new(VALUE_BYTES, seed), ChaCha8Rng::seed_from_u64(seed));
    let (client, config) =
        (redis::Client::open(format!("redis://{address}"))?, AsyncConnectionConfig::new().set_response_timeout(None));
    let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
    for first in (0..base.pow(4)).step_by(LOAD_BATCH) {
        let mut command = redis::cmd("MSET");
        for record in (first..base.pow(4)).take(LOAD_BATCH) {
            let digits = [3, 2, 1, 0].map(|place| format!("{:012}", record / base.pow(place) % base));
            command.arg(digits.concat()).arg(values.draw(&mut random));
        }
        command.exec_async(&mut connection).await.with_context(|| format!("load the records into {address}"))?;
    }
    Ok(())
}
