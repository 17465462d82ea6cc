//! Takes a backup. It walks the key space, and each export starts where the last one ended, so splits and merges leave no gap.

use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use tonic::Status;

use crate::cluster::{Client, Cluster, header, in_time};
use crate::error::{Error, Result, chain};
use crate::lock::{Lock, Mode};
use crate::manifest::{BackupName, Manifest, PageRef, Shard, Summary};
use crate::progress::{Failure, Progress, percent};
use crate::repository::{MAX_MANIFEST_BYTES, Repository};
use crate::shard_writer::ShardWriter;

/// How often the export of one shard may break off and start again from a new snapshot.
const MAX_RESTARTS: u32 = 10;
const LOCK_POLL: Duration = Duration::from_secs(2);

/// The backup to take.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct BackupRequest {
    /// Must be unused in the repository.
    pub name: BackupName,
    /// Unique. Repeating a request whose backup is complete returns that backup.
    pub id: String,
    /// Names the lock in the repository. No two running operations may have the same one. Default: the id.
    pub holder: String,
    /// The BackupSchedule whose retention applies.
    pub schedule: Option<String>,
}

impl BackupRequest {
    /// A backup that belongs to no schedule.
    #[must_use]
    pub fn new(name: BackupName, id: String) -> Self {
        Self { name, holder: id.clone(), id, schedule: None }
    }
}

/// Takes a backup. If it fails or is dropped, the next one reuses its uploads.
///
/// # Errors
/// If the name is taken, a restore is unfinished, or the cluster or the repository fails for too long.
pub async fn back_up(
    cluster: &Cluster,
    repository: &Repository,
    request: &BackupRequest,
    clock: fn() -> Timestamp,
) -> Result<Summary> {
    let description = cluster.describe().await?;
    if let Some(restore) = description.restore.as_ref().filter(|restore| !restore.done) {
        let name = &restore.backup_name;
        return Err(Error::Refused(format!(
            "the restore of backup {name} into this cluster is unfinished; resume it first"
        )));
    }
    let run = Run { cluster, repository, request, description };
    let lock = Lock::new(&repository.store, Mode::Shared, &request.holder);
    let summary = match run.existing().await? {
        Some(summary) => summary,
        None => lock.during(Box::pin(run.write(&lock, clock))).await?,
    };
    let started_at_seconds = summary.started_at.as_second();
    let report = v1::RecordBackupRequest { header: header(&run.description), started_at_seconds };
    let send = |mut client: Client, request| async move { client.record_backup(request).await };
    if let Err(error) = cluster.call("report the backup", report, send).await {
        tracing::warn!(error = chain(&error), "the backup is complete, but the nodes' metrics do not show it");
    }
    Ok(summary)
}

struct Run<'a> {
    cluster: &'a Cluster,
    repository: &'a Repository,
    request: &'a BackupRequest,
    description: v1::ClusterDescription,
}

impl Run<'_> {
    /// The backup of an earlier attempt of this request.
    async fn existing(&self) -> Result<Option<Summary>> {
        let (name, location) = (&self.request.name, &self.repository.store.location);
        match self.repository.manifest(name).await {
            Ok(manifest) if manifest.summary.id == self.request.id => Ok(Some(manifest.summary)),
            Ok(_) => Err(Error::Refused(format!("{location} already has a backup {name}; choose another name"))),
            Err(Error::NoBackup(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn write(&self, lock: &Lock<'_>, clock: fn() -> Timestamp) -> Result<Summary> {
        let store = &self.repository.store;
        while let Some(other) = lock.conflict().await? {
            store.monitor.update(|progress| progress.obstacle = Some(format!("waiting for the lock {other}")));
            tokio::time::sleep(LOCK_POLL).await;
        }
        store.monitor.update(|progress| *progress = Progress::default());
        let started_at = clock();
        let shards = self.export_all(&self.previous_index().await?).await?;
        let Progress { records, bytes, uploaded_bytes, .. } = store.monitor.progress();
        let BackupRequest { name, id, schedule, .. } = self.request.clone();
        let (cluster_id, completed_at) = (self.description.cluster_id.clone(), clock());
        let summary =
            Summary { name, id, cluster_id, schedule, started_at, completed_at, records, bytes, uploaded_bytes };
        let manifest = Manifest { summary, shards };
        let encoded = manifest.encode()?;
        if encoded.len() as u64 > MAX_MANIFEST_BYTES {
            return Err(Error::Refused(format!("the manifest would exceed its limit of {MAX_MANIFEST_BYTES} bytes")));
        }
        // Another process may have taken the name meanwhile.
        self.existing().await?;
        lock.guard(store.put(&self.request.name.path(), encoded.into())).await?;
        Ok(manifest.summary)
    }

    /// The index of this cluster's newest backup. A restored cluster has none, and continues from that of its source.
    async fn previous_index(&self) -> Result<Vec<PageRef>> {
        let backups = self.repository.list().await?.backups;
        let own = backups.iter().rfind(|backup| backup.cluster_id == self.description.cluster_id);
        let Some(previous) = own.or_else(|| backups.last()) else { return Ok(Vec::new()) };
        match self.repository.manifest(&previous.name).await {
            Err(Error::NoBackup(_)) => Ok(Vec::new()),
            manifest => Ok(manifest?.into_pages()),
        }
    }

    async fn export_all(&self, previous: &[PageRef]) -> Result<Vec<Shard>> {
        let monitor = &self.repository.store.monitor;
        let (mut shards, mut start, mut restarts) = (Vec::new(), Bytes::new(), 0);
        while start < FIRST_OWN_KEY {
            let (mut writer, before) = (ShardWriter::new(self.repository, previous), monitor.progress());
            match self.export(start.clone(), shards.len() as u64, &mut writer).await {
                Ok(end) => {
                    shards.push(writer.finish(&end).await?);
                    (start, restarts) = (end.next_key, 0);
                }
                Err(Failure::Transient(error)) if restarts < MAX_RESTARTS => {
                    tracing::info!(error = chain(&error), "exporting the shard again");
                    monitor.update(|progress| (progress.records, progress.bytes) = (before.records, before.bytes));
                    restarts += 1;
                }
                Err(Failure::Transient(error) | Failure::Permanent(error)) => return Err(error),
            }
        }
        Ok(shards)
    }

    async fn export(
        &self,
        start: Bytes,
        shards_done: u64,
        writer: &mut ShardWriter<'_>,
    ) -> Result<v1::ExportEnd, Failure> {
        const ATTEMPT: &str = "export a shard";
        let request = v1::ExportShardRequest { header: header(&self.description), start };
        let send = |mut client: Client, request| async move { client.export_shard(request).await };
        let mut stream = self.cluster.call(ATTEMPT, request, send).await.map_err(Failure::Permanent)?;
        let mut received = 0;
        loop {
            let next = async { stream.message().await?.ok_or_else(|| Status::unavailable("the node has stopped")) };
            let message = in_time(next).await.map_err(|status| self.cluster.failed(ATTEMPT, status))?;
            let hundredths = shards_done * 100 + u64::from(percent(received, message.estimated_records));
            let estimate = percent(hundredths, self.description.shards * 100);
            self.repository.store.monitor.update(|progress| progress.percent = progress.percent.max(estimate));
            received += message.records.len() as u64;
            writer.append(message.records).await.map_err(Failure::Permanent)?;
            if let Some(end) = message.end {
                return Ok(end);
            }
        }
    }
}
