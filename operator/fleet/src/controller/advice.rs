//! Sends filling nodes what [`crate::capacity`] has decided, tells draining nodes so and all nodes of an outage, in the background.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_crds::Object;
use thermocline_proto::v1;
use thermocline_proto::v1::capacity_client::CapacityClient;
use thermocline_security::Dialer;

use super::Controller;
use crate::capacity::{self, Remedy};
use crate::desired::Desired;
use crate::home::Home;
use crate::layers::periodic::Periodic;
use crate::watch;

/// A node stops expecting relief after this long without a renewal. It spans several of the slowest rounds.
const RELIEF_MS: u32 = 20_000;
/// Unchanged advice is repeated at this interval during relief, refusals, a drain or an outage ...
const URGENT_INTERVAL: Duration = Duration::from_secs(2);
/// ... and at this one otherwise.
const INTERVAL: Duration = Duration::from_secs(300);

/// The last advice to each node, and its delivery.
pub(super) type Advice = BTreeMap<String, (Option<Remedy>, Periodic<()>)>;

impl<H: Home> Controller<H> {
    pub(super) fn advise_filling_nodes(
        &mut self,
        objects: &[Object],
        desired: &Desired,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        let remedies = capacity::remedies(objects, desired, statuses, (self.clock)());
        let leaves = |node: &String| desired.nodes.get(node).is_some_and(|node| node.leaves);
        let is_outage = self.outage(desired, statuses).is_some();
        let is_advised =
            |node: &String| is_outage || remedies.contains_key(node) || leaves(node) || self.scalers.paces(node);
        self.advice.retain(|node, (sent, _)| is_advised(node) && remedies.get(node).copied() == *sent);
        for (node, status) in statuses.iter().filter(|(node, _)| is_advised(node)) {
            let Some(uri) = self.watches.heard_at(node) else { continue };
            let remedy = remedies.get(node).copied();
            let expects_room = remedy == Some(Remedy::AwaitRelief) || self.scalers.paces(node);
            let is_relieved = self.prefixes.needs_relief(node, expects_room);
            let is_urgent = !status.tiers_full.is_empty() || is_relieved || leaves(node);
            let interval = if is_urgent || is_outage { URGENT_INTERVAL } else { INTERVAL };
            let (_, delivery) = self.advice.entry(node.clone()).or_insert_with(|| (remedy, Periodic::default()));
            delivery
                .poll(interval, send(self.security.dialer.clone(), uri, remedy, is_relieved, leaves(node), is_outage));
        }
    }
}

async fn send(dialer: Dialer, uri: String, remedy: Option<Remedy>, is_relieved: bool, leaves: bool, is_outage: bool) {
    let request = v1::AdviseRequest {
        relief_ms: if is_relieved { RELIEF_MS } else { 0 },
        remedy: remedy.map_or("", Remedy::message).to_owned(),
        leaving_ms: if leaves { RELIEF_MS } else { 0 },
        outage_ms: if is_outage { RELIEF_MS } else { 0 },
    };
    let call = watch::call(&dialer, &uri, |channel| async move { CapacityClient::new(channel).advise(request).await });
    // Nodes of earlier releases lack the service.
    if let Err(reason) = Box::pin(call).await {
        tracing::debug!(uri, reason, "cannot advise a node on its capacity");
    }
}
