//! The client libraries whose discovery of the topology needs replies of its own (ADR 0059).
//!
//! Some expect one thing from a single address, and another from several. They connect to all of their addresses at once, so a node
//! holds its reply back and asks the others for connections of the same client.
//!
//! Separate valkey-glide clients send the same bytes as one with several addresses, but a client sends no command before all of its
//! addresses have replied. So the primary replies first, with a [`Probe`] that makes even an idle client send a command. The other
//! nodes pose as replicas only if none arrives.

use std::time::Duration;

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply};
use tokio::time::{Instant, sleep};

use super::Session;
use crate::topology::{Address, Topology};
use crate::{Handshake, Inquiry, Member};

/// The connections of one client are opened within this time.
const TOLERANCE: Duration = Duration::from_millis(100);
/// Longer than [`TOLERANCE`], so that clients which are created one after the other are never taken for one.
const HOLD: Duration = Duration::from_millis(150);
/// Can exceed [`HOLD`], because a client that has finished its handshake is known by its response to the probe.
const GLIDE_TOLERANCE: Duration = Duration::from_millis(250);
/// With [`HOLD`], below the 750 ms in which valkey-glide before 2.2 must connect.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_CHANNEL: &str = "__thermocline__:probe";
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

/// A push about a subscription that does not exist. valkey-glide 2.3 and later cancel such a subscription once they have connected,
/// and do not show it to the application.
#[derive(Clone, Copy)]
pub(crate) enum Probe {
    Start,
    /// A client with several addresses would send its `UNSUBSCRIBE` to all, and wait for those that are down.
    Cancel,
}

impl From<Probe> for Reply {
    fn from(probe: Probe) -> Self {
        let kind = match probe {
            Probe::Start => "subscribe",
            Probe::Cancel => "unsubscribe",
        };
        Self::Push(vec![Self::bulk(kind), Self::bulk(PROBE_CHANNEL), Self::Integer(0)])
    }
}

impl Session {
    pub(super) fn library(&self) -> Library {
        let details = self.client.details.lock();
        match details.library.as_str() {
            "rueidis" | "valkey" => Library::Rueidis,
            "SE.Redis" => Library::StackExchange,
            _ if details.is_glide() => Library::Glide,
            _ => Library::Other,
        }
    }

    /// The same from every node, or else only this one.
    pub(super) async fn shared_topology(&self, own: Address) -> Topology {
        self.frontend.topology(own.clone(), MAX_AGE).await.unwrap_or_else(|_| Topology::single(own))
    }

    /// `INFO`, which may leave the role of the primary to another of the client's addresses.
    pub(super) async fn info_command(&mut self, args: &[Bytes]) -> Bytes {
        if self.is_glide_handshake(args) {
            self.probe = self.choose_probe().await;
            match self.probe {
                Some(Probe::Start) => {}
                Some(Probe::Cancel) => return "# Replication\r\nrole:slave\r\nconnected_slaves:0\r\n".into(),
                None => self.client.details.lock().has_left_handshake = true,
            }
        }
        self.info(args).await
    }

    /// RESP2 cannot carry a probe, so every node is a primary there.
    fn is_glide_handshake(&self, sections: &[Bytes]) -> bool {
        let asks_for_role = matches!(sections, [section] if section.eq_ignore_ascii_case(b"replication"));
        let can_probe =
            self.library() == Library::Glide && self.output.protocol == Protocol::Resp3 && !self.has_queue();
        let details = self.client.details.lock();
        asks_for_role && can_probe && !details.has_left_handshake && !details.was_held
    }

    /// `None` if this node is the client's only address.
    async fn choose_probe(&self) -> Option<Probe> {
        let me = self.addressed_member().await?;
        let others = self.hold(GLIDE_TOLERANCE).await;
        let primary = others.iter().map(Member::rank).min()?;
        if me.rank() < primary {
            return Some(Probe::Start);
        }
        let started = Instant::now();
        while started.elapsed() < PROBE_TIMEOUT {
            sleep(PROBE_POLL_INTERVAL).await;
            // The wider tolerance allows for a slow inquiry.
            let silent = self.other_addresses(started.elapsed(), 2 * GLIDE_TOLERANCE).await;
            if silent.iter().all(|other| other.rank() != primary) {
                return None;
            }
        }
        Some(Probe::Cancel)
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
        self.addressed_member().await.is_some() && (has_left_handshake || !self.hold(TOLERANCE).await.is_empty())
    }

    /// This node, if the client has chosen it. A Kubernetes Service also spreads the connections of separate clients over the nodes,
    /// and only the name in a TLS handshake tells it from a pod's own address.
    async fn addressed_member(&self) -> Option<Member> {
        let ((host, _), me) = (self.link.own_address()?, self.frontend.host.member().await?);
        is_chosen(&me, &host, self.link.server_name()).then_some(me)
    }

    /// Waits for the client's other connections, and returns their nodes.
    async fn hold(&self, tolerance: Duration) -> Vec<Member> {
        self.client.details.lock().was_held = true;
        sleep(HOLD).await;
        self.other_addresses(Duration::ZERO, tolerance).await
    }

    /// The other nodes to which the client is connecting, on connections at most `tolerance` older than this one.
    async fn other_addresses(&self, min_age: Duration, tolerance: Duration) -> Vec<Member> {
        let (ip, library) = (self.client.ip().to_owned(), self.client.details.lock().library.clone());
        let handshake = Some(Handshake { ip, library, min_age, max_age: self.client.age() + tolerance });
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
