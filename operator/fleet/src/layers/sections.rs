//! The sections of a node's configuration that the exhaustive `NodeConfig` cannot hold.
//!
//! They travel in [`NodeRun::runs_in`], so a change restarts the node, and a node without any keeps its fingerprint.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;
use thermocline_crds::v1alpha1::{Layer, ReadConfirmation};
use thermocline_node_config::{
    ANNOUNCED_HOST_VARIABLE, ArchiveConfig, AuthorityConfig, BATCH_GET_LIMIT_VARIABLE, EdgeConfig,
    READ_CONFIRMATION_VARIABLE, REDIS_CLUSTER_VARIABLE, REDIS_LISTEN_VARIABLE, RedisConfig, SNAPSHOT_RATE_VARIABLE,
};

use crate::desired::run_of;
use crate::home::{NodeRun, SECURED};

/// Precedes the sections in [`NodeRun::runs_in`].
pub(crate) const MARKER: &str = "\nsections ";

/// Unset fields are not written, so that adding one restarts no node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sections {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) edge: Option<EdgeConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) authority: Option<AuthorityConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) archive: Option<ArchiveConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redis: Option<RedisConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) read_confirmation: Option<ReadConfirmation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) batch_get_limit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_rate: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disables_redis_cluster: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) announced_host: Option<String>,
    /// The DNS name of a node that has no `shards.advertise`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    /// A digest of a validator's tier settings, which it reads only at startup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tiers: Option<String>,
    /// Set for a secured edge or validator, so that one that mounts the Secret of the Active nodes has another fingerprint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) mounts_own_secret: bool,
}

impl NodeRun {
    pub(crate) fn sections(&self) -> Sections {
        let text = self.runs_in.split_once(MARKER).and_then(|(_, rest)| rest.lines().next());
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Changes the sections, and with them the fingerprint.
    pub(crate) fn edit_sections(&mut self, edit: impl FnOnce(&mut Sections)) {
        let mut sections = self.sections();
        edit(&mut sections);
        if let Ok(text) = serde_json::to_string(&sections)
            && sections != Sections::default()
        {
            let secured = if self.is_secured() { SECURED } else { "" };
            *self = run_of(self.config.clone(), &format!("{}{MARKER}{text}{secured}", self.surroundings()));
        }
    }

    /// The node's layer.
    #[must_use]
    pub fn layer(&self) -> Layer {
        match self.sections() {
            Sections { edge: Some(_), .. } => Layer::Edge,
            Sections { authority: Some(_), .. } => Layer::Authority,
            _ => Layer::Active,
        }
    }

    /// The address of its Redis listener.
    #[must_use]
    pub fn redis(&self) -> Option<SocketAddr> {
        self.sections().redis.map(|redis| redis.listen)
    }

    /// The environment variables for settings that an older node must ignore. Internal to Thermocline's crates.
    #[doc(hidden)]
    #[must_use]
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let spelled = |by| if by == ReadConfirmation::Lease { "lease" } else { "quorum" };
        let sections = self.sections();
        let all = [
            (READ_CONFIRMATION_VARIABLE, sections.read_confirmation.map(|by| spelled(by).to_owned())),
            (BATCH_GET_LIMIT_VARIABLE, sections.batch_get_limit),
            (SNAPSHOT_RATE_VARIABLE, sections.snapshot_rate),
            (REDIS_CLUSTER_VARIABLE, sections.disables_redis_cluster.then(|| false.to_string())),
            (ANNOUNCED_HOST_VARIABLE, sections.announced_host),
            (REDIS_LISTEN_VARIABLE, sections.edge.and(sections.redis).map(|redis| redis.listen.to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// The `--set` values that complete its configuration file.
    #[must_use]
    pub fn overrides(&self) -> Vec<String> {
        let Sections { edge, authority, archive, redis, .. } = self.sections();
        // A released edge refuses the section, so it gets a variable.
        let redis = redis.filter(|_| edge.is_none());
        let all = [
            ("edge", json!(edge)),
            ("authority", json!(authority)),
            ("archive", json!(archive)),
            ("redis", json!(redis)),
        ];
        all.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| format!("{key}={value}")).collect()
    }
}
