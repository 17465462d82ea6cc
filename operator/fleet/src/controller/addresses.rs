//! The IP addresses of nodes that have a DNS name, and how long each has had its address.
//!
//! A restarted pod has a new address, and DNS caches keep the old one for a while. The controller therefore dials the address.
//! Clients dial the name, so a rolling restart must not outrun the caches: clients would lose one node after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// How long a stale record may be served: the 30 s of common CoreDNS configurations, and time for the new record to arrive.
const DNS_CACHE: Duration = Duration::from_secs(35);

/// The address of each node, and when it was first seen.
#[derive(Default)]
pub(super) struct Addresses {
    current: BTreeMap<String, (IpAddr, Instant)>,
    /// Nodes whose restart was reported as waiting since the last change of an address.
    reported: BTreeSet<String>,
}

impl Addresses {
    /// Records the current addresses, and forgets all others.
    pub(super) fn update(&mut self, addresses: impl Iterator<Item = (String, IpAddr)>) {
        let mut before = std::mem::take(&mut self.current);
        for (node, address) in addresses {
            let unchanged = before.remove(&node).filter(|(known, _)| *known == address);
            if unchanged.is_none() {
                self.reported.clear();
            }
            self.current.insert(node, unchanged.unwrap_or_else(|| (address, Instant::now())));
        }
    }

    /// A node other than `node` whose name may still resolve to its previous address.
    pub(super) fn stale_beside(&self, node: &str) -> Option<&str> {
        let mut others = self.current.iter().filter(|(other, _)| *other != node);
        others.find(|(_, (_, since))| since.elapsed() < DNS_CACHE).map(|(other, _)| other.as_str())
    }

    /// Whether the wait of this node's restart has not been reported yet. It counts as reported afterwards.
    pub(super) fn is_unreported(&mut self, node: &str) -> bool {
        self.reported.insert(node.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_name_is_stale_for_a_while_after_each_change_of_its_address() {
        let at = |hosts: [u8; 2]| {
            ["main-0", "main-1"].into_iter().zip(hosts).map(|(node, host)| (node.to_owned(), [10, 0, 0, host].into()))
        };
        let mut addresses = Addresses::default();
        addresses.update(at([1, 2]));
        assert_eq!(addresses.stale_beside("main-1"), Some("main-0"), "it may have changed just before");
        tokio::time::advance(DNS_CACHE).await;
        addresses.update(at([1, 2]));
        assert_eq!(addresses.stale_beside("main-1"), None);
        addresses.update(at([3, 2]));
        assert_eq!([addresses.stale_beside("main-0"), addresses.stale_beside("main-1")], [None, Some("main-0")]);
        assert_eq!([addresses.is_unreported("main-1"), addresses.is_unreported("main-1")], [true, false]);
        tokio::time::advance(DNS_CACHE).await;
        assert_eq!(addresses.stale_beside("main-1"), None);
    }
}
