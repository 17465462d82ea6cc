//! Keeps a staleness bound on every data replica. Once the quorum is lost, it is too late to obtain one.
//!
//! A leader derives its bound from acknowledged heartbeats, and passes it on in responses to greetings. This adds no message.

use std::time::Duration;

use thermocline_proto::replica::v1 as wire;
use thermocline_shard::{NodeId, ReplicaId, Role};

use super::NodeHost;

/// The bounds for the data replicas on `peer` whose leaders are here.
pub(crate) fn report(host: &NodeHost, peer: NodeId) -> Vec<wire::StalenessBound> {
    let mut bounds = Vec::new();
    for resident in host.all() {
        let Some((index, age)) = resident.replica().renew_freshness() else { continue };
        let age_ms = age.as_millis() as u64 + 1;
        let members = resident.replica().group().members.into_iter();
        let followers = members.filter(|(_, member)| member.node == peer && member.role == Role::Data);
        bounds.extend(followers.map(|(replica, _)| wire::StalenessBound { replica: replica.0, index, age_ms }));
    }
    bounds
}

/// Takes the bounds from the response to a greeting that was sent at `sent` on the host's monotonic clock.
pub(crate) fn adopt(host: &NodeHost, bounds: &[wire::StalenessBound], sent: Duration) {
    for bound in bounds {
        if let Some(resident) = host.resident(ReplicaId(bound.replica)) {
            resident.replica().adopt_freshness(bound.index, Duration::from_millis(bound.age_ms), sent);
        }
    }
}
