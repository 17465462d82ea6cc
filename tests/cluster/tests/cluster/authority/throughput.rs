//! A cell under load.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_authority_client::{Change, Client, KeyVersion, Shipment, Shipped};
use thermocline_harness::Cluster;

use super::{VALIDATORS, client, lose_disk, put, spec, until_active};

const WRITERS: u64 = 8;
const IDLE: Duration = Duration::from_secs(10);

/// Each writer ships to a range of its own, as a shard does.
#[derive(Clone, Copy)]
struct Load {
    shipments: u64,
    puts: usize,
    value_bytes: usize,
}

impl Load {
    fn changes(self, writer: u64, version: u64) -> Vec<Change> {
        let mut values = vec![0; self.puts * self.value_bytes];
        ChaCha8Rng::seed_from_u64(version * WRITERS + writer).fill_bytes(&mut values);
        let values = Bytes::from(values);
        let change =
            |(index, value)| put(format!("{writer}/{index:06}/{version:06}"), version, values.slice_ref(value));
        values.chunks(self.value_bytes).enumerate().map(change).collect()
    }

    async fn write(self, client: &Client) -> Result<()> {
        let started = Instant::now();
        try_join_all((0..WRITERS).map(|writer| async move {
            for through in 1..=self.shipments {
                let (start, end, changes) =
                    (format!("{writer}/").into(), format!("{writer}0").into(), self.changes(writer, through));
                let shipment = Shipment { start, end, after: through - 1, through, replace: false, changes };
                ensure!(client.ship(shipment).await? == Shipped::Applied);
            }
            Ok(())
        }))
        .await?;
        let (puts, seconds) = (WRITERS * self.shipments * self.puts as u64, started.elapsed().as_secs_f64());
        println!(
            "{puts} puts of {} bytes in {seconds:.1} s: {:.0} ordered operations/s",
            self.value_bytes,
            puts as f64 / seconds
        );
        Ok(())
    }

    /// Reads the last put of each shipment.
    async fn verify(self, client: &Client) -> Result<()> {
        for writer in 0..WRITERS {
            let puts: Vec<_> = (1..=self.shipments).filter_map(|version| self.changes(writer, version).pop()).collect();
            let versions = puts.iter().map(|put| KeyVersion { key: put.key.clone(), version: put.version }).collect();
            ensure!(client.fetch(versions).await?.into_iter().eq(puts.into_iter().map(|put| Some(put.value))));
        }
        Ok(())
    }
}

/// The CPU time of the four validators. Linux reports it in hundredths of a second.
fn cpu_seconds(cluster: &Cluster) -> Result<f64> {
    let of_node = |node: &&str| -> Result<f64> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.pid(node)?))?;
        stat.split(' ').skip(13).take(2).map(|ticks| Ok(ticks.parse::<f64>()? / 100.0)).sum()
    };
    VALIDATORS.iter().map(of_node).sum()
}

#[suite::manual]
#[tokio::test(flavor = "multi_thread")]
async fn ordered_operations_per_second_and_idle_cpu() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    until_active(&cluster, 1)?;
    let started = cpu_seconds(&cluster)?;
    tokio::time::sleep(IDLE).await;
    let idle = cpu_seconds(&cluster)?;
    println!("idle: {:.1} % of a core per validator", (idle - started) / IDLE.as_secs_f64() * 100.0 / 4.0);
    let (client, load) =
        (client(&cluster, &cluster.credentials()?)?, Load { shipments: 30, puts: 1000, value_bytes: 100 });
    load.write(&client).await?;
    println!("the validators used {:.1} s of CPU", cpu_seconds(&cluster)? - idle);
    load.verify(&client).await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_copies_more_than_the_caches_the_block_store_and_the_fastest_tier_hold() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    until_active(&cluster, 1)?;
    let (client, load) =
        (client(&cluster, &cluster.credentials()?)?, Load { shipments: 40, puts: 64, value_bytes: 16 << 10 });
    load.write(&client).await?;
    let started = Instant::now();
    lose_disk(&cluster, VALIDATORS[0])?;
    until_active(&cluster, 2)?;
    println!("rebuilt in {:.1?}", started.elapsed());
    for node in VALIDATORS {
        println!("{node}: {:.0} MB resident", cluster.metric(node, "thermocline_memory_bytes")? / 1e6);
        thermocline_harness::until("old blocks are pruned", || {
            ensure!(cluster.metric(node, "thermocline_authority_block_store_bytes")? <= f64::from(256 << 20));
            Ok(())
        })?;
        assert_eq!(cluster.metric(node, "thermocline_authority_rebuilds_total")?, 0.0);
    }
    cluster.pause(VALIDATORS[1])?;
    load.verify(&client).await?;
    cluster.finish()
}
