//! Old blocks on a slow tier, and old state in the archive.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use thermocline_authority_client::Client as Archive;
use thermocline_client::{Batch, Client};
use thermocline_proto::v1::{MoveProgress, MoveRangeRequest};

use crate::chain::{block_key, state_key};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Moves the blocks up to `height` to a tier. Each node has its own tiers, so the client's endpoints must list all nodes.
pub async fn sink(client: &Client, height: u64, tier: &str) -> Result<()> {
    let (start, end) = (block_key(0), block_key(height.saturating_add(1)));
    let request = MoveRangeRequest { start, end, to_tier: tier.to_owned(), bytes_per_second: 0 };
    for (index, node) in client.nodes().iter().enumerate() {
        let attempt = || format!("move the old blocks of {} to {tier}", node.name);
        let mut admin = client.admin(index).with_context(attempt)?;
        let mut steps = admin.move_range(request.clone()).await.with_context(attempt)?.into_inner();
        let mut last = MoveProgress::default();
        while let Some(step) = steps.message().await.with_context(attempt)? {
            last = step;
        }
        ensure!(last.state == "completed", "{}: {} {}", attempt(), last.state, last.message);
    }
    Ok(())
}

/// The value that a key of the state had after the block at `height`.
pub async fn value_at(client: &Client, archive: &Archive, key: &str, height: u64) -> Result<Option<Bytes>> {
    // A batch has one version, so a block's record has the version of all its writes.
    let block = client.get(block_key(height)).await?.with_context(|| format!("the chain has no block {height}"))?;
    until_shipped(client, archive, state_key(key)).await?;
    let change = archive.get(state_key(key), Some(block.version)).await.context("read the archive")?;
    Ok(change.map(|change| change.value))
}

/// Waits until the archive has every past change of a key. They arrive in order, so it is enough to see the last one.
pub async fn until_shipped(client: &Client, archive: &Archive, key: Bytes) -> Result<()> {
    let version = match client.get(key.clone()).await? {
        Some(record) => record.version,
        // An absent key has no version to wait for. Deleting it again gives it one.
        None => client.write(Batch::new().when_absent(key.clone()).delete(key.clone())).await?,
    };
    let wait = async {
        while archive.history(key.clone(), u64::MAX, 1).await?.iter().all(|last| last.version < version) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(client.timeout(), wait).await.context("wait for the archive to catch up")?
}

/// Waits for the snapshot that starts the archive's history. Values that are overwritten before it never reach the archive.
pub async fn until_started(client: &Client, archive: &Archive) -> Result<()> {
    const PROBE: &str = "state-probe";
    client.put(PROBE, "").await?;
    until_shipped(client, archive, PROBE.into()).await
}
