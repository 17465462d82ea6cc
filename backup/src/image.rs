//! The records that a restore loads: a backup's snapshots, then its overlay, then any later changes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};

use crate::error::Result;
use crate::format::{ChunkRef, Page, TOMBSTONE, hex, unhex};
use crate::manifest::{Manifest, PageRef};
use crate::merge::{self, Batches};
use crate::ranges::{self, RangeSet};
use crate::repository::Repository;
use crate::sorter::Sorted;
use crate::window::{windowed, windowed_by};
use crate::{chunk, format};

const SAMPLE_BYTES: u64 = 1 << 20;
/// Of a larger index, only the manifest is sampled.
const MAX_SAMPLED_PAGES: usize = 2048;

type Pages = BoxStream<'static, Result<PageRef>>;

/// A page or a page list in the manifest.
struct Part<'a> {
    last_key: &'a str,
    records: u64,
    pages: usize,
}

pub(crate) struct Image {
    pub manifest: Manifest,
    repository: Repository,
    changes: Sorted,
}

/// Some neighbouring records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub last_key: Bytes,
    /// Of the keys and values.
    pub bytes: u64,
    pub records: u64,
}

impl Image {
    pub(crate) fn new(repository: &Repository, manifest: Manifest) -> Self {
        Self { manifest, repository: repository.clone(), changes: Sorted::default() }
    }

    /// Sets the changes since the backup's cut.
    pub(crate) fn with_changes(self, changes: Sorted) -> Self {
        Self { changes, ..self }
    }

    /// Verifies each object before it yields a record of it. No batch is empty.
    pub(crate) fn records(&self, range: Range<Bytes>) -> Batches {
        self.shared_records(range, 1)
    }

    /// [`records`](Self::records) for one of several concurrent `readers`.
    pub(crate) fn shared_records(&self, range: Range<Bytes>, readers: u64) -> Batches {
        // Decoding takes a second copy.
        let window = self.repository.window_bytes() / 2 / readers;
        let mut records = self.download(self.snapshot_pages(&range), range.clone(), window);
        if let Some(overlay) = &self.manifest.overlay {
            let (base, changes) =
                (records, self.download(covering(&overlay.changes, &range), range.clone(), window / 2));
            let deleted =
                range_set(self.download(covering(&overlay.deleted_ranges, &ranges::all()), ranges::all(), window));
            let applied = deleted.map_ok(move |deleted| merge::apply(base, Arc::new(deleted), changes));
            records = applied.try_flatten_stream().boxed();
        }
        self.changes.apply_to(records, range)
    }

    pub(crate) fn highest_version(&self) -> u64 {
        let snapshots = self.manifest.shards.iter().map(|shard| shard.highest_version);
        let cut = self.manifest.cut.iter().flat_map(|cut| cut.positions().positions);
        snapshots.chain(cut).fold(self.changes.highest_position, u64::max)
    }

    pub(crate) async fn verify_heat(&self) -> Result<()> {
        let objects: Vec<_> = self.manifest.shards.iter().map(|shard| shard.heat.clone()).collect();
        let repository = self.repository.clone();
        let mut reads = windowed(stream::iter(objects).map(move |object| {
            let repository = repository.clone();
            Ok((object.size, async move { repository.read::<Bytes>(&object).await }))
        }));
        while reads.try_next().await?.is_some() {}
        Ok(())
    }

    /// The end and the heat digest of the source's shard with this key.
    pub(crate) async fn heat_at(&self, key: &[u8]) -> Result<Option<(Bytes, Bytes)>> {
        let key = hex(key);
        let Some(shard) = self.manifest.shards.iter().find(|shard| key < shard.end_key) else { return Ok(None) };
        let digest = self.repository.read::<Bytes>(&shard.heat).await?;
        Ok(Some((unhex(&shard.end_key), digest)))
    }

    /// Ascending keys, with an estimate of the bytes near each.
    pub(crate) async fn sizes(&self) -> Result<Vec<(Bytes, u64)>> {
        let pages: usize = self.parts().map(|part| part.pages).sum();
        if pages > MAX_SAMPLED_PAGES {
            // Pages have about the same size.
            let step = pages / MAX_SAMPLED_PAGES;
            let bytes = self.manifest.summary.bytes / pages.div_ceil(step) as u64;
            let keys = self.parts().flat_map(|part| std::iter::repeat_n(part.last_key, part.pages));
            return Ok(keys.step_by(step).map(|key| (unhex(key), bytes)).collect());
        }
        let samples = self.samples(ranges::all()).await?;
        Ok(samples.into_iter().map(|sample| (sample.last_key, sample.bytes)).collect())
    }

    /// Estimates the distribution of the data from the index, in ascending order. It errs upwards: overwritten and individually
    /// deleted records still count. A chunk that ends beyond the range is left out.
    pub(crate) async fn samples(&self, range: Range<Bytes>) -> Result<Vec<Sample>> {
        let mut samples = self.sample_index(self.snapshot_pages(&range), &range).await?;
        if let Some(overlay) = &self.manifest.overlay {
            let window = self.repository.window_bytes();
            let deleted =
                range_set(self.download(covering(&overlay.deleted_ranges, &ranges::all()), ranges::all(), window))
                    .await?;
            samples.retain(|sample| !deleted.contains(&sample.last_key));
            samples.extend(self.sample_index(covering(&overlay.changes, &range), &range).await?);
        }
        samples.retain(|sample| range.contains(&sample.last_key) && !self.changes.deleted.contains(&sample.last_key));
        let (mut entries, mut sample) = (self.changes.entries(range), Sample::default());
        while let Some(batch) = entries.try_next().await? {
            for record in batch.iter().filter(|record| record.r#type != TOMBSTONE) {
                sample.last_key = Bytes::copy_from_slice(&record.key);
                sample.bytes += chunk::payload(record);
                sample.records += 1;
                if sample.bytes >= SAMPLE_BYTES {
                    samples.push(std::mem::take(&mut sample));
                }
            }
        }
        samples.extend((sample.records > 0).then_some(sample));
        samples.sort_by(|left, right| left.last_key.cmp(&right.last_key));
        Ok(samples)
    }

    /// The first key after so many index pages of the snapshots. A page list counts as one.
    pub(crate) fn key_after_pages(&self, pages: u64) -> Bytes {
        let last = self.parts().take(pages as usize).last();
        last.map_or_else(Bytes::new, |page| unhex(&format!("{}00", page.last_key)))
    }

    /// The number of index pages that have only earlier keys.
    pub(crate) fn pages_before(&self, key: &[u8]) -> u64 {
        let key = hex(key);
        self.parts().take_while(|page| page.last_key < key.as_str()).count() as u64
    }

    /// The records of the index pages that end among `keys`.
    pub(crate) fn estimate_records(&self, keys: &RangeSet) -> u64 {
        self.parts().filter(|page| keys.contains(&unhex(page.last_key))).map(|page| page.records).sum()
    }

    fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        self.manifest.shards.iter().flat_map(|shard| {
            let pages =
                shard.pages.iter().map(|page| Part { last_key: &page.last_key, records: page.records, pages: 1 });
            let list = shard.page_list.as_ref();
            pages.chain(list.map(|list| Part { last_key: &list.last_key, records: list.records, pages: list.pages }))
        })
    }

    /// The pages that can have a key in `range`. One page list is in memory at a time.
    fn snapshot_pages(&self, range: &Range<Bytes>) -> Pages {
        let shards = ranges::covering(&self.manifest.shards, range, |shard| unhex(&shard.end_key)).to_vec();
        let (repository, range) = (self.repository.clone(), range.clone());
        let lists = stream::iter(shards).then(move |shard| {
            let (repository, range) = (repository.clone(), range.clone());
            async move { repository.pages_of(&shard).await.map(|pages| covering(&pages, &range)) }
        });
        lists.try_flatten().boxed()
    }

    async fn sample_index(&self, pages: Pages, range: &Range<Bytes>) -> Result<Vec<Sample>> {
        let (mut chunks, mut samples) = (self.chunks(pages, range.clone()), Vec::new());
        while let Some(ChunkRef { last_key, bytes, ranks, .. }) = chunks.try_next().await? {
            samples.push(Sample { last_key: last_key.into(), bytes, records: ranks.len() as u64 });
        }
        Ok(samples)
    }

    /// The index entries for a range. The sizes that an older index lacks are estimated.
    fn chunks(&self, pages: Pages, range: Range<Bytes>) -> BoxStream<'static, Result<ChunkRef>> {
        let record_bytes = self.manifest.summary.bytes / self.manifest.summary.records.max(1);
        let repository = self.repository.clone();
        let jobs = pages.map_ok(move |page| {
            let repository = repository.clone();
            (format::page_weight(page.records), async move { repository.read::<Page>(&page.object).await })
        });
        let entries = windowed_by(format::PAGE_WINDOW_BYTES, jobs).map_ok(move |page: Page| {
            let mut chunks = ranges::covering(&page.chunks, &range, |chunk| chunk.last_key.clone().into()).to_vec();
            for chunk in chunks.iter_mut().filter(|chunk| chunk.bytes == 0) {
                chunk.bytes = chunk.base.size.max(record_bytes * chunk.ranks.len() as u64);
            }
            stream::iter(chunks).map(Result::<ChunkRef>::Ok)
        });
        entries.try_flatten().boxed()
    }

    fn download(&self, pages: Pages, range: Range<Bytes>, window_bytes: u64) -> Batches {
        let repository = self.repository.clone();
        let jobs = self.chunks(pages, range.clone()).map_ok(move |entry| {
            let repository = repository.clone();
            let weight = entry.bytes + entry.ranks.len() as u64 * chunk::RECORD_OVERHEAD;
            (weight, async move { repository.read_chunk(entry).await })
        });
        merge::within(windowed_by(window_bytes, jobs), range)
    }
}

fn covering(pages: &[PageRef], range: &Range<Bytes>) -> Pages {
    let pages = ranges::covering(pages, range, |page| unhex(&page.last_key)).to_vec();
    stream::iter(pages).map(Ok).boxed()
}

async fn range_set(mut batches: Batches) -> Result<RangeSet> {
    let mut set = RangeSet::default();
    while let Some(batch) = batches.try_next().await? {
        batch.into_iter().for_each(|record| set.insert(record.key..record.value));
    }
    Ok(set)
}
