//! Stores the records of one shard as chunks and index pages, reusing those of the previous backup.
//!
//! Scattered writes touch every chunk, so a changed chunk is stored as a patch to an earlier one. A patch always applies to a whole
//! chunk, never to another patch.

use futures::future::try_join_all;
use thermocline_proto::v1::{ExportEnd, TieredRecord};
use tokio::task::spawn_blocking;

use crate::chunk::{self, Chunker};
use crate::error::{Result, unless_damaged};
use crate::format::{Chunk, ChunkRef, ObjectRef, Page, Record, Sealed, hex, seal};
use crate::manifest::{PageRef, Shard};
use crate::repository::Repository;

/// Chunks of about this size in total are stored concurrently.
const BATCH_BYTES: u64 = 4 << 20;
const CHUNKS_PER_PAGE: usize = 64;
/// A patch is used if the whole chunk is at least this many times as large.
const PATCH_GAIN: u64 = 2;

pub(crate) struct ShardWriter<'a> {
    repository: &'a Repository,
    /// The index of the previous backup, and the page of it that was read last.
    previous: &'a [PageRef],
    cached: Option<(usize, Page)>,
    chunker: Chunker,
    batch: Vec<Vec<TieredRecord>>,
    page: Page,
    pages: Vec<PageRef>,
}

impl<'a> ShardWriter<'a> {
    pub(crate) fn new(repository: &'a Repository, previous: &'a [PageRef]) -> Self {
        let (chunker, batch, page, pages) = Default::default();
        Self { repository, previous, cached: None, chunker, batch, page, pages }
    }

    pub(crate) async fn append(&mut self, records: Vec<TieredRecord>) -> Result<()> {
        self.batch.extend(records.into_iter().filter_map(|record| self.chunker.push(record)));
        if self.batch.iter().flatten().map(chunk::weight).sum::<u64>() >= BATCH_BYTES {
            self.store_batch().await?;
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self, end: &ExportEnd) -> Result<Shard> {
        self.batch.extend(self.chunker.finish());
        self.store_batch().await?;
        self.store_page().await?;
        let heat = self.repository.write(seal(&end.heat)).await?;
        Ok(Shard { end_key: hex(&end.next_key), highest_version: end.highest_version, heat, pages: self.pages })
    }

    async fn store_batch(&mut self) -> Result<()> {
        let mut stores = Vec::new();
        for records in std::mem::take(&mut self.batch) {
            let previous = self.previous_chunk(&records[records.len() / 2].key).await?;
            stores.push(store_chunk(self.repository, records, previous));
        }
        for chunk in try_join_all(stores).await? {
            self.page.chunks.push(chunk);
            if self.page.chunks.len() == CHUNKS_PER_PAGE {
                self.store_page().await?;
            }
        }
        Ok(())
    }

    async fn store_page(&mut self) -> Result<()> {
        let page = std::mem::take(&mut self.page);
        let Some(last_key) = page.chunks.last().map(|chunk| hex(&chunk.last_key)) else { return Ok(()) };
        let records = page.chunks.iter().map(|chunk| chunk.ranks.len() as u64).sum();
        let sealed = spawn_blocking(move || seal(&page)).await?;
        // Pages are small, and a damaged one would also stop the deletion of unused objects.
        let is_intact = self.repository.contains(&sealed.reference).await?
            && unless_damaged(self.repository.read::<Page>(&sealed.reference).await)?.is_some();
        let object = if is_intact { sealed.reference } else { self.repository.upload(sealed).await? };
        self.pages.push(PageRef { object, last_key, records });
        Ok(())
    }

    /// The chunk of the previous backup in which a key would be.
    async fn previous_chunk(&mut self, key: &[u8]) -> Result<Option<ChunkRef>> {
        let hex_key = hex(key);
        let number = self.previous.partition_point(|page| page.last_key < hex_key);
        let Some(page) = self.previous.get(number) else { return Ok(None) };
        if self.cached.as_ref().is_none_or(|(cached, _)| *cached != number) {
            self.cached = Some((number, unless_damaged(self.repository.read(&page.object).await)?.unwrap_or_default()));
        }
        Ok(self.cached.iter().flat_map(|(_, page)| &page.chunks).find(|chunk| *chunk.last_key >= *key).cloned())
    }
}

async fn store_chunk(
    repository: &Repository,
    records: Vec<TieredRecord>,
    previous: Option<ChunkRef>,
) -> Result<ChunkRef> {
    let last_key = records.last().map(|record| record.key.to_vec()).unwrap_or_default();
    let (ranks, reads) = records.iter().map(|record| (record.rank, record.reads)).unzip();
    let bytes: u64 = records.iter().map(chunk::payload).sum();
    let count = records.len() as u64;
    let unplaced =
        |TieredRecord { key, value, expires_at_ms, r#type, .. }| Record { key, value, expires_at_ms, r#type };
    let records = records.into_iter().map(unplaced).collect();
    let chunk = Chunk { records, dropped: Vec::new() };
    let (whole, chunk) = spawn_blocking(move || (seal(&chunk), chunk)).await?;
    let sha256 = whole.reference.sha256.clone();
    let (base, patch) = store_objects(repository, chunk, whole, previous).await?;
    repository.store.monitor.update(|progress| {
        progress.records += count;
        progress.bytes += bytes;
    });
    Ok(ChunkRef { base, patch, sha256, last_key, ranks, reads })
}

/// Returns the chunk's base and patch.
async fn store_objects(
    repository: &Repository,
    chunk: Chunk,
    whole: Sealed,
    previous: Option<ChunkRef>,
) -> Result<(ObjectRef, Option<ObjectRef>)> {
    if repository.contains(&whole.reference).await? {
        return Ok((whole.reference, None));
    }
    if let Some(ChunkRef { base, patch, sha256, .. }) = previous {
        if let Some(patch) = patch.filter(|_| sha256 == whole.reference.sha256)
            && repository.contains(&base).await?
            && repository.contains(&patch).await?
        {
            return Ok((base, Some(patch)));
        }
        if let Some(old) = unless_damaged(repository.read::<Chunk>(&base).await)? {
            let patch = spawn_blocking(move || seal(&chunk::diff(&old, &chunk))).await?;
            if patch.reference.size * PATCH_GAIN <= whole.reference.size {
                return Ok((base, Some(repository.write(patch).await?)));
            }
        }
    }
    Ok((repository.upload(whole).await?, None))
}
