//! Decides when a node whose store or Raft log has stopped restarts, or exits. Both stay stopped until they are opened again.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::log::StorageFailure;
use thermocline_maintenance::disks::{Disks, Outcome};
use thermocline_shard::fitness::Cause;

use crate::facade::Facade;

/// Also the shortest time between two restarts.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Checks in a row that must find the devices working before a restart.
const GOOD_CHECKS: u32 = 5;
/// The shortest time between two restarts for a failure that no probe has seen, and that a restart may therefore not repair.
const UNEXPLAINED_RESTART_AFTER: Duration = Duration::from_secs(60);
/// Between two checks of the Raft log store.
const LOGS_EVERY: Duration = Duration::from_millis(500);

/// Waits until storage has stopped, and what it lacked is back: descriptors, space or working devices.
pub(super) async fn restart_due(facade: Arc<Facade>, disks: Disks) {
    let mut good_checks = 0;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if facade.store_health().is_ready() || disks.fault().is_some() {
            good_checks = 0;
            continue;
        }
        let engine = facade.engine.clone();
        if tokio::task::spawn_blocking(move || engine.recovers_by_reopening()).await.unwrap_or(false) {
            return;
        }
        let works = !facade.health.fitness().has(Cause::DiskFull) && check(&disks).await == Outcome::Works;
        good_checks = if works { good_checks + 1 } else { 0 };
        let may_help = disks.has_had_fault() || facade.started.elapsed() >= UNEXPLAINED_RESTART_AFTER;
        if good_checks >= GOOD_CHECKS && may_help {
            return;
        }
    }
}

/// Waits until the Raft log store has failed and the process should exit.
///
/// A node on a faulty or full device could not start again. If it has peers it stays up instead, forwards its clients' requests and
/// reports the fault, until [`restart_due`].
pub(super) async fn logs_failed(facade: &Facade, disks: Disks) -> Arc<StorageFailure> {
    let Some(cluster) = &facade.cluster else { return std::future::pending().await };
    let failure = loop {
        if let Some(failure) = cluster.log_failure() {
            break failure;
        }
        tokio::time::sleep(LOGS_EVERY).await;
    };
    let has_peers = cluster.book.nodes().len() > 1;
    if has_peers && (disks.fault().is_some() || matches!(check(&disks).await, Outcome::Full | Outcome::Failed(_))) {
        return std::future::pending().await;
    }
    failure
}

async fn check(disks: &Disks) -> Outcome {
    let disks = disks.clone();
    tokio::task::spawn_blocking(move || disks.check()).await.unwrap_or(Outcome::Unknown)
}
