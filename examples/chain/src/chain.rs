//! Appends and undoes blocks. Each is one batch on the condition of the head's version, which also guards the state read after it.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use prost::Message;
use thermocline_client::{Batch, Client, ErrorKind};

use crate::block::{Block, StoredBlock, Tip, Write};

const HEAD: &str = "head";
const COMMIT_ATTEMPTS: u32 = 5;
const KEYS_PER_READ: usize = 10_000;

/// The key of a block. Blocks sort by height, so the old ones form one range.
pub fn block_key(height: u64) -> Bytes {
    format!("block/{height:012}").into()
}

/// The stored key of a key of the state.
pub fn state_key(key: &str) -> Bytes {
    format!("state/{key}").into()
}

/// The chain in a cluster. It keeps no state of its own, so a writer can stop at any time.
#[derive(Debug, Clone)]
pub struct Chain {
    client: Client,
}

impl Chain {
    /// The chain in this client's cluster. The client must read from leaders, which is the default.
    pub const fn new(client: Client) -> Self {
        Self { client }
    }

    /// The last block.
    pub async fn tip(&self) -> Result<Tip> {
        Ok(self.head().await?.0)
    }

    /// The current values of keys of the state, in the same order.
    pub async fn read(&self, keys: &[String]) -> Result<Vec<Option<Bytes>>> {
        let mut values = Vec::with_capacity(keys.len());
        for chunk in keys.chunks(KEYS_PER_READ) {
            let stored: Vec<Bytes> = chunk.iter().map(|key| state_key(key)).collect();
            let records = self.client.batch_get(&stored).await.context("read the state")?;
            values.extend(records.into_iter().map(|found| found.map(|record| record.value)));
        }
        Ok(values)
    }

    /// Stores a block and applies its writes, if its parent is the tip.
    pub async fn append(&self, block: Block) -> Result<()> {
        let ((parent, guarded), tip) = (self.head().await?, block.tip());
        ensure!(block.parent == parent, "block {} does not extend the tip at height {}", tip.height, parent.height);
        let keys: Vec<String> = block.writes.iter().map(|write| write.key.clone()).collect();
        let before = self.read(&keys).await?;
        let undo = keys.into_iter().zip(before).map(|(key, value)| Write { key, value }).collect();
        let batch = with_writes(guarded, &block.writes);
        self.commit(batch.put(block_key(tip.height), StoredBlock { block, undo }.encode_to_vec()), &tip).await
    }

    /// Undoes the blocks above `height`, newest first. A reorganisation then appends the other branch.
    pub async fn rewind(&self, height: u64) -> Result<()> {
        loop {
            let (tip, guarded) = self.head().await?;
            if tip.height <= height {
                return Ok(());
            }
            let key = block_key(tip.height);
            let record = self.client.get(key.clone()).await?.context("the block at the tip is missing")?;
            let StoredBlock { block, undo } = StoredBlock::decode(record.value).context("decode the last block")?;
            self.commit(with_writes(guarded, &undo).delete(key), &block.parent).await?;
        }
    }

    /// Appends a chain from its first block, and skips the blocks that an earlier replay has stored.
    pub async fn replay(&self, blocks: impl Iterator<Item = Result<Vec<Write>>>) -> Result<()> {
        let (stored, mut tip) = (self.tip().await?, Tip::default());
        for writes in blocks {
            let block = Block { parent: tip, writes: writes? };
            tip = block.tip();
            ensure!(tip.height != stored.height || tip == stored, "the cluster holds another chain; rewind it to 0");
            if tip.height > stored.height {
                self.append(block).await?;
            }
        }
        ensure!(tip.height >= stored.height, "the cluster holds a longer chain; rewind it to 0");
        Ok(())
    }

    /// The tip, and an empty batch that applies only while the head is unchanged.
    async fn head(&self) -> Result<(Tip, Batch)> {
        let Some(head) = self.client.get(HEAD).await.context("read the head")? else {
            return Ok((Tip::default(), Batch::new().when_absent(HEAD)));
        };
        Ok((Tip::decode(head.value).context("decode the head")?, Batch::new().when_version(HEAD, head.version)))
    }

    /// The condition makes a retry safe: if an unacknowledged attempt has applied, the next one fails and finds the new tip.
    async fn commit(&self, batch: Batch, tip: &Tip) -> Result<()> {
        let (batch, mut attempts) = (batch.put(HEAD, tip.encode_to_vec()), 1);
        while let Err(error) = self.client.write(batch.clone()).await {
            match error.kind() {
                ErrorKind::ConditionFailed => {
                    let found = self.tip().await?;
                    ensure!(found == *tip, "another writer has moved the head to height {}", found.height);
                    break;
                }
                ErrorKind::OutcomeUnknown | ErrorKind::Unavailable if attempts < COMMIT_ATTEMPTS => attempts += 1,
                _ => return Err(error).with_context(|| format!("move the head to height {}", tip.height)),
            }
        }
        Ok(())
    }
}

fn with_writes(batch: Batch, writes: &[Write]) -> Batch {
    writes.iter().fold(batch, |batch, Write { key, value }| match value {
        Some(value) => batch.put(state_key(key), value.clone()),
        None => batch.delete(state_key(key)),
    })
}
