//! Flipped bytes in SST files: what clients see, and how the nodes heal.

mod last_copy;
mod patch;
mod rebuild;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use thermocline_client::{Authenticated, Batch, Client, ScanOptions};
use thermocline_harness::{Cluster, eventually, until};
use thermocline_proto::v1::{self, kv_client::KvClient};
use tonic::Status;

const KEYS: usize = 1500;
const VALUE_BYTES: usize = 1000;

pub(crate) fn key(number: usize) -> String {
    format!("key/{number:05}")
}

/// It does not compress, so a file has it as it is.
pub(crate) fn value(number: usize) -> Bytes {
    let mut value = vec![0_u8; VALUE_BYTES];
    ChaCha8Rng::seed_from_u64(number as u64).fill(&mut value[..]);
    value.into()
}

async fn fill(client: &Client) -> Result<()> {
    for first in (0..KEYS).step_by(250) {
        let batch = (first..first + 250).fold(Batch::new(), |batch, number| batch.put(key(number), value(number)));
        client.write(batch).await?;
    }
    Ok(())
}

/// Also waits for the follower to apply the writes, so that a tier move finds them there.
async fn fill_both(cluster: &Cluster) -> Result<()> {
    fill(&cluster.client().await?).await?;
    let mut follower = plain_client(cluster, cluster.shard_of("key/")?.follower()?)?;
    eventually("the follower has applied all writes", async || {
        let read = v1::ReadOptions { consistency: v1::Consistency::Follower.into(), ..Default::default() };
        let request = v1::GetRequest { key: key(KEYS - 1).into(), read: Some(read), ..Default::default() };
        follower.get(request).await?.into_inner().record.map(drop).context("no record")
    })
    .await
}

fn move_to(cluster: &Cluster, tier: &str) -> Result<()> {
    cluster.run(&["move", "--prefix", "key/", "--to", tier]).map(drop)
}

/// Flips one byte of a key's value, in each file of a node's tier that has it. Returns those files.
fn flip(cluster: &Cluster, node: &str, tier: &str, number: usize) -> Result<Vec<PathBuf>> {
    let (directory, value) = (cluster.node_directory(node).join("tiers").join(tier).join("data"), value(number));
    until("a file has the value", || {
        let mut flipped = Vec::new();
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            let content = fs::read(&path).unwrap_or_default();
            if let Some(offset) = content.windows(32).position(|window| *window == value[500..532]) {
                File::options().write(true).open(&path)?.write_all_at(&[!content[offset]], offset as u64)?;
                flipped.push(path);
            }
        }
        ensure!(!flipped.is_empty(), "no file in {} has {}", directory.display(), key(number));
        Ok(flipped)
    })
}

/// The exit code and the report of `thermoctl scrub`.
pub(crate) fn scrub(cluster: &Cluster, options: &[&str]) -> Result<(Option<i32>, Value)> {
    let output = cluster.thermoctl(&[&["scrub"], options].concat()).output()?;
    let report = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    Ok((output.status.code(), report))
}

/// The arguments of the `del` commands that `thermoctl scrub` prints.
fn advised_deletes(cluster: &Cluster) -> Result<Vec<String>> {
    let advice = String::from_utf8(cluster.thermoctl(&["scrub"]).output()?.stderr)?;
    Ok(advice.lines().filter_map(|line| line.strip_prefix("  thermoctl ")).map(str::to_owned).collect())
}

/// Whether an SST file is deleted or truncated. If a read overlaps its rewrite, its name stays until the next flush or compaction.
pub(crate) fn is_freed(file: &Path) -> bool {
    fs::metadata(file).map_or_else(|error| error.kind() == ErrorKind::NotFound, |found| found.len() == 0)
}

/// Waits until the files are freed, and no node knows of any damage.
fn await_healing(cluster: &Cluster, files: &[PathBuf]) -> Result<()> {
    until("the damage is gone", || {
        ensure!(files.iter().all(|file| is_freed(file)), "one of {files:?} still has data");
        let (code, report) = scrub(cluster, &["--status"])?;
        ensure!(code == Some(0), "{report}");
        Ok(())
    })
}

/// A generated client. It sends each request once, without a route or a request id.
pub(crate) fn plain_client(cluster: &Cluster, node: &str) -> Result<KvClient<Authenticated>> {
    Ok(KvClient::new(cluster.channel(cluster.kv(node)?)?))
}

pub(crate) async fn get(client: &mut KvClient<Authenticated>, number: usize) -> Result<Option<Bytes>, Status> {
    let response = client.get(v1::GetRequest { key: key(number).into(), ..Default::default() }).await?.into_inner();
    Ok(response.record.map(|record| record.value))
}

/// Writes another key if this one exists. Returns whether it did.
async fn write_if_exists(client: &mut KvClient<Authenticated>, number: usize) -> Result<bool, Status> {
    let exists = v1::condition::Expected::Exists(true);
    let put =
        v1::mutation::Kind::Put(v1::mutation::Put { key: format!("kez/{number}").into(), value: "written".into() });
    let request = v1::WriteRequest {
        conditions: vec![v1::Condition { key: key(number).into(), expected: Some(exists) }],
        mutations: vec![v1::Mutation { kind: Some(put) }],
        ..Default::default()
    };
    Ok(client.write(request).await?.into_inner().condition_failed.is_none())
}

/// Appends a byte to a value with Redis, and returns the new length.
async fn append(cluster: &Cluster, node: &str, number: usize) -> Result<usize> {
    let client = cluster.redis_client(node)?;
    tokio::task::block_in_place(|| {
        Ok(redis::cmd("APPEND").arg(key(number)).arg("!").query(&mut client.get_connection()?)?)
    })
}

/// A scan finds every key with its value, of which `appended` has one more byte.
async fn check_all(client: &Client, appended: Option<usize>) -> Result<()> {
    let records: Vec<_> = client.scan(ScanOptions::prefix("key/")).into_stream().try_collect().await?;
    ensure!(records.len() == KEYS, "{} records", records.len());
    for (number, record) in records.iter().enumerate() {
        let suffix: &[u8] = if appended == Some(number) { b"!" } else { b"" };
        ensure!(record.key == key(number) && record.value == [&value(number)[..], suffix].concat(), "{}", key(number));
    }
    Ok(())
}
