//! Restores or verifies a backup. Both only read the repository, and check each object before they use it.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use thermocline_proto::VERSION_FLOOR_METADATA;
use thermocline_proto::v1::{self, TieredRecord};

use crate::chunk;
use crate::cluster::{Client, Cluster, header};
use crate::error::Result;
use crate::format::Page;
use crate::manifest::{BackupName, Summary};
use crate::progress::percent;
use crate::repository::Repository;
use crate::versions;

/// One load is one Raft entry, and at most one SST file in each slower tier.
const LOAD_BYTES: u64 = 4 << 20;
const CONCURRENT_DOWNLOADS: usize = 3;

/// Restores a backup into an empty cluster, or resumes its restore. Without a name, that is the backup whose restore is unfinished,
/// or else the newest.
///
/// # Errors
/// If the cluster has other data, an object is missing or damaged, or the cluster or the repository fails for too long.
pub async fn restore(cluster: &Cluster, repository: &Repository, name: Option<BackupName>) -> Result<Summary> {
    let description = cluster.describe().await?;
    let unfinished = description.restore.as_ref().filter(|state| !state.done);
    let manifest = repository.select(name.or_else(|| unfinished?.backup_name.parse().ok())).await?;
    let highest_version = manifest.shards.iter().map(|shard| shard.highest_version).max().unwrap_or(0);
    let version_floor = versions::floor(highest_version, manifest.summary.started_at, Timestamp::now());
    let run = Run { cluster, repository, summary: &manifest.summary, header: header(&description), version_floor };
    let send = |mut client: Client, message| async move {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert(VERSION_FLOOR_METADATA, version_floor.into());
        client.begin_restore(request).await
    };
    let loaded = cluster.call("start the restore", run.request(0, false), send).await?.pages;
    let mut pages = 0;
    for shard in &manifest.shards {
        let heat: Bytes = repository.read(&shard.heat).await?;
        for page in &shard.pages {
            pages += 1;
            if pages <= loaded {
                count(repository, run.summary, page.records);
            } else {
                Box::pin(run.load_page(repository.read(&page.object).await?, &heat)).await?;
                // Another process has finished this restore, and clients may have deleted records since.
                if run.advance(pages, false).await?.done {
                    return Ok(run.summary.clone());
                }
            }
        }
    }
    run.advance(pages, true).await?;
    Ok(manifest.summary)
}

/// Reads a backup as a restore would, without a cluster. Default: the newest.
///
/// # Errors
/// If an object is missing or damaged, or the repository fails for too long.
pub async fn verify(repository: &Repository, name: Option<BackupName>) -> Result<Summary> {
    let manifest = repository.select(name).await?;
    for shard in &manifest.shards {
        repository.read::<Bytes>(&shard.heat).await?;
        for page in &shard.pages {
            let mut chunks = pin!(chunks(repository, repository.read(&page.object).await?));
            while let Some(records) = chunks.try_next().await? {
                count(repository, &manifest.summary, records.len() as u64);
            }
        }
    }
    Ok(manifest.summary)
}

pub(crate) fn chunks(repository: &Repository, page: Page) -> impl Stream<Item = Result<Vec<TieredRecord>>> + Send {
    stream::iter(page.chunks).map(|chunk| repository.read_chunk(chunk)).buffered(CONCURRENT_DOWNLOADS)
}

fn count(repository: &Repository, backup: &Summary, records: u64) {
    repository.store.monitor.update(|progress| {
        progress.records += records;
        progress.percent = percent(progress.records, backup.records);
    });
}

struct Run<'a> {
    cluster: &'a Cluster,
    repository: &'a Repository,
    summary: &'a Summary,
    header: Option<v1::BackupHeader>,
    version_floor: u64,
}

impl Run<'_> {
    fn request(&self, pages: u64, done: bool) -> v1::RestoreRequest {
        let (backup_name, backup_id) = (self.summary.name.to_string(), self.summary.id.clone());
        let state = Some(v1::RestoreState { backup_name, backup_id, pages, done });
        v1::RestoreRequest { header: self.header.clone(), state }
    }

    async fn advance(&self, pages: u64, done: bool) -> Result<v1::RestoreState> {
        let send = |mut client: Client, request| async move { client.advance_restore(request).await };
        self.cluster.call("store the restore's progress", self.request(pages, done), send).await
    }

    /// The heat goes with the first load of each page. Later splits and moves take it along.
    async fn load_page(&self, page: Page, heat: &Bytes) -> Result<()> {
        let (mut batch, mut bytes, mut heat) = (Vec::new(), 0, heat.clone());
        let mut chunks = pin!(chunks(self.repository, page));
        while let Some(records) = chunks.try_next().await? {
            for record in records {
                if bytes + chunk::weight(&record) > LOAD_BYTES && !batch.is_empty() {
                    self.load(std::mem::take(&mut batch), std::mem::take(&mut heat)).await?;
                    bytes = 0;
                }
                bytes += chunk::weight(&record);
                batch.push(record);
            }
        }
        self.load(batch, heat).await
    }

    /// Takes one call for each shard that the records span.
    async fn load(&self, records: Vec<TieredRecord>, heat: Bytes) -> Result<()> {
        let mut request =
            v1::LoadRecordsRequest { header: self.header.clone(), records, version_floor: self.version_floor, heat };
        while !request.records.is_empty() {
            let send = |mut client: Client, request| async move { client.load_records(request).await };
            let loaded = self.cluster.call("load records", request.clone(), send).await?.records;
            request.records.drain(..request.records.len().min(loaded as usize));
            count(self.repository, self.summary, loaded);
        }
        Ok(())
    }
}
