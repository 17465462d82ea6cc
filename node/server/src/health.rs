//! The node's health, and the task that keeps it current. The gRPC health service, `/readyz`, the status and the metrics report it.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::Health;
use thermocline_maintenance::disks::{DiskWatch, Disks};
use thermocline_shard::fitness::Cause;
use tokio_util::sync::CancellationToken;

use crate::facade::Facade;
pub use crate::health_board::{HealthBoard, NodeHealth, report};

/// How often the engine is asked. A health that turns bad is seen by writers at once, by probes after this.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// Looks at storage and the peers again and again, until the token is cancelled.
pub async fn monitor(facade: Arc<Facade>, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(INTERVAL);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let health = facade.storage_health();
        let isolation = facade.cluster.as_ref().and_then(|cluster| cluster.isolation.unready_reason());
        facade.health.note(match isolation {
            Some(reason) if health.is_ready() => NodeHealth::NotServing { reason },
            _ => health,
        });
    }
}

/// Keeps the node's fitness current with the state of its devices and stores.
pub(crate) fn watch_disks(facade: Arc<Facade>) -> std::io::Result<DiskWatch> {
    let disks = Disks::new(&facade.engine, facade.cluster.as_deref());
    DiskWatch::start(disks, INTERVAL, move |disks| update_fitness(&facade, disks))
}

fn update_fitness(facade: &Facade, disks: &Disks) {
    let fitness = facade.health.fitness();
    let set = |cause, reason: Option<String>| match reason {
        Some(reason) => fitness.report(cause, reason),
        None => fitness.clear(cause),
    };
    let stopped = match facade.store_health() {
        NodeHealth::NotServing { reason } => Some(reason),
        _ => None,
    };
    set(Cause::DiskFailed, disks.fault().or(stopped));

    let full = |takes_writes| disks.full(&facade.engine, takes_writes);
    set(Cause::DiskFull, full(true).map(|full| format!("{full}; writes are refused until space is freed")));
    if let Some(cluster) = &facade.cluster {
        cluster.set_log_reserve_open(fitness.has(Cause::DiskFull));
    }
    set(Cause::TierFull, full(false).map(|full| format!("{full}; no data moves into that tier")));

    let health = facade.engine.health();
    let damage = matches!(health, Health::Damaged { .. }).then(|| NodeHealth::from(health).reason().to_owned());
    set(Cause::Damaged, damage.or_else(|| Some(facade.cluster.as_ref()?.state_damage()?.to_owned())));
    facade.health.set_disk_latency(disks.write_latency());
}
