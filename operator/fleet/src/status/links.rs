//! Broken links between nodes that both run.

use thermocline_crds::reasons::Reason;
use thermocline_proto::v1;

use super::View;

/// The peers of a node that has just started may not have greeted it yet.
const GREETED_AFTER_MS: u64 = 10_000;

impl View<'_> {
    /// Names the running peers that a node cannot reach directly.
    pub(super) fn broken_links(&self, name: &str) -> Option<(Reason, String)> {
        let find = |id: u64| self.statuses.iter().find(|(_, status)| id != 0 && status.node_id == id);
        let describe = |link: &v1::BrokenLink| {
            let (peer, _) = find(link.node).filter(|(_, status)| status.uptime_ms >= GREETED_AFTER_MS)?;
            let relay = find(link.relay).map(|(relay, _)| format!(" (relayed by {relay})")).unwrap_or_default();
            Some(format!("the network link to {peer} is broken{relay}"))
        };
        let links: Vec<String> = self.statuses.get(name)?.broken_links.iter().filter_map(describe).collect();
        (!links.is_empty()).then(|| (Reason::LinkBroken, links.join(", ")))
    }
}
