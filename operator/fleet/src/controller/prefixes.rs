//! The part of a round that sends the prefix rules to the nodes, and collects their usage. The policy of key eviction is in the
//! same message, so that no node evicts before it knows the pins.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use thermocline_crds::{Extensible, Kind, Object};
use thermocline_proto::v1::{self, prefixes_client::PrefixesClient};
use thermocline_security::Dialer;
use tonic::{Code, Response};

use super::{Controller, secure};
use crate::desired::Desired;
use crate::home::Home;
use crate::layers::periodic::Periodic;
use crate::prefixes::{Ledger, Reports, Rules};
use crate::watch::call;
use crate::{capacity, status};

const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Prefixes {
    ledger: Option<Ledger>,
    delivery: Periodic<Vec<(String, Result<v1::PrefixReport, String>)>>,
    sent: v1::PrefixRules,
    /// By node, as last sent.
    evictions: BTreeMap<String, v1::KeyEviction>,
    reports: Reports,
}

impl Prefixes {
    /// Whether a node needs relief, given that it `is_due` without key eviction. A node that evicts paces its writers itself, and
    /// one that is about to must not refuse them meanwhile.
    pub(super) fn needs_relief(&self, node: &str, is_due: bool) -> bool {
        match (self.reports.get(node).and_then(|report| report.eviction), self.evictions.get(node)) {
            (Some(confirmed), Some(sent)) if !sent.deferred => confirmed.deferred,
            _ => is_due,
        }
    }

    /// Adds the rules' usage and conditions to the policies. `changed` has the objects whose status differs from the `stored` one.
    pub(super) fn describe(&self, stored: &[Object], changed: &mut Vec<Object>, now: Timestamp) {
        let Some(ledger) = &self.ledger else { return };
        status::amend(Kind::MigrationPolicy, stored, changed, |object| {
            if let Object::MigrationPolicy(policy) = object {
                ledger.describe(policy, now);
            }
        });
    }
}

impl<H: Home> Controller<H> {
    pub(super) async fn deliver_prefix_rules(
        &mut self,
        objects: &[Object],
        desired: &Desired,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        let Prefixes { ledger, delivery, sent, evictions, reports } = &mut self.prefixes;
        if desired.paused {
            // The nodes keep their rules, and the stored status stays.
            *ledger = None;
            return;
        }
        if let Some(responses) = delivery.take_result() {
            reports.clear();
            for (node, response) in responses {
                match response {
                    Ok(report) => drop(reports.insert(node, report)),
                    Err(error) if sent.rules.is_empty() && evictions.is_empty() => {
                        tracing::debug!(node, error, "cannot clear the prefix rules")
                    }
                    Err(error) => {
                        let message = format!("cannot set the prefix rules: {error}");
                        self.events.failed(Kind::StorageNode, &node, "PolicyRefused", &message).await;
                    }
                }
            }
        }
        let ledger = ledger.get_or_insert_with(|| Ledger::restore(objects));
        ledger.update(Rules::of(objects, desired), desired.nodes.keys(), statuses, reports);
        let message = ledger.message();
        let policy = secure::cluster(objects).and_then(|cluster| cluster.extensions().eviction);
        let remedies =
            policy.map(|_| capacity::remedies(objects, desired, statuses, (self.clock)())).unwrap_or_default();
        let wanted = capacity::key_evictions(policy, desired, statuses, &remedies, |pool| self.scalers.can_help(pool));
        // Nodes persist their rules, so each must confirm once that it has none.
        let is_cleared = !ledger.pending().iter().any(|node| statuses.contains_key(node))
            && evictions.is_empty()
            && reports.values().all(|report| report.eviction.is_none());
        if message.rules.is_empty() && wanted.is_empty() && is_cleared {
            return;
        }
        let calls = join_all(desired.nodes.keys().filter_map(|node| {
            let rules = v1::PrefixRules { eviction: wanted.get(node).copied(), ..message.clone() };
            Some(set_rules(self.security.dialer.clone(), node.clone(), self.watches.heard_at(node)?, rules))
        }));
        let interval = if message == *sent && wanted == *evictions { INTERVAL } else { Duration::ZERO };
        if delivery.start_if_due(interval, calls) {
            (*sent, *evictions) = (message, wanted);
        }
    }
}

async fn set_rules(
    dialer: Dialer,
    node: String,
    uri: String,
    rules: v1::PrefixRules,
) -> (String, Result<v1::PrefixReport, String>) {
    let send = |channel| async move {
        match PrefixesClient::new(channel).set_rules(rules).await {
            // A node of an older version has no rules.
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(v1::PrefixReport::default())),
            response => response,
        }
    };
    (node, call(&dialer, &uri, send).await)
}
