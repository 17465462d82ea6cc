//! The parts of a round that run HotDataReplication on the edges and ColdDataArchive towards the Authority layer.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use thermocline_crds::v1alpha1::{Mode, Trigger};
use thermocline_crds::{Kind, Object};
use thermocline_proto::v1::archive_client::ArchiveClient;
use thermocline_proto::v1::{ArchivePolicy, ArchiveStatus};
use thermocline_security::Dialer;

use super::{Controller, runs, runs_as_declared};
use crate::desired::Desired;
use crate::home::{Home, Observed};
use crate::layers::archive::{self, Linked};
use crate::layers::hot_keys;
use crate::layers::periodic::Periodic;
use crate::watch::call;

const HOT_KEYS_INTERVAL: Duration = Duration::from_secs(5);
/// A node forgets its archive policy when it restarts.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Triggers {
    hot_keys: Periodic<Vec<()>>,
    archive: Periodic<Vec<Option<ArchiveStatus>>>,
    /// Whether the last reports showed a complete recall.
    is_recalled: bool,
}

impl<H: Home> Controller<H> {
    pub(super) fn replicate_hot_keys(&mut self, desired: &Desired) {
        let mut regions: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, node) in &self.layers.nodes {
            if let (Some(edge), Some(uri)) = (node.run.sections().edge, self.layers.watches.heard_at(name)) {
                regions.entry(edge.region).or_default().push(uri);
            }
        }
        if !regions.is_empty() && is_enabled(desired, Trigger::HotDataReplication) {
            let passes = regions.into_values().map(|edges| hot_keys::replicate(self.security.layer_dialer(), edges));
            self.triggers.hot_keys.poll(HOT_KEYS_INTERVAL, join_all(passes));
        }
    }

    /// Sends the Active nodes their archive policy, and ends a link whose recall is complete.
    pub(super) async fn archive_cold_data(
        &mut self,
        objects: &[Object],
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
    ) {
        let Some(linked) = Linked::find(&self.memory.rosters, objects) else { return };
        // A node that has not restarted with the link cannot read archived values.
        let all_have_link =
            desired.nodes.keys().all(|node| !runs(observed, node) || runs_as_declared(node, desired, observed));
        let policy = linked.policy(all_have_link && is_enabled(desired, Trigger::ColdDataArchive));
        let send = |node: &String| set_policy(self.security.dialer.clone(), self.watches.heard_at(node), policy);
        let calls = join_all(desired.nodes.keys().map(send));
        let Some(reports) = self.triggers.archive.poll(ARCHIVE_INTERVAL, calls) else { return };
        let is_recalled = archive::is_recalled(&reports, &self.watches.latest());
        let was_recalled = std::mem::replace(&mut self.triggers.is_recalled, is_recalled);
        let pool = desired.first_pool();
        if let Some(error) = shipping_error(&reports) {
            self.events.failed(Kind::StoragePool, pool, "ArchiveFailing", error).await;
        }
        if is_recalled && !was_recalled {
            let message = format!("all archived values were copied back from {}", linked.pool);
            self.events.note(Kind::StoragePool, pool, "ArchiveRecalled", &message).await;
        } else if is_recalled && linked.is_ending() {
            let message = format!("{} is no longer the archive", linked.pool);
            self.events.note(Kind::StoragePool, pool, "ArchiveUnlinked", &message).await;
            self.memory.rosters.entry(linked.pool).or_default().link = None;
            self.triggers = Triggers::default();
        }
    }
}

/// Neither trigger moves a shard, so neither waits for approval.
fn is_enabled(desired: &Desired, trigger: Trigger) -> bool {
    let policy = desired.nodes.values().find_map(|node| node.governed_by.as_ref());
    policy.is_none_or(|policy| policy.mode != Mode::Paused && !policy.triggers.disabled.contains(&trigger))
}

fn shipping_error(reports: &[Option<ArchiveStatus>]) -> Option<&str> {
    let shards = reports.iter().flatten().flat_map(|report| &report.shards);
    shards.map(|shard| shard.error.as_str()).find(|error| !error.is_empty())
}

async fn set_policy(dialer: Dialer, uri: Option<String>, policy: ArchivePolicy) -> Option<ArchiveStatus> {
    let uri = uri?;
    let send = |channel| async move { ArchiveClient::new(channel).set_archive_policy(policy).await };
    call(&dialer, &uri, send)
        .await
        .inspect_err(|error| tracing::debug!(uri, error, "cannot set the archive policy"))
        .ok()
}
