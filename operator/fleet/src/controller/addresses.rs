//! The IP addresses of nodes that have a DNS name, and how long each has had its address.
//!
//! A restarted pod has a new address, and DNS caches keep the old one for a while. The controller therefore dials the address.
//! Clients dial the name, so a rolling restart must not outrun the caches: clients would lose one node after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use thermocline_proto::v1;
use tokio::time::Instant;

/// How long a stale record may be served: the 30 s of common CoreDNS configurations, and time for the new record to arrive.
const DNS_CACHE: Duration = Duration::from_secs(35);

/// A node's address, and when it was first seen.
struct Sighting {
    address: IpAddr,
    since: Instant,
    /// It is among the first addresses that this operator saw, so it may be much older than `since`.
    is_initial: bool,
}

/// The address of each node.
#[derive(Default)]
pub(super) struct Addresses {
    current: BTreeMap<String, Sighting>,
    /// Nodes whose restart was reported as waiting since the last change of an address.
    reported: BTreeSet<String>,
}

impl Addresses {
    /// Records the current addresses, and forgets all others.
    pub(super) fn update(&mut self, addresses: impl Iterator<Item = (String, IpAddr)>) {
        let mut before = std::mem::take(&mut self.current);
        let is_initial = before.is_empty();
        for (node, address) in addresses {
            let unchanged = before.remove(&node).filter(|known| known.address == address);
            if unchanged.is_none() {
                self.reported.clear();
            }
            self.current
                .insert(node, unchanged.unwrap_or_else(|| Sighting { address, since: Instant::now(), is_initial }));
        }
    }

    /// A node other than `node` whose name may still resolve to its previous address.
    ///
    /// An initial address counts as old as the process behind it, or each new operator would start the wait again.
    /// A later one does not, because its DNS record may have been published long after the process started.
    pub(super) fn stale_beside(&self, node: &str, statuses: &BTreeMap<String, v1::NodeStatus>) -> Option<&str> {
        let uptime = |name: &str| Duration::from_millis(statuses.get(name).map_or(0, |status| status.uptime_ms));
        let mut others = self.current.iter().filter(|(other, _)| *other != node);
        let stale = others
            .find(|(other, seen)| seen.since.elapsed() < DNS_CACHE && !(seen.is_initial && uptime(other) >= DNS_CACHE));
        stale.map(|(other, _)| other.as_str())
    }

    /// Whether the wait of this node's restart has not been reported yet. It counts as reported afterwards.
    pub(super) fn is_unreported(&mut self, node: &str) -> bool {
        self.reported.insert(node.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(hosts: [u8; 2]) -> impl Iterator<Item = (String, IpAddr)> {
        ["main-0", "main-1"].into_iter().zip(hosts).map(|(node, host)| (node.to_owned(), [10, 0, 0, host].into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_operator_waits_only_for_nodes_that_started_recently() {
        let up_for = |uptime_ms| [("main-0".to_owned(), v1::NodeStatus { uptime_ms, ..Default::default() })].into();
        let mut addresses = Addresses::default();
        addresses.update(at([1, 2]));
        assert_eq!(addresses.stale_beside("main-1", &up_for(34_000)), Some("main-0"));
        assert_eq!(addresses.stale_beside("main-1", &up_for(35_000)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_that_the_operator_saw_counts_from_then_whatever_the_uptime() {
        let statuses = [("main-0".to_owned(), v1::NodeStatus { uptime_ms: 60_000, ..Default::default() })].into();
        let mut addresses = Addresses::default();
        addresses.update(at([1, 2]));
        addresses.update(at([1, 2]).skip(1));
        addresses.update(at([3, 2]));
        assert_eq!(addresses.stale_beside("main-1", &statuses), Some("main-0"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_is_stale_for_a_while_after_each_change_of_its_address() {
        let (mut addresses, silent) = (Addresses::default(), BTreeMap::new());
        addresses.update(at([1, 2]));
        assert_eq!(addresses.stale_beside("main-1", &silent), Some("main-0"), "it may have changed just before");
        tokio::time::advance(DNS_CACHE).await;
        addresses.update(at([1, 2]));
        assert_eq!(addresses.stale_beside("main-1", &silent), None);
        addresses.update(at([3, 2]));
        assert_eq!(
            [addresses.stale_beside("main-0", &silent), addresses.stale_beside("main-1", &silent)],
            [None, Some("main-0")]
        );
        assert_eq!([addresses.is_unreported("main-1"), addresses.is_unreported("main-1")], [true, false]);
        tokio::time::advance(DNS_CACHE).await;
        assert_eq!(addresses.stale_beside("main-1", &silent), None);
    }
}
