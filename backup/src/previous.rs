//! The previous backup's shards, and their index, downloaded ahead of the chunks that are compared with it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::RemoteHandle;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::sync::OnceCell;

use crate::error::{Result, unless_damaged};
use crate::format::{ChunkRef, ObjectRef, PAGE_WINDOW_BYTES, Page, hex, page_weight};
use crate::manifest::{PageRef, Shard};
use crate::repository::Repository;
use crate::window::windowed;

const MAX_PAGES_AHEAD: usize = 16;

/// The shards of the previous backup. Clones share them.
#[derive(Clone)]
pub(crate) struct Previous {
    repository: Repository,
    shards: Arc<[Shard]>,
}

impl Previous {
    pub(crate) fn new(repository: &Repository, shards: Vec<Shard>) -> Self {
        Self { repository: repository.clone(), shards: shards.into() }
    }

    /// The objects that the manifest itself names.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let pages = self.shards.iter().flat_map(|shard| &shard.pages).map(|page| &page.object);
        self.shards.iter().flat_map(|shard| shard.objects()).chain(pages).map(|object| object.sha256.clone()).collect()
    }

    /// The shard that starts with `range` and ends within it, if it has an ETag.
    pub(crate) fn candidate(&self, range: &Range<Bytes>) -> Option<&Shard> {
        let start = hex(&range.start);
        let (before, rest) = self.shards.split_at(self.shard_number(&start));
        let is_aligned = before.last().map_or("", |shard| shard.end_key.as_str()) == start;
        rest.first().filter(|shard| is_aligned && !shard.etag.is_empty() && shard.end_key <= hex(&range.end))
    }

    /// The pages of a shard, and the size of its keys and values. `None` if one of its objects is unreadable.
    pub(crate) async fn reuse(&self, shard: &Shard) -> Result<Option<(Vec<PageRef>, u64)>> {
        let Some(pages) = unless_damaged(self.repository.pages_of(shard).await)? else { return Ok(None) };
        let (mut sizes, mut bytes) = (self.readable_sizes(pages.clone()), 0_u64);
        while let Some(size) = sizes.next().await {
            let Some(size) = unless_damaged(size)?.flatten() else { return Ok(None) };
            bytes += size;
        }
        self.repository.store.monitor.update(|progress| {
            progress.records += shard.records();
            progress.bytes += bytes;
        });
        Ok(Some((pages, bytes)))
    }

    /// For each chunk, the size of its keys and values if it is readable.
    fn readable_sizes(&self, pages: Vec<PageRef>) -> BoxStream<'static, Result<Option<u64>>> {
        let repository = self.repository.clone();
        let chunks = repository.read_pages(pages).map_ok(|page| stream::iter(page.chunks).map(Result::<ChunkRef>::Ok));
        windowed(chunks.try_flatten().map_ok(move |chunk: ChunkRef| {
            let repository = repository.clone();
            (0_u64, async move { repository.contains_chunk(&chunk).await.map(|found| found.then_some(chunk.bytes)) })
        }))
    }

    fn shard_number(&self, hex_key: &str) -> usize {
        self.shards.partition_point(|shard| shard.end_key.as_str() <= hex_key)
    }
}

pub(crate) struct PreviousIndex {
    previous: Previous,
    /// The number of the shard that has `pages`.
    shard: Option<usize>,
    pages: Vec<PageRef>,
    /// The current page and the next ones by number, each with its download.
    window: BTreeMap<usize, (Arc<PreviousPage>, RemoteHandle<()>)>,
}

impl PreviousIndex {
    pub(crate) const fn new(previous: Previous) -> Self {
        Self { previous, shard: None, pages: Vec::new(), window: BTreeMap::new() }
    }

    /// The page in which a key would be.
    pub(crate) async fn page_of(&mut self, key: &[u8]) -> Result<Option<Arc<PreviousPage>>> {
        let key = hex(key);
        let number = self.previous.shard_number(&key);
        let Some(shard) = self.previous.shards.get(number) else { return Ok(None) };
        if self.shard != Some(number) {
            self.pages = unless_damaged(self.previous.repository.pages_of(shard).await)?.unwrap_or_default();
            self.shard = Some(number);
            self.window.clear();
        }
        let number = self.pages.partition_point(|page| page.last_key < key);
        self.prefetch_from(number);
        Ok(self.window.get(&number).map(|(page, _)| Arc::clone(page)))
    }

    fn prefetch_from(&mut self, first: usize) {
        let (mut old, mut bytes) = (std::mem::take(&mut self.window), 0);
        for (number, page) in self.pages.iter().enumerate().skip(first).take(MAX_PAGES_AHEAD) {
            bytes += page_weight(page.records);
            if bytes > PAGE_WINDOW_BYTES && number > first + 1 {
                break;
            }
            self.window.insert(
                number,
                old.remove(&number).unwrap_or_else(|| prefetch(&self.previous.repository, &page.object)),
            );
        }
    }
}

/// If the download fails or is cancelled, the first job that needs the page repeats it.
fn prefetch(repository: &Repository, object: &ObjectRef) -> (Arc<PreviousPage>, RemoteHandle<()>) {
    let page = Arc::new(PreviousPage { repository: repository.clone(), object: object.clone(), page: OnceCell::new() });
    let shared = Arc::clone(&page);
    let (task, handle) = async move { drop(shared.chunks().await) }.remote_handle();
    tokio::spawn(task);
    (page, handle)
}

pub(crate) struct PreviousPage {
    repository: Repository,
    object: ObjectRef,
    page: OnceCell<Page>,
}

impl PreviousPage {
    /// The chunk in which a key would be.
    pub(crate) async fn chunk_of(&self, key: &[u8]) -> Result<Option<ChunkRef>> {
        Ok(self.chunks().await?.iter().find(|chunk| *chunk.last_key >= *key).cloned())
    }

    /// Empty if the page is unreadable.
    async fn chunks(&self) -> Result<&[ChunkRef]> {
        let read = || async {
            unless_damaged(self.repository.read::<Page>(&self.object).await).map(Option::unwrap_or_default)
        };
        Ok(&self.page.get_or_try_init(read).await?.chunks)
    }
}
