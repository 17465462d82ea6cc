//! A fixture with a quarantined range. It has one node, because an intact replica would end the quarantine.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thermocline_client::{Batch, KeyRange};
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_upgrade::fixture::{self, Addresses};
use tonic::Code;

use super::EXPECTED;
use crate::damage::{get, is_freed, key, plain_client, scrub, value};

const KEYS: usize = 60;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Loss {
    keys: Vec<usize>,
    ranges: Vec<Range>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Range {
    start: String,
    end: String,
}

impl Loss {
    /// Every key must have its value, or be reported as lost.
    async fn of(cluster: &Cluster) -> Result<Self> {
        let ranges = until("the scrub names a lost range", || {
            let report: Value = scrub(cluster, &["--rebuild-timeout", "0s"])?.1;
            let ranges = Vec::<Range>::deserialize(&report["nodes"][0]["shards"][1]["lostRanges"])?;
            ensure!(!ranges.is_empty(), "{report}");
            Ok(ranges)
        })?;
        let (mut client, mut keys) = (plain_client(cluster, NODES[0])?, Vec::new());
        for number in 0..KEYS {
            match get(&mut client, number).await {
                Err(status) if status.code() == Code::DataLoss => keys.push(number),
                found => ensure!(found? == Some(value(number)), "{} is wrong", key(number)),
            }
        }
        Ok(Self { keys, ranges })
    }
}

/// Flips a byte of a table file, and returns its path.
fn corrupt_first_block(directory: &Path) -> Result<PathBuf> {
    let mut files = directory.read_dir()?.flatten().map(|entry| entry.path());
    let file = files.find(|path| path.extension().is_some_and(|end| end == "sst")).context("no table file")?;
    let mut content = std::fs::read(&file)?;
    content[10] ^= 0xff;
    std::fs::write(&file, content)?;
    Ok(file)
}

pub(super) async fn record(archive: &Path) -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().single_node().redis())?;
    let batch = (0..KEYS).fold(Batch::new(), |batch, number| batch.put(key(number), value(number)));
    cluster.client().await?.write(batch).await?;
    cluster.run(&["move", "--prefix", "key/", "--to", "warm"])?;
    // A restart flushes the tier.
    cluster.down()?;
    cluster.start_supervisor()?;
    cluster.down()?;
    let file = corrupt_first_block(&cluster.node_directory(NODES[0]).join("tiers/warm/data"))?;
    cluster.start_supervisor()?;
    let loss = Loss::of(&cluster).await?;
    ensure!((1..KEYS).contains(&loss.keys.len()), "{loss:?}");
    until("the corrupt file is rewritten", || is_freed(&file).then_some(()).context("it still has data"))?;
    cluster.down()?;
    std::fs::write(cluster.directory().join(EXPECTED), serde_json::to_vec(&loss)?)?;
    fixture::pack(&cluster.site, &[], archive)?;
    cluster.finish()
}

/// The same keys must be reported as lost, until their range is deleted.
pub(super) async fn check(archive: &Path) -> Result<()> {
    let cluster = fixture::start(archive, Addresses::Free)?;
    let recorded: Loss = serde_json::from_slice(&std::fs::read(cluster.directory().join(EXPECTED))?)?;
    assert_eq!(Loss::of(&cluster).await?, recorded);

    let client = cluster.client().await?;
    for range in recorded.ranges {
        client.delete_range(&KeyRange::new(range.start, range.end)?).await?;
    }
    until("the quarantine has ended", || cluster.run(&["scrub", "--status"]))?;
    assert!(client.get(key(recorded.keys[0])).await?.is_none());
    cluster.finish()
}
