//! Stores sorted records as chunks and index pages, reusing those of the previous backup. Uploads overlap across pages and shards.
//!
//! Scattered writes touch every chunk, so a changed chunk is stored as a patch to an earlier one. A patch always applies to a whole
//! chunk, never to another patch.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, try_join, try_join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use prost::Message;
use thermocline_proto::v1::{ExportEnd, TieredRecord};
use tokio::sync::Mutex;

use crate::capture::Piece;
use crate::chunk::{self, Chunker};
use crate::error::{Result, unless_damaged};
use crate::format::{
    Chunk, ChunkRef, MAX_OBJECT_BYTES, ObjectRef, PAGE_WINDOW_BYTES, Page, Record, Sealed, decode, hex, page_weight,
    seal, unseal,
};
use crate::manifest::{Overlay, PageList, PageListRef, PageRef, Shard};
use crate::merge::Batches;
use crate::previous::{Previous, PreviousIndex, PreviousPage};
use crate::ranges;
use crate::repository::Repository;
use crate::sorter::Sorted;
use crate::window::{Budget, Reservation, windowed, windowed_by};

const CHUNKS_PER_PAGE: usize = 64;
/// After so many bytes of page references, each further shard gets a page list.
const MAX_INLINE_BYTES: usize = 4 << 20;
/// A smaller shard is always read: that overlaps with other uploads, and a check of its objects does not.
const REUSE_FROM_BYTES: u64 = 4 << 20;
/// A patch is used if the whole chunk is at least this many times as large.
const PATCH_GAIN: u64 = 2;
/// A smaller patch is uploaded without a lookup, which would take as long.
const LOOKUP_FROM_BYTES: u64 = 128 << 10;

type Pieces<Data, End> = BoxStream<'static, Result<Piece<Data, End>>>;
/// Each with the size of its keys and values.
type ShardsByStart = BTreeMap<Bytes, (Shard, u64)>;
type Job<Data> = Result<(u64, BoxFuture<'static, Result<Piece<Data, Shard>>>)>;

#[derive(Clone)]
pub(crate) struct ShardWriter {
    repository: Repository,
    /// Whether an object may exist already, so that a lookup can save its upload.
    may_exist: bool,
    /// The names of the previous backup's index pages and heat digests.
    known: Arc<BTreeSet<String>>,
    budget: Budget,
    /// The size of the page references of all shards so far.
    reference_bytes: Arc<AtomicUsize>,
}

impl ShardWriter {
    pub(crate) fn new(repository: &Repository, may_exist: bool) -> Self {
        Self {
            repository: repository.clone(),
            may_exist,
            known: Arc::default(),
            budget: Budget::new(repository.window_bytes()),
            reference_bytes: Arc::default(),
        }
    }

    /// Returns the shards, and the size of their keys and values. No key is in two lanes.
    pub(crate) async fn write_shards(
        &self,
        previous: &Previous,
        lanes: Vec<Pieces<Vec<TieredRecord>, ExportEnd>>,
    ) -> Result<(Vec<Shard>, u64)> {
        let writer = Self { known: Arc::new(previous.names()), ..self.clone() };
        let mut writes = Vec::new();
        for pieces in lanes {
            writes.push(writer.assemble(writer.store_pages(writer.store_chunks(previous.clone(), pieces))).boxed());
        }
        let shards: ShardsByStart = try_join_all(writes).await?.into_iter().flatten().collect();
        let (shards, sizes): (Vec<Shard>, Vec<u64>) = shards.into_values().unzip();
        Ok((shards, sizes.iter().sum()))
    }

    async fn assemble(&self, mut stored: Pieces<(PageRef, u64), Shard>) -> Result<ShardsByStart> {
        let mut shards = ShardsByStart::new();
        let (mut start, mut pages, mut bytes) = (Bytes::new(), Vec::new(), 0);
        while let Some(piece) = stored.try_next().await? {
            match piece {
                Piece::Begin(range) => {
                    shards.retain(|start, _| !range.contains(start));
                    (start, pages, bytes) = (range.start, Vec::new(), 0);
                }
                Piece::Data((page, size)) => {
                    pages.push(page);
                    bytes += size;
                }
                Piece::Reused(stored, size) => (pages, bytes) = (stored, size),
                Piece::End(mut shard) => {
                    if bytes < REUSE_FROM_BYTES {
                        shard.etag.clear();
                    }
                    let shard = self.attach(shard, std::mem::take(&mut pages)).await?;
                    shards.insert(start.clone(), (shard, bytes));
                }
            }
        }
        Ok(shards)
    }

    /// Gives a shard its pages: inline while the backup is small, because earlier releases read only those.
    pub(crate) async fn attach(&self, shard: Shard, pages: Vec<PageRef>) -> Result<Shard> {
        let Some(last_key) = pages.last().map(|page| page.last_key.clone()) else { return Ok(shard) };
        let list = PageList { pages };
        let size = list.encoded_len();
        // An oversized object could not be read. The margin is for what compression may add.
        let is_oversized = size as u64 > MAX_OBJECT_BYTES / 2;
        if self.reference_bytes.fetch_add(size, Ordering::Relaxed) + size <= MAX_INLINE_BYTES || is_oversized {
            return Ok(Shard { pages: list.pages, ..shard });
        }
        let records: u64 = list.pages.iter().map(|page| page.records).sum();
        let object = Box::pin(self.store_metadata(seal(&list))).await?;
        Ok(Shard { page_list: Some(PageListRef { object, last_key, pages: list.pages.len(), records }), ..shard })
    }

    /// `None` if nothing has changed.
    pub(crate) async fn write_overlay(&self, sorted: &Sorted) -> Result<Option<Overlay>> {
        let mut deleted = Vec::new();
        for range in sorted.deleted.iter() {
            deleted.push(TieredRecord { key: range.start, value: range.end, ..TieredRecord::default() });
        }
        let (writer, deleted) = (Self { may_exist: false, ..self.clone() }, stream::iter([Ok(deleted)]).boxed());
        let (deleted_ranges, changes) =
            try_join(writer.write_run(deleted), writer.write_run(sorted.entries(ranges::all()))).await?;
        Ok((!changes.is_empty() || !deleted_ranges.is_empty()).then_some(Overlay { deleted_ranges, changes }))
    }

    async fn write_run(&self, batches: Batches) -> Result<Vec<PageRef>> {
        // Any piece but data ends the last chunk and page.
        let pieces = batches.map_ok(Piece::Data).chain(stream::iter([Ok(Piece::Begin(ranges::all()))])).boxed();
        let previous = Previous::new(&self.repository, Vec::new());
        let (mut stored, mut pages) = (self.store_pages(self.store_chunks(previous, pieces)), Vec::new());
        while let Some(piece) = stored.try_next().await? {
            if let Piece::Data((page, _)) = piece {
                pages.push(page);
            }
        }
        Ok(pages)
    }

    fn store_chunks(
        &self,
        previous: Previous,
        pieces: Pieces<Vec<TieredRecord>, ExportEnd>,
    ) -> Pieces<ChunkRef, Shard> {
        let (writer, mut chunker) = (self.clone(), Chunker::default());
        let index = Arc::new(Mutex::new(PreviousIndex::new(previous)));
        let jobs = pieces.map_ok(move |mut piece| {
            let chunks: Vec<Vec<TieredRecord>> = match &mut piece {
                Piece::Data(records) => records.drain(..).filter_map(|record| chunker.push(record)).collect(),
                _ => chunker.finish().into_iter().collect(),
            };
            let mut jobs = Vec::new();
            for records in chunks {
                jobs.push(writer.clone().admit_chunk(records, Arc::clone(&index)).boxed());
            }
            let boundary: Option<Job<ChunkRef>> = match piece {
                Piece::Begin(range) => Some(pass(Piece::Begin(range))),
                Piece::Reused(pages, bytes) => Some(pass(Piece::Reused(pages, bytes))),
                Piece::Data(_) => None,
                Piece::End(end) => Some(Ok((0, writer.clone().store_heat(end).map_ok(Piece::End).boxed()))),
            };
            stream::iter(jobs).buffered(1).chain(stream::iter(boundary))
        });
        windowed(jobs.try_flatten())
    }

    /// Waits for the memory of the chunk and of its predecessor.
    async fn admit_chunk(self, records: Vec<TieredRecord>, index: Arc<Mutex<PreviousIndex>>) -> Job<ChunkRef> {
        let previous = index.lock().await.page_of(middle_key(&records)).await?;
        let weight: u64 = records.iter().map(chunk::weight).sum();
        let memory = self.budget.clone().reserve(2 * weight).await;
        Ok((0, self.store_chunk(records, previous, memory).map_ok(Piece::Data).boxed()))
    }

    fn store_pages(&self, pieces: Pieces<ChunkRef, Shard>) -> Pieces<(PageRef, u64), Shard> {
        let (writer, mut chunks) = (self.clone(), Vec::<ChunkRef>::new());
        let jobs = pieces.map_ok(move |piece| {
            let boundary: Option<Job<(PageRef, u64)>> = match piece {
                Piece::Begin(range) => Some(pass(Piece::Begin(range))),
                Piece::Reused(pages, bytes) => Some(pass(Piece::Reused(pages, bytes))),
                Piece::End(shard) => Some(pass(Piece::End(shard))),
                Piece::Data(chunk) => {
                    chunks.push(chunk);
                    None
                }
            };
            let mut jobs: Vec<Job<(PageRef, u64)>> = Vec::new();
            if chunks.len() == CHUNKS_PER_PAGE || (boundary.is_some() && !chunks.is_empty()) {
                let page = Page { chunks: std::mem::take(&mut chunks) };
                let weight = page_weight(page.records());
                jobs.push(Ok((weight, writer.clone().store_page(page).map_ok(Piece::Data).boxed())));
            }
            jobs.extend(boundary);
            stream::iter(jobs)
        });
        windowed_by(PAGE_WINDOW_BYTES, jobs.try_flatten())
    }

    /// Returns the shard without its pages.
    async fn store_heat(self, end: ExportEnd) -> Result<Shard> {
        let heat = self.store_metadata(seal(&end.heat)).await?;
        Ok(Shard {
            end_key: hex(&end.next_key),
            highest_version: end.highest_version,
            heat,
            etag: end.etag,
            ..Shard::default()
        })
    }

    /// Also returns the size of the page's keys and values.
    async fn store_page(self, page: Page) -> Result<(PageRef, u64)> {
        let last_key = page.chunks.last().map(|chunk| hex(&chunk.last_key)).unwrap_or_default();
        let (records, bytes) = (page.records(), page.chunks.iter().map(|chunk| chunk.bytes).sum::<u64>());
        let sealed = self.repository.compute(move || seal(&page)).await?;
        Ok((PageRef { object: self.store_metadata(sealed).await?, last_key, records }, bytes))
    }

    /// Verifies an object before it reuses it. It is small, and a damaged page would also stop garbage collection.
    async fn store_metadata(&self, object: Sealed) -> Result<ObjectRef> {
        if self.known.contains(&object.reference.sha256)
            && let Some(stored) = unless_damaged(self.repository.download(&object.reference).await)?
            && stored.bytes == object.bytes
        {
            return Ok(object.reference);
        }
        self.repository.upload(object).await
    }

    /// Holds only compressed data while it waits for the repository.
    async fn store_chunk(
        self,
        records: Vec<TieredRecord>,
        previous: Option<Arc<PreviousPage>>,
        mut memory: Reservation,
    ) -> Result<ChunkRef> {
        let middle_key = middle_key(&records).to_vec();
        let last_key = records.last().map(|record| record.key.to_vec()).unwrap_or_default();
        let (ranks, reads) = records.iter().map(|record| (record.rank, record.reads)).unzip();
        let bytes: u64 = records.iter().map(chunk::payload).sum();
        let count = records.len() as u64;
        let unplaced =
            |TieredRecord { key, value, expires_at_ms, r#type, .. }| Record { key, value, expires_at_ms, r#type };
        let records = records.into_iter().map(unplaced).collect();
        let chunk = Chunk { records, dropped: Vec::new() };
        let whole = self.repository.compute(move || seal(&chunk)).await?;
        let ObjectRef { sha256, size } = whole.reference.clone();
        let previous = match previous {
            Some(page) => page.chunk_of(&middle_key).await?,
            None => None,
        };
        let base_size = previous.as_ref().filter(|old| old.sha256 != sha256).map_or(0, |old| old.base.size);
        memory.shrink_to(size + base_size);
        let repository = &self.repository;
        let (base, patch) = match previous {
            Some(old) if old.sha256 != sha256 => store_revision(repository, whole, old.base, memory).await?,
            Some(old) if repository.contains_chunk(&old).await? => (old.base, old.patch),
            _ if self.may_exist => (repository.write(whole).await?, None),
            _ => (repository.upload(whole).await?, None),
        };
        self.repository.store.monitor.update(|progress| {
            progress.records += count;
            progress.bytes += bytes;
        });
        Ok(ChunkRef { base, patch, sha256, last_key, ranks, reads, bytes })
    }
}

/// A job that only keeps a piece's place in the order.
fn pass<Data: Send + 'static>(piece: Piece<Data, Shard>) -> Job<Data> {
    Ok((0, ready(Ok(piece)).boxed()))
}

fn middle_key(chunk: &[TieredRecord]) -> &[u8] {
    &chunk[chunk.len() / 2].key
}

/// Returns the base and patch of a chunk that differs from its predecessor.
async fn store_revision(
    repository: &Repository,
    whole: Sealed,
    base: ObjectRef,
    mut memory: Reservation,
) -> Result<(ObjectRef, Option<ObjectRef>)> {
    let download = async { unless_damaged(repository.download(&base).await) };
    let (exists, old) = try_join(repository.contains(&whole.reference), download).await?;
    if exists {
        return Ok((whole.reference, None));
    }
    let new = whole.clone();
    let Some(patch) = repository.compute(move || small_patch(&old?, &new)).await? else {
        memory.shrink_to(whole.reference.size);
        return Ok((repository.upload(whole).await?, None));
    };
    drop(whole);
    memory.shrink_to(patch.reference.size);
    let is_small = patch.reference.size < LOOKUP_FROM_BYTES;
    Ok((base, Some(if is_small { repository.upload(patch).await? } else { repository.write(patch).await? })))
}

/// `None` if the base is damaged, or a patch would save too little.
fn small_patch(base: &Sealed, new: &Sealed) -> Option<Sealed> {
    let patch = seal(&chunk::diff(&unseal(base).ok()?, &decode(new).ok()?));
    (patch.reference.size * PATCH_GAIN <= new.reference.size).then_some(patch)
}
