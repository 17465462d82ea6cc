//! Which peers this node reaches, and through which relay, as its greetings have shown. No method does I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::RwLock;
use thermocline_shard::NodeId;
use tokio::time::Instant;

/// A link counts as broken once its greetings have failed for this long. A relay is used from the first failure on.
const BROKEN_AFTER: Duration = Duration::from_secs(8);

/// A run of failed greetings. Only a further failure extends it, so a pause of this process does not.
#[derive(Debug, Clone, Copy, Default)]
struct Failures(Option<(Instant, Instant)>);

impl Failures {
    fn record(&mut self, now: Instant) {
        self.0 = Some((self.0.map_or(now, |(first, _)| first), now));
    }

    fn have_lasted(self) -> bool {
        self.0.is_some_and(|(first, last)| last - first >= BROKEN_AFTER)
    }
}

#[derive(Debug, Default)]
struct Link {
    direct: Failures,
    /// The greetings that no relay delivered either.
    total: Failures,
    relay: Option<NodeId>,
    /// Rotates the choice of a relay.
    attempts: usize,
    /// The nodes that the peer can relay to. Empty unless it is reached directly.
    onward: Vec<NodeId>,
}

/// The links from one node to the others.
#[derive(Debug, Default)]
pub struct Links(RwLock<BTreeMap<NodeId, Link>>);

impl Links {
    /// A peer has answered directly, and reaches `onward` directly. Returns whether that ends the use of a relay.
    pub(crate) fn record_direct(&self, node: NodeId, onward: Vec<NodeId>) -> bool {
        self.0.write().insert(node, Link { onward, ..Link::default() }).is_some_and(|link| link.relay.is_some())
    }

    /// A peer has answered only through `relay`, or not at all. Returns whether its relay has changed.
    pub(crate) fn record_failure(&self, node: NodeId, relay: Option<NodeId>, now: Instant) -> bool {
        let mut links = self.0.write();
        let link = links.entry(node).or_default();
        link.onward.clear();
        link.direct.record(now);
        if relay.is_some() {
            link.total = Failures::default();
        } else {
            link.total.record(now);
            link.attempts = link.attempts.wrapping_add(1);
        }
        std::mem::replace(&mut link.relay, relay) != relay
    }

    /// The relay that carries the connections to a peer.
    pub(crate) fn relay(&self, node: NodeId) -> Option<NodeId> {
        self.0.read().get(&node)?.relay
    }

    /// The relay to try for a peer: the one in use, or else each possible one in turn.
    pub(crate) fn next_relay(&self, node: NodeId) -> Option<NodeId> {
        let links = self.0.read();
        let (current, attempts) = links.get(&node).map_or((None, 0), |link| (link.relay, link.attempts));
        let mut possible = links.iter().filter(|(_, link)| link.onward.contains(&node)).map(|(relay, _)| *relay);
        let turn = attempts.checked_rem(possible.clone().count());
        current.or_else(|| possible.nth(turn?))
    }

    /// The peers that answered their last greeting directly.
    pub(crate) fn direct_peers(&self) -> Vec<NodeId> {
        self.0.read().iter().filter(|(_, link)| link.direct.0.is_none()).map(|(node, _)| *node).collect()
    }

    /// The peers whose direct link is broken, with their relays.
    pub fn broken(&self) -> Vec<(NodeId, Option<NodeId>)> {
        let links = self.0.read();
        links.iter().filter(|(_, link)| link.direct.have_lasted()).map(|(node, link)| (*node, link.relay)).collect()
    }

    /// Whether a peer has not answered for some time, not even through a relay.
    pub(crate) fn is_unreachable(&self, node: NodeId) -> bool {
        self.0.read().get(&node).is_some_and(|link| link.total.have_lasted())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(1);
    const RELAYS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    #[test]
    fn the_peers_that_reach_a_node_are_tried_in_turn_until_one_relays() {
        let (links, now) = (Links::default(), Instant::now());
        links.record_direct(NodeId(4), Vec::new());
        assert_eq!(links.next_relay(PEER), None);
        for relay in RELAYS {
            links.record_direct(relay, vec![PEER]);
        }
        assert_eq!(links.next_relay(PEER), Some(RELAYS[0]));
        assert!(!links.record_failure(PEER, None, now));
        assert_eq!(links.next_relay(PEER), Some(RELAYS[1]));
        assert!(links.record_failure(PEER, Some(RELAYS[1]), now));
        assert_eq!([links.relay(PEER), links.next_relay(PEER)], [Some(RELAYS[1]); 2]);
        assert!(!links.direct_peers().contains(&PEER), "a relayed link is not offered to others");
        assert!(links.record_direct(PEER, Vec::new()));
        assert_eq!(links.relay(PEER), None);
    }

    #[test]
    fn only_lasting_failures_break_a_link_and_a_relayed_peer_is_reachable() {
        let (links, start) = (Links::default(), Instant::now());
        links.record_failure(PEER, None, start);
        assert!(links.broken().is_empty() && !links.is_unreachable(PEER));
        links.record_failure(PEER, None, start + BROKEN_AFTER);
        assert!(links.is_unreachable(PEER));
        links.record_failure(PEER, Some(RELAYS[0]), start + BROKEN_AFTER);
        assert!(!links.is_unreachable(PEER));
        assert_eq!(links.broken(), [(PEER, Some(RELAYS[0]))]);
    }
}
