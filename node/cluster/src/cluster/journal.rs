//! Sizes and opens the node's journal.

use std::io;
use std::path::Path;
use std::sync::Arc;

use thermocline_engine::Engine;
use thermocline_shard::feed::{Journal, Retention};
use thermocline_shard::offload;
use tokio::time::Instant;

use super::log_room;

const SPOOL_DIRECTORY: &str = "archive-spool";
const RETENTION_DIRECTORY: &str = "backup-spool";

/// A node with an archive also spools its changes under `root`. If it cannot, it serves anyway: the archive then resyncs after a gap.
pub(super) fn open_journal(memory_limit: u64, engine: &Engine, root: &Path, has_archive: bool) -> Arc<Journal> {
    let in_memory = || Journal::new((memory_limit / 64).clamp(4 << 20, 64 << 20) as usize);
    let directory = root.join(SPOOL_DIRECTORY);
    let opened = offload::blocking(|| {
        if has_archive {
            return in_memory().with_spool(&directory, (log_room(engine) / 2).clamp(16 << 20, 2 << 30));
        }
        match std::fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(in_memory()),
        }
    });
    let journal = opened.unwrap_or_else(|error| {
        tracing::error!(?directory, %error, "cannot use the archive spool; changes are kept in memory only");
        in_memory()
    });
    Arc::new(journal.with_retention(open_retention(engine, root)))
}

fn open_retention(engine: &Engine, root: &Path) -> Option<Retention> {
    let (directory, limit) = (root.join(RETENTION_DIRECTORY), (log_room(engine) / 2).clamp(256 << 20, 2 << 30));
    offload::blocking(|| Retention::open(&directory, limit, Instant::now()))
        .inspect_err(|error| tracing::error!(?directory, %error, "cannot use the backup spool"))
        .ok()
}
