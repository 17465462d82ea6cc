//! Leaders tell the other replicas of their shards what is hot. Reads go to the leader, so nobody else sees them: without being
//! told, a replica would keep in its slow tiers what it has to serve fast from the moment it leads.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::Engine;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::Role;
use thermocline_shard::host::Resident;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

/// Heat is of hours: what is told so often is new enough to move by.
const EVERY: Duration = Duration::from_secs(30);
/// A node that does not answer so soon is told next time.
const PATIENCE: Duration = Duration::from_secs(10);

/// Tells until the token is cancelled.
pub async fn warm(cluster: Arc<Cluster>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_some() {
        for resident in cluster.host.all() {
            let (reads_per_second, _) = cluster.figures.rates(resident.shard());
            let has_news = reads_per_second * EVERY.as_secs_f64() >= 1.0;
            if has_news
                && resident.replica().leads()
                && stop.run_until_cancelled(tell(&cluster, &resident)).await.is_none()
            {
                return;
            }
        }
    }
}

/// Tells every replica that stores the shard what is hot of it.
async fn tell(cluster: &Cluster, resident: &Resident<Engine>) {
    let Some(descriptor) = resident.descriptor() else { return };
    let host = Arc::clone(&cluster.host);
    let digest = tokio::task::spawn_blocking(move || host.store().heat_digest(&descriptor.range)).await;
    let Ok(digest) = digest.map(bytes::Bytes::from) else { return };
    let group = resident.replica().group();
    for (replica, member) in &group.members {
        if *replica == group.replica || member.role != Role::Data {
            continue;
        }
        let Ok(mut peer) = cluster.lines.peer(member.node) else { continue };
        let request = wire::TellHeatRequest { to: replica.0, digest: digest.clone() };
        match tokio::time::timeout(PATIENCE, peer.tell_heat(request)).await {
            Ok(Ok(_)) => {}
            Ok(Err(status)) => tracing::debug!(replica = replica.0, %status, "a replica was not told what is hot"),
            Err(_) => tracing::debug!(replica = replica.0, "a replica did not answer what it was told of heat"),
        }
    }
}
