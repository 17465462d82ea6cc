//! The five loads of examples/chain, on its manifests.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_authority_client::Client as Archive;
use thermocline_chain::{Block, Chain, Write, block_key, history, state_key, transfers};
use thermocline_client::{Client, Dialer, ScanOptions};

use crate::closed_loop::ClosedLoop;
use crate::fleet::{self, Fleet};
use crate::load::Bench;
use crate::report::Report;

const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chain/cluster.yaml");
const ACCOUNTS: u32 = 100_000;
const ITEMS: u32 = 1_000;
const BLOCKS: u32 = 30;
const SCANNED_BLOCKS: u64 = 10;
const LENGTH: Duration = Duration::from_secs(5);
const READ_SOURCES: [(&str, &str); 4] = [
    ("memory", "thermocline_row_cache_hits_total"),
    ("hot", r#"thermocline_tier_reads_total{tier="hot"}"#),
    ("warm", r#"thermocline_tier_reads_total{tier="warm"}"#),
    ("cold", r#"thermocline_tier_reads_total{tier="cold"}"#),
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the cluster's directory")?;
    let fleet = fleet::start(None, Path::new(MANIFESTS), directory.path())?;
    fleet.until_features_are_enabled()?;
    let runtime = tokio::runtime::Runtime::new().context("start the clients' runtime")?;
    let client = runtime.block_on(fleet.client())?;
    runtime.block_on(writes(&fleet, &client, bench.seed, report))?;
    runtime.block_on(reads(&fleet, client, bench.seed, report))
}

async fn writes(fleet: &Fleet, client: &Client, seed: u64, report: &mut Report) -> Result<()> {
    let validators = (3..7).map(|node| Ok(fleet.kv(&format!("ledger-{node}"))?.to_string()));
    let validators = validators.collect::<Result<Vec<_>>>()?;
    let archive = Archive::new("", &validators, &Dialer::default())?.with_timeout(client.timeout());
    history::until_started(client, &archive).await?;
    let (chain, mut random) = (Chain::new(client.clone()), ChaCha8Rng::seed_from_u64(seed));
    let (started, mut changes, mut last) = (Instant::now(), 0, String::new());
    for _ in 0..BLOCKS {
        let block = transfers::next_block(&chain, &mut random, 10_000, ACCOUNTS).await?;
        changes += block.writes.len();
        last.clone_from(&block.writes.last().context("a block is empty")?.key);
        chain.append(block).await?;
    }
    let rate = f64::from(BLOCKS) / started.elapsed().as_secs_f64();
    report.single("batches of 10,000 transfers", "blocks/s", &[rate], "", |_| true);
    for key in [state_key(&last), block_key(BLOCKS.into())] {
        history::until_shipped(client, &archive, key).await?;
    }
    let rate = changes as f64 / started.elapsed().as_secs_f64();
    ensure!(fleet.total("thermocline_archive_resyncs_total")? < 1.0, "the archive skipped changes");
    report.single("archiving of those blocks", "changes/s", &[rate], "", |_| true);

    let item = |number: u32| Write { key: format!("item/{number}"), value: Some(vec![1_u8; 256].into()) };
    chain.append(Block { parent: chain.tip().await?, writes: (0..ITEMS).map(item).collect() }).await?;
    history::sink(client, BLOCKS.into(), "cold").await
}

#[derive(Clone, Copy)]
enum Read {
    Item,
    State,
    Blocks,
}

async fn reads(fleet: &Fleet, client: Client, seed: u64, report: &mut Report) -> Result<()> {
    for (name, clients, kind) in [
        ("hot item lookups", 64, Read::Item),
        ("reads of 1,000 state keys", 4, Read::State),
        ("scans of 10 cold blocks", 1, Read::Blocks),
    ] {
        let (client, load) = (client.clone(), ClosedLoop { clients, length: LENGTH, seed, rate: None });
        let before = reads_by_source(fleet)?;
        let measured = load.run(name, move |random| Box::pin(read(client.clone(), kind, random.random()))).await?;
        ensure!(measured.failed == 0, "{name}: {} requests failed", measured.failed);
        report.single(name, "requests/s", &[measured.per_second], "", |_| true);
        report.single(&format!("{name}: p99"), "ms", &[measured.p99_ms], "", |_| true);
        // The counters leave out scans.
        if !matches!(kind, Read::Blocks) {
            let reads: Vec<f64> = reads_by_source(fleet)?.iter().zip(before).map(|(now, then)| now - then).collect();
            for ((source, _), count) in READ_SOURCES.iter().zip(&reads) {
                let percent = 100.0 * count / reads.iter().sum::<f64>();
                report.single(&format!("{name}: reads from {source}"), "%", &[percent], "", |_| true);
            }
        }
    }
    Ok(())
}

fn reads_by_source(fleet: &Fleet) -> Result<Vec<f64>> {
    READ_SOURCES.iter().map(|(_, series)| fleet.total(series)).collect()
}

async fn read(client: Client, kind: Read, draw: u64) -> Result<()> {
    match kind {
        Read::Item => {
            let key = state_key(&format!("item/{}", draw % u64::from(ITEMS)));
            client.get(key).await?.context("an item is missing")?;
        }
        Read::State => {
            let mut random = ChaCha8Rng::seed_from_u64(draw);
            let keys: Vec<String> = (0..1_000).map(|_| transfers::account(random.random_range(0..ACCOUNTS))).collect();
            Chain::new(client).read(&keys).await?;
        }
        Read::Blocks => {
            let first = 1 + draw % (u64::from(BLOCKS) - SCANNED_BLOCKS);
            let (start, end) = (block_key(first), block_key(first + SCANNED_BLOCKS));
            let (mut scan, mut blocks) = (client.scan(ScanOptions { start, end, ..ScanOptions::default() }), 0);
            while scan.next().await?.is_some() {
                blocks += 1;
            }
            ensure!(blocks == SCANNED_BLOCKS, "a scan returned {blocks} blocks");
        }
    }
    Ok(())
}
