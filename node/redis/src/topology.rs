//! The nodes as clients see them that insist on one primary (ADR 0059).
//!
//! Any node serves every command, so the choice only has to be the same everywhere. It is the reachable node that has run longest, which
//! a returning node never displaces.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::{Failure, Frontend};

/// A list of members that is at most this old is better than a wait of over [`SHORT_WAIT`] for an unresponsive node.
const USABLE_AGE: Duration = Duration::from_secs(3);
const SHORT_WAIT: Duration = Duration::from_millis(50);
const MAX_MASTER_NAMES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(31);

/// The Redis listener of a node.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub ip: String,
    /// The advertised DNS name.
    pub name: Option<String>,
    pub port: u16,
    /// Unix time.
    pub started_ms: u64,
    /// Whether the node has a connection that matches [`Inquiry::handshake`].
    pub has_handshake: bool,
}

impl Member {
    /// The primary has the lowest.
    pub(crate) fn rank(&self) -> (u64, &str, u16) {
        (self.started_ms, &self.ip, self.port)
    }
}

/// A request for the [`Member`]s.
#[derive(Clone, Debug, Default)]
pub struct Inquiry {
    /// The names that Sentinel clients have asked the sender for.
    pub master_names: Vec<String>,
    pub handshake: Option<Handshake>,
}

/// Selects the connections that a client has opened together, and has not used yet.
#[derive(Clone, Debug)]
pub struct Handshake {
    pub ip: String,
    pub library: String,
    pub min_age: Duration,
    pub max_age: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl From<(String, u16)> for Address {
    fn from((host, port): (String, u16)) -> Self {
        Self { host, port }
    }
}

impl Address {
    /// The id of the node at this address.
    pub(crate) fn id(&self) -> String {
        thermocline_lua::sha1_hex(format!("{}:{}", self.host, self.port).as_bytes())
    }
}

/// The nodes, by the addresses that one client can use.
#[derive(Debug)]
pub(crate) struct Topology {
    pub(crate) own: Address,
    pub(crate) primary: Address,
    pub(crate) replicas: Vec<Address>,
}

impl Topology {
    pub(crate) fn single(own: Address) -> Self {
        Self { primary: own.clone(), own, replicas: Vec::new() }
    }

    /// Names the others as `own` names this node. Any other address is that of a load balancer, an edge or a port-forward, and its
    /// client may reach nothing else.
    fn new(own: Address, me: &Member, others: &[Member]) -> Self {
        let by_name = me.name.as_ref() == Some(&own.host);
        if !by_name && me.ip != own.host {
            return Self::single(own);
        }
        let mut members: Vec<_> = others.iter().chain([me]).collect();
        members.sort_by_key(|member| member.rank());
        let mut addresses = members.into_iter().filter_map(|member| {
            let host = if by_name { member.name.clone()? } else { member.ip.clone() };
            Some(Address { host, port: member.port })
        });
        Self { primary: addresses.next().unwrap_or_else(|| own.clone()), replicas: addresses.collect(), own }
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Address> {
        std::iter::once(&self.primary).chain(&self.replicas)
    }
}

type Others = Result<Vec<Member>, Failure>;

/// What a node has learned from inquiries.
pub(crate) struct Roster {
    /// With the start of their inquiry.
    latest: Mutex<Option<(Instant, Others)>>,
    /// Held by the running inquiry.
    turn: Arc<tokio::sync::Mutex<()>>,
    master_names: Mutex<LruCache<String, ()>>,
}

impl Default for Roster {
    fn default() -> Self {
        let master_names = Mutex::new(LruCache::new(MAX_MASTER_NAMES));
        Self { latest: Mutex::default(), turn: Arc::default(), master_names }
    }
}

impl Roster {
    /// Returns whether the name is new.
    pub(crate) fn add_master_name(&self, name: String) -> bool {
        self.master_names.lock().put(name, ()).is_none()
    }

    /// The names that Sentinel clients have recently asked any node for.
    pub(crate) fn master_names(&self) -> Vec<String> {
        self.master_names.lock().iter().map(|(name, ())| name.clone()).collect()
    }

    fn age(&self) -> Duration {
        self.latest.lock().as_ref().map_or(Duration::MAX, |(asked, _)| asked.elapsed())
    }
}

impl Frontend {
    /// Answers another node. `None` if clients cannot be sent here.
    #[doc(hidden)]
    pub async fn describe(&self, inquiry: Inquiry) -> Option<Member> {
        for name in inquiry.master_names {
            self.roster.add_master_name(name);
        }
        let has_handshake = inquiry.handshake.is_some_and(|handshake| self.clients.has_handshake(&handshake));
        Some(Member { has_handshake, ..self.host.member().await? })
    }

    /// The topology for a client to which this node is `own`. It asks the other nodes unless it has done so within `max_age`, and
    /// fails if this node is cut off.
    pub(crate) async fn topology(self: &Arc<Self>, own: Address, max_age: Duration) -> Result<Topology, Failure> {
        let Some(me) = self.host.member().await else { return Ok(Topology::single(own)) };
        let age = self.roster.age();
        if age >= max_age {
            let wait = if age <= USABLE_AGE { SHORT_WAIT } else { Duration::MAX };
            let _ = timeout(wait, Arc::clone(self).refresh_roster(Instant::now())).await;
        }
        match &*self.roster.latest.lock() {
            Some((_, Ok(others))) => Ok(Topology::new(own, &me, others)),
            Some((_, Err(failure))) => Err(failure.clone()),
            None => Ok(Topology::single(own)),
        }
    }

    async fn refresh_roster(self: Arc<Self>, requested: Instant) {
        let turn = Arc::clone(&self.roster.turn).lock_owned().await;
        if self.roster.age() < requested.elapsed() {
            return;
        }
        // A task of its own goes on when the client stops waiting.
        let _ = tokio::spawn(async move {
            let (asked, master_names) = (Instant::now(), self.roster.master_names());
            let others = self.peers.members(Inquiry { master_names, handshake: None }).await;
            *self.roster.latest.lock() = Some((asked, others));
            drop(turn);
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(own: &str) -> Vec<String> {
        let [me, others @ ..] = [(1, 20), (2, 30), (3, 10)].map(|(number, started_ms)| Member {
            ip: format!("10.0.0.{number}"),
            name: Some(format!("main-{number}")),
            started_ms,
            ..Member::default()
        });
        Topology::new((own.to_owned(), 0).into(), &me, &others).nodes().map(|node| node.host.clone()).collect()
    }

    #[test]
    fn the_other_nodes_are_named_only_to_a_client_that_reaches_this_one_directly() {
        assert_eq!(hosts("10.0.0.1"), ["10.0.0.3", "10.0.0.1", "10.0.0.2"]);
        assert_eq!(hosts("main-1"), ["main-3", "main-1", "main-2"]);
        for forwarded in ["127.0.0.1", "demo.store.svc"] {
            assert_eq!(hosts(forwarded), [forwarded]);
        }
    }
}
