//! A repository: manifests, and the content-addressed objects that they share.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use thermocline_proto::v1::TieredRecord;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::format::{self, Chunk, ChunkRef, MAX_OBJECT_BYTES, ObjectRef, Page, Record, Sealed};
use crate::location::{Location, S3Access};
use crate::manifest::{BackupName, MANIFESTS, Manifest, PageList, PageRef, Shard, Summary};
use crate::progress::Monitor;
use crate::store::Store;
use crate::window::{WINDOW_BYTES, windowed_by};
use crate::{chunk, pin};

pub(crate) const MAX_MANIFEST_BYTES: u64 = 64 << 20;
const MANIFEST_WINDOW_BYTES: u64 = 8 << 20;
/// Each has a thread, and several copies of its chunk.
const WORKERS: usize = 3;
const MIN_WINDOW_BYTES: u64 = 3 << 20;

/// The backups at one URL. Clones share the connections and the bandwidth limit.
#[derive(Clone)]
pub struct Repository {
    pub(crate) store: Arc<Store>,
    bytes_per_second: Option<u64>,
    /// When the bandwidth limit has covered all transfers so far.
    paid_at: Arc<Mutex<Instant>>,
    workers: Arc<Semaphore>,
}

/// The content of a repository.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The complete backups, oldest first.
    pub backups: Vec<Summary>,
    /// One error for each damaged manifest.
    pub damaged: Vec<Error>,
}

impl Listing {
    /// The backups, if no manifest is damaged.
    ///
    /// # Errors
    /// The first damaged manifest.
    pub fn intact(self) -> Result<Vec<Summary>> {
        self.damaged.into_iter().next().map_or(Ok(self.backups), Err)
    }
}

impl Repository {
    /// Sends no request yet. `bytes_per_second` limits the uploads and downloads together.
    ///
    /// # Errors
    /// If the settings are unusable.
    pub fn open(
        location: Location,
        access: &S3Access,
        bytes_per_second: Option<u64>,
        monitor: Monitor,
    ) -> Result<Self> {
        let store = Arc::new(Store::open(location, access, monitor)?);
        Ok(Self {
            store,
            bytes_per_second,
            paid_at: Arc::new(Mutex::new(Instant::now())),
            workers: Arc::new(Semaphore::new(WORKERS)),
        })
    }

    /// How much to transfer concurrently. Under a bandwidth limit, more than a second's worth would only take memory.
    pub(crate) fn window_bytes(&self) -> u64 {
        self.bytes_per_second.filter(|rate| *rate > 0).unwrap_or(WINDOW_BYTES).clamp(MIN_WINDOW_BYTES, WINDOW_BYTES)
    }

    /// Reads all manifests.
    ///
    /// # Errors
    /// If the repository is unreachable, or has a newer format.
    pub async fn list(&self) -> Result<Listing> {
        let (mut listing, mut manifests) = (Listing::default(), self.manifests().await?);
        while let Some(manifest) = manifests.next().await {
            match manifest {
                Ok(manifest) => listing.backups.push(manifest.summary),
                Err(error) if error.is_damage() => listing.damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        listing.backups.sort_by_key(|backup| backup.started_at);
        Ok(listing)
    }

    /// Skips those that are deleted meanwhile, and continues after an error.
    pub(crate) async fn manifests(&self) -> Result<BoxStream<'static, Result<Manifest>>> {
        let mut jobs = Vec::new();
        for object in self.store.list(MANIFESTS).await?.objects {
            let name =
                object.location.filename().and_then(|file| file.strip_suffix(".json")?.parse::<BackupName>().ok());
            let repository = self.clone();
            jobs.extend(name.map(|name| Ok((object.size, async move { repository.manifest(&name).await }.boxed()))));
        }
        let manifests = windowed_by(MANIFEST_WINDOW_BYTES, stream::iter(jobs));
        Ok(manifests.filter(|manifest| std::future::ready(!matches!(manifest, Err(Error::NoBackup(_))))).boxed())
    }

    /// Deletes a backup's manifest. [`collect_garbage`](Self::collect_garbage) frees its space.
    ///
    /// # Errors
    /// If there is no such backup, a restore has pinned it, or the repository is unreachable.
    pub async fn delete(&self, name: &BackupName) -> Result<()> {
        self.store.head(&name.path()).await?.ok_or_else(|| self.no_backup(name))?;
        pin::ensure_unpinned(&self.store, name).await?;
        self.store.delete(&name.path()).await
    }

    fn no_backup(&self, name: &BackupName) -> Error {
        Error::NoBackup(format!("there is no complete backup {name}: {} is missing", self.store.url(&name.path())))
    }

    pub(crate) async fn pages_of(&self, shard: &Shard) -> Result<Vec<PageRef>> {
        match &shard.page_list {
            Some(list) => Ok(self.read::<PageList>(&list.object).await?.pages),
            None => Ok(shard.pages.clone()),
        }
    }

    pub(crate) async fn pages_of_each(&self, shards: &[Shard]) -> Result<Vec<Vec<PageRef>>> {
        let reads: Vec<_> = shards.iter().map(|shard| self.pages_of(shard).boxed()).collect();
        try_join_all(reads).await
    }

    pub(crate) async fn manifest(&self, name: &BackupName) -> Result<Manifest> {
        let bytes = match self.store.get(&name.path(), MAX_MANIFEST_BYTES).await {
            Err(Error::Missing(_)) => return Err(self.no_backup(name)),
            bytes => bytes?,
        };
        let mut manifest = Manifest::decode(&bytes, &self.store.url(&name.path()))?;
        // The file may have been copied or renamed.
        manifest.summary.name = name.clone();
        Ok(manifest)
    }

    /// The named backup, or else the newest. A damaged manifest could be the newest, so it is an error.
    pub(crate) async fn select(&self, name: Option<BackupName>) -> Result<Manifest> {
        let none = || Error::NoBackup(format!("{} has no complete backup", self.store.location));
        let name = match name {
            Some(name) => name,
            None => unambiguous_newest(self.list().await?.intact()?)?.ok_or_else(none)?,
        };
        self.manifest(&name).await
    }

    pub(crate) async fn contains(&self, object: &ObjectRef) -> Result<bool> {
        Ok(self.store.readable_size(&object.path()).await? == Some(object.size))
    }

    pub(crate) async fn contains_chunk(&self, chunk: &ChunkRef) -> Result<bool> {
        let Some(patch) = &chunk.patch else { return self.contains(&chunk.base).await };
        Ok(try_join(self.contains(&chunk.base), self.contains(patch)).await? == (true, true))
    }

    /// Uploads an object unless it exists.
    pub(crate) async fn write(&self, object: Sealed) -> Result<ObjectRef> {
        if self.contains(&object.reference).await? { Ok(object.reference) } else { self.upload(object).await }
    }

    pub(crate) async fn upload(&self, Sealed { reference, bytes }: Sealed) -> Result<ObjectRef> {
        self.pace(reference.size).await;
        self.store.put(&reference.path(), bytes).await?;
        self.store.monitor.update(|progress| progress.uploaded_bytes += reference.size);
        Ok(reference)
    }

    /// Downloads an object and verifies its checksum.
    pub(crate) async fn read<M: Message + Default + 'static>(&self, object: &ObjectRef) -> Result<M> {
        let sealed = self.download(object).await?;
        self.compute(move || format::unseal(&sealed)).await?.map_err(|problem| self.damaged(object, problem))
    }

    /// Does not verify the object.
    pub(crate) async fn download(&self, object: &ObjectRef) -> Result<Sealed> {
        let size = object.size.min(MAX_OBJECT_BYTES);
        self.pace(size).await;
        Ok(Sealed { reference: object.clone(), bytes: self.store.get(&object.path(), size).await? })
    }

    /// Runs CPU-bound work on a blocking thread.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let _worker = self.workers.acquire().await;
        Ok(spawn_blocking(work).await?)
    }

    pub(crate) fn read_pages(&self, pages: Vec<PageRef>) -> BoxStream<'static, Result<Page>> {
        let repository = self.clone();
        let jobs = stream::iter(pages).map(move |page| {
            let repository = repository.clone();
            Ok((format::page_weight(page.records), async move { repository.read::<Page>(&page.object).await }))
        });
        windowed_by(format::PAGE_WINDOW_BYTES, jobs)
    }

    pub(crate) async fn read_chunk(&self, chunk: ChunkRef) -> Result<Vec<TieredRecord>> {
        let records = match &chunk.patch {
            Some(patch) => {
                let (base, patch) = try_join(self.read::<Chunk>(&chunk.base), self.read::<Chunk>(patch)).await?;
                chunk::apply(base, patch)
            }
            None => self.read::<Chunk>(&chunk.base).await?.records,
        };
        if records.len() != chunk.ranks.len() || records.len() != chunk.reads.len() {
            return Err(self.damaged(&chunk.base, "its number of records differs from the index".to_owned()));
        }
        let placed = records.into_iter().zip(chunk.ranks).zip(chunk.reads);
        let tiered = |((record, rank), reads)| {
            let Record { key, value, expires_at_ms, r#type } = record;
            TieredRecord { key, value, rank, reads, expires_at_ms, r#type }
        };
        Ok(placed.map(tiered).collect())
    }

    fn damaged(&self, object: &ObjectRef, problem: String) -> Error {
        Error::Damaged { object: self.store.url(&object.path()), problem }
    }

    pub(crate) async fn pace(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second.filter(|rate| *rate > 0) else { return };
        let until = {
            let mut paid_at = self.paid_at.lock();
            *paid_at = Instant::now().max(*paid_at) + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *paid_at
        };
        tokio::time::sleep_until(until).await;
    }
}

/// A lost cluster that is re-created without its data goes on taking backups. Those must not hide the ones that have the data.
pub(crate) fn unambiguous_newest(mut backups: Vec<Summary>) -> Result<Option<BackupName>> {
    let Some(newest) = backups.pop() else { return Ok(None) };
    match backups.iter().rfind(|other| other.cluster_id != newest.cluster_id) {
        None => Ok(Some(newest.name)),
        Some(other) => Err(Error::Refused(format!(
            "the repository has backups of several clusters; name one, such as {} ({} records) or {} ({} records)",
            newest.name, newest.records, other.name, other.records
        ))),
    }
}
