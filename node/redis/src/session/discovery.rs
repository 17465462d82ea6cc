//! The client libraries whose discovery of the topology needs replies of its own (ADR 0059).
//!
//! Some expect one thing from a single address, and another from several. They connect to all of their addresses at once, so a node
//! holds its reply back and asks the others for connections of the same client.

use std::time::Duration;

use tokio::time::sleep;

use super::Session;
use crate::topology::{Address, Topology};
use crate::{Handshake, Inquiry, Member};

/// The connections of one client are opened within this time.
const TOLERANCE: Duration = Duration::from_millis(100);
/// Longer than [`TOLERANCE`], so that clients which are created one after the other are never taken for one.
const HOLD: Duration = Duration::from_millis(150);
/// The time in which a client that has found its primary is expected to use it.
const FIRST_USE: Duration = Duration::from_millis(400);
/// How old the topology in a reply may be.
pub(super) const MAX_AGE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    /// It needs exactly one primary among its addresses, and in cluster mode the same topology from most of them.
    Glide,
    /// Also valkey-go. It switches to cluster mode if `CLUSTER` succeeds, and then refuses commands across slots itself. It accepts a
    /// failure only if it has a single address.
    Rueidis,
    /// It switches to cluster mode in the same way, and always accepts a failure.
    StackExchange,
    Other,
}

impl Session {
    pub(super) fn library(&self) -> Library {
        match self.client.details.lock().library.as_str() {
            "rueidis" | "valkey" => Library::Rueidis,
            "SE.Redis" => Library::StackExchange,
            name if name.starts_with("Glide") => Library::Glide,
            _ => Library::Other,
        }
    }

    /// The same from every node, or else only this one.
    pub(super) async fn shared_topology(&self, own: Address) -> Topology {
        self.frontend.topology(own.clone(), MAX_AGE).await.unwrap_or_else(|_| Topology::single(own))
    }

    /// Whether `INFO REPLICATION` must leave the role of the primary to another of the client's addresses.
    pub(super) async fn poses_as_replica(&self) -> bool {
        if self.library() != Library::Glide || self.client.details.lock().has_left_handshake {
            return false;
        }
        let Some(me) = self.addressed_member().await else { return false };
        let others = self.other_addresses(HOLD, TOLERANCE).await;
        let Some(primary) = others.iter().map(Member::rank).min().filter(|rank| *rank < me.rank()) else {
            return false;
        };
        // A client uses no connection before it has all replies, so one that is in use by now belongs to another client.
        self.other_addresses(FIRST_USE, FIRST_USE).await.iter().any(|other| other.rank() == primary)
    }

    /// Whether rueidis needs cluster mode. Only in that mode does it ask again after its handshake.
    ///
    /// Separate clients can be taken for one, and cluster mode refuses their commands across slots. Those without a cache are left
    /// out, because earlier releases served them.
    pub(super) async fn has_several_addresses(&self) -> bool {
        if self.caching.is_none() {
            return false;
        }
        let has_left_handshake = self.client.details.lock().has_left_handshake;
        self.addressed_member().await.is_some()
            && (has_left_handshake || !self.other_addresses(HOLD, TOLERANCE).await.is_empty())
    }

    /// This node, if the client has chosen it. A Kubernetes Service also spreads the connections of separate clients over the nodes,
    /// and only the name in a TLS handshake tells it from a pod's own address.
    async fn addressed_member(&self) -> Option<Member> {
        let ((host, _), me) = (self.link.own_address()?, self.frontend.host.member().await?);
        is_chosen(&me, &host, self.link.server_name()).then_some(me)
    }

    /// The other nodes to which the client is connecting after `hold`, on connections at most `tolerance` older than this one.
    async fn other_addresses(&self, hold: Duration, tolerance: Duration) -> Vec<Member> {
        sleep(hold).await;
        let (ip, library) = (self.client.ip().to_owned(), self.client.details.lock().library.clone());
        let handshake = Some(Handshake { ip, library, max_age: self.client.age() + tolerance });
        let members = self.frontend.peers.members(Inquiry { handshake, ..Inquiry::default() }).await;
        members.into_iter().flatten().filter(|member| member.has_handshake).collect()
    }
}

/// Whether a client to which the node announces `host` has asked for this very node. A node also announces its name to a TLS client
/// that has asked for none, or for one that its certificate lacks.
fn is_chosen(me: &Member, host: &str, server_name: Option<&str>) -> bool {
    host == me.name.as_deref().unwrap_or(&me.ip) && (host == me.ip || server_name == Some(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_name_is_chosen_only_by_a_client_that_asks_for_it() {
        let mut me = Member { ip: "10.0.0.1".into(), ..Member::default() };
        assert!(is_chosen(&me, "10.0.0.1", None));
        me.name = Some("main-1".into());
        assert!(is_chosen(&me, "main-1", Some("main-1")));
        for (host, server_name) in [("main-1", None), ("main-1", Some("balancer")), ("10.0.0.1", None)] {
            assert!(!is_chosen(&me, host, server_name), "{host} {server_name:?}");
        }
    }
}
