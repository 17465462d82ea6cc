//! Takes a backup: stores the shards' snapshots, then the changes up to a cut, then the manifest.

use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc;
use futures::future::{BoxFuture, join4, try_join};
use jiff::Timestamp;
use thermocline_proto::v1;

use crate::capture::{Piece, capture};
use crate::cluster::{Client, Cluster, ensure_restored, header};
use crate::error::{Error, Result, chain, unless_damaged};
use crate::format::OBJECTS;
use crate::lock::{Lock, Mode};
use crate::manifest::{BackupName, CutRef, Manifest, Overlay, Shard, Summary};
use crate::previous::Previous;
use crate::progress::Progress;
use crate::ranges;
use crate::repository::{MAX_MANIFEST_BYTES, Repository};
use crate::shard_writer::ShardWriter;

const LOCK_POLL: Duration = Duration::from_secs(2);
/// One node is read for so much of the upload window. Under a low bandwidth limit, more would only hold snapshots and memory.
const WINDOW_BYTES_PER_LANE: u64 = 16 << 20;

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
    ensure_restored(&description)?;
    let run = Run { cluster, repository, request, description };
    let lock = Lock::new(&repository.store, Mode::Shared, &request.holder);
    let summary = lock.during(run.write_boxed(&lock, clock)).await?;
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
    /// Boxed, so that it is compiled here and not again in each crate that awaits it.
    #[inline(never)]
    fn write_boxed<'a>(&'a self, lock: &'a Lock<'_>, clock: fn() -> Timestamp) -> BoxFuture<'a, Result<Summary>> {
        Box::pin(self.write(lock, clock))
    }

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
        // The listings are only hints. Each object is checked under the lock before it is reused.
        let (existing, conflict, previous, objects) =
            Box::pin(join4(self.existing(), lock.conflict(), self.previous_shards(), store.list(OBJECTS))).await;
        if let Some(summary) = existing? {
            return Ok(summary);
        }
        let (mut conflict, previous, objects) = (conflict?, previous?, objects?);
        while let Some(other) = conflict {
            store.monitor.update(|progress| progress.obstacle = Some(format!("waiting for the lock {other}")));
            tokio::time::sleep(LOCK_POLL).await;
            conflict = lock.conflict().await?;
        }
        store.monitor.update(|progress| *progress = Progress::default());
        let writer = ShardWriter::new(self.repository, !objects.common_prefixes.is_empty());
        let manifest = Box::pin(self.copy(&writer, previous, clock)).await?;
        let encoded = manifest.encode()?;
        if encoded.len() as u64 > MAX_MANIFEST_BYTES {
            return Err(Error::Refused(format!("the manifest would exceed its limit of {MAX_MANIFEST_BYTES} bytes")));
        }
        // Another process may have taken the name meanwhile.
        self.existing().await?;
        lock.guard(store.put(&self.request.name.path(), encoded.into())).await?;
        Ok(manifest.summary)
    }

    /// Of this cluster's newest backup. A restored cluster has none, and continues from that of its source.
    async fn previous_shards(&self) -> Result<Vec<Shard>> {
        let (mut manifests, mut best, mut shards) = (self.repository.manifests().await?, None, Vec::new());
        while let Some(manifest) = manifests.next().await {
            let Some(manifest) = unless_damaged(manifest)? else { continue };
            let rank = Some((manifest.summary.cluster_id == self.description.cluster_id, manifest.summary.started_at));
            if rank >= best {
                (best, shards) = (rank, manifest.shards);
            }
        }
        Ok(shards)
    }

    /// Sends the snapshots to `lanes`, and stores the overlay while their last uploads finish.
    async fn read(
        &self,
        writer: &ShardWriter,
        previous: &Previous,
        lanes: Vec<mpsc::Sender<Piece>>,
    ) -> Result<(Option<CutRef>, Option<Overlay>)> {
        let consumer = format!("backup-{}", self.request.id);
        let captured =
            capture(self.cluster, &self.description, consumer, vec![ranges::all()], Some(previous), lanes).await?;
        self.cluster.ensure_no_restore_since(&self.description, "backup").await?;
        let Some((cut, changes)) = captured else {
            tracing::warn!("a node runs a version without cuts, so the backup is consistent only within each shard");
            return Ok((None, None));
        };
        Ok((Some(CutRef::new(&cut)), writer.write_overlay(&changes).await?))
    }

    /// Stores everything but the manifest.
    async fn copy(&self, writer: &ShardWriter, previous: Vec<Shard>, clock: fn() -> Timestamp) -> Result<Manifest> {
        let BackupRequest { name, id, schedule, .. } = self.request.clone();
        let (started_at, mut senders, mut lanes) = (clock(), Vec::new(), Vec::new());
        for _ in 0..self.repository.window_bytes().div_ceil(WINDOW_BYTES_PER_LANE) {
            let (sender, pieces) = mpsc::channel::<Piece>(0);
            senders.push(sender);
            lanes.push(pieces.map(Result::<Piece>::Ok).boxed());
        }
        let previous = Previous::new(self.repository, previous);
        let writing = writer.write_shards(&previous, lanes);
        let ((cut, overlay), (shards, bytes)) = try_join(self.read(writer, &previous, senders), writing).await?;
        let summary = Summary {
            name,
            id,
            cluster_id: self.description.cluster_id.clone(),
            schedule,
            started_at,
            completed_at: clock(),
            consistent_at: cut.as_ref().and_then(|cut| Timestamp::from_millisecond(cut.time_ms.cast_signed()).ok()),
            records: shards.iter().map(Shard::records).sum(),
            bytes,
            uploaded_bytes: self.repository.store.monitor.progress().uploaded_bytes,
        };
        Ok(Manifest { summary, shards, cut, overlay })
    }
}
