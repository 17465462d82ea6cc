//! The link between the Active layer and its archive, and ColdDataArchive. Pure.
//!
//! An archive may hold the only copy of a value. The link is therefore stored in the Authority pool's roster, and outlives
//! `spec.archive` and the pool's object until a recall has brought all values back, or `replaces` gives them up.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_crds::v1alpha1::Archive;
use thermocline_crds::{Extensible, Kind, Object};
use thermocline_node_config::ArchiveConfig;
use thermocline_proto::v1::{self, ArchiveMode};

use super::nodes::{self, Nodes};
use crate::roster::{Link, Rosters};

/// The `spec.archive` of the cluster's pools.
fn declared(objects: &[Object]) -> Option<Archive> {
    objects.iter().find_map(|object| match object {
        Object::StoragePool(pool) => pool.extensions().archive,
        _ => None,
    })
}

/// The pool that the Active nodes ship to.
pub(crate) struct Linked {
    pub(crate) pool: String,
    link: Link,
    /// `None` if `spec.archive` no longer names the pool.
    spec: Option<Archive>,
    /// Whether the pool's object is gone, so that `spec.archive` cannot name it.
    is_deleted: bool,
}

impl Linked {
    pub(crate) fn find(rosters: &Rosters, objects: &[Object]) -> Option<Self> {
        let (pool, link) = rosters.iter().find_map(|(pool, roster)| Some((pool.clone(), roster.link?)))?;
        let is_deleted = !objects.iter().any(|object| object.kind() == Kind::StoragePool && object.name() == pool);
        Some(Self { spec: declared(objects).filter(|spec| spec.pool == pool), pool, link, is_deleted })
    }

    /// The policy for the Active nodes. `may_archive` says whether ColdDataArchive is enabled.
    pub(crate) fn policy(&self, may_archive: bool) -> v1::ArchivePolicy {
        let (mode, cold_after_seconds) = match (self.link, self.spec.as_ref().map(Archive::cold_age)) {
            (Link::Recalling, _) => (ArchiveMode::Recall, 0),
            (Link::Archiving, Some(Ok(age))) if may_archive => (ArchiveMode::Archive, age.as_secs()),
            (Link::Archiving, _) => (ArchiveMode::Paused, 0),
        };
        v1::ArchivePolicy { mode: mode.into(), cold_after_seconds }
    }

    /// Whether the link ends as soon as the recall is complete.
    pub(crate) fn is_ending(&self) -> bool {
        self.link == Link::Recalling && self.spec.is_none()
    }

    /// Why the link still exists although it is no longer declared.
    pub(crate) fn concern(&self) -> Option<String> {
        let until = match self.link {
            Link::Recalling => "until the recall is complete",
            Link::Archiving if self.is_deleted => {
                "because it may hold the only copy of some values: to unlink it, apply its StoragePool again, and then spec.archive with recall: true"
            }
            Link::Archiving => {
                "because it may hold the only copy of some values: to unlink it, first apply spec.archive with recall: true"
            }
        };
        self.spec.is_none().then(|| format!("{} remains the archive {until}", self.pool))
    }
}

/// Records the declared link unless another one still exists, and gives the Active nodes the validators' addresses.
pub(crate) fn link(active: &mut Nodes, layered: &Nodes, objects: &[Object], rosters: &mut Rosters) {
    let spec = declared(objects).filter(|spec| config(layered, &spec.pool).is_some());
    if let Some(lost) = spec.as_ref().and_then(|spec| spec.replaces.as_ref())
        && let Some(roster) = rosters.get_mut(lost)
    {
        roster.link = None;
    }
    if let Some(spec) = spec
        && Linked::find(rosters, objects).is_none_or(|linked| linked.pool == spec.pool)
        && let Some(roster) = rosters.get_mut(&spec.pool)
    {
        roster.link = Some(if spec.recall { Link::Recalling } else { Link::Archiving });
    }
    if let Some(config) = Linked::find(rosters, objects).and_then(|linked| config(layered, &linked.pool)) {
        for node in active.values_mut() {
            node.run.edit_sections(|sections| sections.archive = Some(config.clone()));
        }
    }
}

fn config(layered: &Nodes, pool: &str) -> Option<ArchiveConfig> {
    let (validators, mut config) = (nodes::of_pool(layered, pool), ArchiveConfig::default());
    config.cell = validators.first()?.run.sections().authority?.cell;
    config.validators = validators.iter().map(|node| node.run.reach().kv).collect();
    Some(config)
}

/// Whether all nodes recall, and every shard that any of them hosts has no stubs. A missing report is `None`.
pub(crate) fn is_recalled(reports: &[Option<v1::ArchiveStatus>], statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    let mode = |report: &Option<v1::ArchiveStatus>| Some(report.as_ref()?.policy?.mode());
    let shards = || reports.iter().flatten().flat_map(|report| &report.shards);
    let hosted = statuses.values().flat_map(|status| &status.shards).map(|shard| shard.shard);
    // Shard 0 is the meta shard.
    let hosted: BTreeSet<u64> = hosted.filter(|shard| *shard != 0).collect();
    reports.len() == statuses.len()
        && reports.iter().all(|report| mode(report) == Some(ArchiveMode::Recall))
        && shards().all(|shard| shard.stubs == Some(0))
        && !hosted.is_empty()
        && hosted == shards().map(|shard| shard.shard).collect()
}
