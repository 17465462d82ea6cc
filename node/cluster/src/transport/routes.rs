//! IP addresses that replace the DNS names of nodes while DNS is out of date.
//!
//! A restarted pod has a new IP address, and DNS caches return the old one, or none, for up to 30 s. The node's own greetings
//! come from the new address at once. `greeting` verifies that address and enters it here.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use thermocline_shard::NodeId;
use tokio_util::sync::CancellationToken;

/// `address` with `ip` in place of its host. `None` if the host is an IP address: that is used as advertised.
pub(crate) fn with_ip(address: &str, ip: IpAddr) -> Option<String> {
    let (_, port) = address.rsplit_once(':').filter(|_| address.parse::<SocketAddr>().is_err())?;
    Some(SocketAddr::new(ip, port.parse().ok()?).to_string())
}

#[derive(Default)]
struct Route {
    /// The node's source address when it last answered a greeting.
    ip: Option<IpAddr>,
    /// Whether `ip` replaces the node's name.
    is_direct: bool,
    moved: CancellationToken,
}

/// How each node is dialled.
#[derive(Default)]
pub(super) struct Routes(Mutex<BTreeMap<NodeId, Route>>);

impl Routes {
    /// The address to dial for one that `node` advertises.
    pub(super) fn resolve(&self, node: NodeId, address: String) -> String {
        let ip = self.0.lock().get(&node).filter(|route| route.is_direct).and_then(|route| route.ip);
        ip.and_then(|ip| with_ip(&address, ip)).unwrap_or(address)
    }

    /// A token that is cancelled when `node` turns up at another IP address, or its relay changes.
    pub(super) fn moved(&self, node: NodeId) -> CancellationToken {
        self.0.lock().entry(node).or_default().moved.child_token()
    }

    /// Cancels the tokens of [`moved`](Self::moved).
    pub(super) fn cancel_streams(&self, node: NodeId) {
        std::mem::take(&mut self.0.lock().entry(node).or_default().moved).cancel();
    }

    /// Dials `node` at `ip`, where it has just answered. If the node has moved, calls `disconnect` with its former address before
    /// its streams are cancelled.
    pub(super) fn use_ip(&self, node: NodeId, ip: IpAddr, disconnect: impl FnOnce(Option<IpAddr>)) {
        let mut routes = self.0.lock();
        let route = routes.entry(node).or_default();
        route.is_direct = true;
        let former = route.ip.replace(ip);
        if former != Some(ip) {
            disconnect(former);
            std::mem::take(&mut route.moved).cancel();
        }
    }

    /// Dials `node` by name, under which it has just answered. Its calls come from `source`. Returns the address that had replaced
    /// the name.
    pub(super) fn use_name(&self, node: NodeId, source: Option<IpAddr>) -> Option<IpAddr> {
        let mut routes = self.0.lock();
        let route = routes.entry(node).or_default();
        let former = std::mem::replace(&mut route.ip, source);
        former.filter(|_| std::mem::take(&mut route.is_direct))
    }

    /// Stops dialling `node` at `ip`, where it did not answer: the address may be another pod's by now.
    pub(super) fn distrust(&self, node: NodeId, ip: IpAddr) {
        if let Some(route) = self.0.lock().get_mut(&node).filter(|route| route.ip == Some(ip)) {
            route.is_direct = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    const NODE: NodeId = NodeId(1);
    const OLD: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 8));
    const NEW: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    #[test]
    fn an_ip_address_replaces_a_name_until_the_name_works_or_the_address_fails() {
        let routes = Routes::default();
        let resolved = |address: &str| routes.resolve(NODE, address.to_owned());
        routes.use_ip(NODE, NEW, |_| {});
        assert_eq!(["main-0:7403", "127.0.0.9:7403"].map(resolved), ["[::1]:7403", "127.0.0.9:7403"]);
        routes.distrust(NODE, OLD);
        assert_eq!(resolved("main-0:7403"), "[::1]:7403");
        routes.distrust(NODE, NEW);
        assert_eq!(resolved("main-0:7403"), "main-0:7403");
        routes.use_ip(NODE, NEW, |_| {});
        assert_eq!(routes.use_name(NODE, Some(NEW)), Some(NEW));
        assert_eq!(resolved("main-0:7403"), "main-0:7403");
    }

    #[test]
    fn streams_are_cancelled_only_when_the_node_has_moved() {
        let routes = Routes::default();
        routes.use_name(NODE, Some(OLD));
        let moved = routes.moved(NODE);
        routes.use_ip(NODE, OLD, |_| {});
        assert!(!moved.is_cancelled(), "only DNS failed");
        routes.use_ip(NODE, NEW, |former| assert_eq!(former, Some(OLD)));
        assert!(moved.is_cancelled() && !routes.moved(NODE).is_cancelled());
    }
}
