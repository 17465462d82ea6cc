//! Whether the node still has the state that its replicas' votes and acknowledgements rest on.
//!
//! A node that has forgotten some of it must never vote again under its replica ids, so it refuses to run. A node that only
//! cannot read some of it has forgotten nothing: it keeps serving its other replicas, and reports the damage in its status. The
//! controller replaces both.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use thermocline_engine::log::{LogError, LogStore};
use thermocline_engine::{Engine, Loss, chain};
use thermocline_shard::host::{HostError, has_replicas};
use tokio_util::sync::CancellationToken;

use super::{Cluster, ClusterError};
use crate::membership::{Book, BookError, book};

/// The log store's directory in the root.
pub(super) const LOG_DIRECTORY: &str = "raft-log";
/// The file in that directory that keeps a fenced node from starting. It holds the reason.
const FENCE: &str = "fenced";

const FENCE_INTERVAL: Duration = Duration::from_millis(100);
const DAMAGE_INTERVAL: Duration = Duration::from_secs(5);

/// What a running node knows of its state.
pub(super) struct Integrity {
    log_directory: PathBuf,
    damage: OnceLock<String>,
}

impl Integrity {
    /// Refuses a root whose replicas have lost their log or their node's id, or were fenced. Call it before either is created.
    pub(crate) fn check(root: &Path, engine: &Engine) -> Result<Self, ClusterError> {
        let directory = root.join(LOG_DIRECTORY);
        match fs::read(directory.join(FENCE)) {
            Ok(reason) => return Err(fenced(&directory, &String::from_utf8_lossy(&reason))),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(log_error(&directory, error)),
        }
        if has_replicas(engine).map_err(HostError::from)? {
            let require = |exists: io::Result<bool>| match exists? {
                true => Ok(()),
                false => Err(io::Error::new(ErrorKind::NotFound, "it is missing, although the node has replicas")),
            };
            require(LogStore::exists(&directory)).map_err(|error| log_error(&directory, error))?;
            let path = root.join(book::FILE);
            require(path.try_exists()).map_err(|source| BookError::Io { attempt: "read", path, source })?;
        }
        Ok(Self { log_directory: directory, damage: OnceLock::new() })
    }

    /// Refuses a node that a recovery has banned.
    pub(super) fn check_membership(&self, book: &Book) -> Result<(), ClusterError> {
        if !book.is_fenced(book.me()) {
            return Ok(());
        }
        let message = "the node is fenced, because the cluster was recovered without it; it must be replaced";
        Err(log_error(&self.log_directory, io::Error::new(ErrorKind::InvalidData, message)))
    }
}

#[doc(hidden)]
impl Cluster {
    /// Reports corruption that only the node's replacement repairs.
    pub fn report_state_damage(&self, damage: String) {
        self.integrity.damage.get_or_init(|| {
            tracing::error!(damage, "the node's state is corrupt; the node must be replaced");
            damage
        });
    }

    /// The corruption that was found in the Raft log, the replicas' metadata, or an SST file that is beyond repair.
    pub fn state_damage(&self) -> Option<&str> {
        self.integrity.damage.get().map(String::as_str)
    }

    /// Waits until a leader has found the log of a replica here reverted, or a recovery has banned the node. It never starts again.
    pub async fn fenced(&self) -> ClusterError {
        let replica = loop {
            if let Err(error) = self.integrity.check_membership(&self.book) {
                return error;
            }
            match self.host.fenced() {
                Some(replica) => break replica,
                None => tokio::time::sleep(FENCE_INTERVAL).await,
            }
        };
        let directory = &self.integrity.log_directory;
        let reason = format!("{replica} has lost log entries that it had acknowledged");
        if let Err(error) = thermocline_shard::offload::blocking(|| write_fence(directory, &reason)) {
            tracing::error!(%error, "cannot record that the Raft log has gone back; do not start this node again");
        }
        fenced(directory, &reason)
    }
}

/// Looks for damage until the token is cancelled. A damaged node is unfit to lead, which lets the controller replace it.
pub(crate) async fn watch(cluster: Arc<Cluster>, stop: CancellationToken) {
    let mut corrupt_compactions = 0;
    while stop.run_until_cancelled(tokio::time::sleep(DAMAGE_INTERVAL)).await.is_some() {
        if cluster.state_damage().is_some() {
            continue;
        }
        let (looked_at, before) = (Arc::clone(&cluster), corrupt_compactions);
        let Ok((damage, now)) = tokio::task::spawn_blocking(move || find_damage(&looked_at, before)).await else {
            continue;
        };
        corrupt_compactions = now;
        if let Some(damage) = damage {
            cluster.report_state_damage(damage);
        }
    }
}

/// Also returns the number of compactions that met corrupt blocks. The metadata is read only if that number has grown or a replica
/// does not start.
fn find_damage(cluster: &Cluster, corrupt_compactions: u64) -> (Option<String>, u64) {
    let engine = cluster.host.store();
    let now = engine.stats().corrupt_compactions;
    let in_metadata = || {
        let is_suspect = now > corrupt_compactions || !cluster.host.failed().is_empty();
        let error = is_suspect.then(|| engine.check_metadata())?.err()?;
        Loss::of_engine(&error).map(|_| chain(&error))
    };
    (cluster.logs.damage().map(|error| chain(error)).or_else(in_metadata), now)
}

fn write_fence(directory: &Path, reason: &str) -> io::Result<()> {
    let mut file = File::create(directory.join(FENCE))?;
    file.write_all(reason.as_bytes())?;
    file.sync_all()?;
    File::open(directory)?.sync_all()
}

fn fenced(directory: &Path, reason: &str) -> ClusterError {
    let message = format!(
        "the Raft log has gone back, as after a restore from a volume snapshot: {reason}; the node must be replaced, and \
         does not start while {} exists",
        directory.join(FENCE).display()
    );
    log_error(directory, io::Error::new(ErrorKind::InvalidData, message))
}

fn log_error(directory: &Path, source: io::Error) -> ClusterError {
    LogError::Folder { path: directory.to_owned(), source: Arc::new(source) }.into()
}
