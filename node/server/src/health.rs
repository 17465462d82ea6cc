//! The node's health, and the task that keeps it current. The gRPC health service, `/readyz`, the status and the metrics report it.

use std::sync::Arc;
use std::time::Duration;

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
