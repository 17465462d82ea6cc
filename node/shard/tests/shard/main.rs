//! Replicas, groups and whole nodes in one process. One program: openraft is compiled into it once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::disallowed_methods, missing_docs)]

mod group;
mod hosts;
mod store_suite;

use thermocline_shard::machine::{ExportedData, Snapshot};

/// A snapshot as a connection brings it, and the folder of its files.
async fn arrived(mut snapshot: Snapshot) -> (Snapshot, Option<tempfile::TempDir>) {
    if !matches!(snapshot.data, ExportedData::Stream(_)) {
        return (snapshot, None);
    }
    let gather = move || {
        let folder = tempfile::tempdir().unwrap();
        snapshot.data.gather_in(&folder.path().join("snapshot")).unwrap();
        (snapshot, Some(folder))
    };
    tokio::task::spawn_blocking(gather).await.unwrap()
}
