//! Feature negotiation for rolling upgrades.
//!
//! A replica stops at a log command that it does not know, so a node must not use anything new while an older node is in the cluster.
//! Each node reports the features that it supports (`feature_service`). The leader of the meta group records a feature as enabled
//! once every member supports it, and every node copies that record into its [`Book`](super::Book) (`negotiation`). Code that needs
//! a feature calls [`Book::require`](super::Book::require) first. A feature is never disabled.

use std::collections::BTreeSet;

/// A behavior that not every released build has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// Leaders send their followers the hot keys of their faster tiers.
    PlacementHints,
    /// The log command that loads restored records.
    Restore,
    /// The log command for expiry, range deletes, transactions, Redis commands and archive stubs.
    Operations,
    /// The log command that sets a shard's clock back.
    ClockReset,
    /// Leaders replicate the effects of commands, and one call to a peer may read several shards.
    RequestCore,
    /// Followers grant leader leases, and honour them after a restart.
    Leases,
    /// Redis programs of version 2: scripts, streams, further databases, and the records that they store.
    RedisProgramsV2,
    /// Nodes take part in consistent cuts.
    Cuts,
    /// Nodes refuse requests for the keys of unfinished restores, and restore key ranges.
    RestoreFence,
    /// Shards keep the outcomes of the nodes' writes, so that a node can ask for one after a failover.
    NodeSessions,
    /// Nodes write their Raft logs to segment files, which older builds cannot read.
    LogSegments,
    /// Redis programs of version 3, and the records that they store.
    RedisProgramsV3,
}

impl Feature {
    /// The features that this build supports.
    pub const SUPPORTED: &[Self] = &[
        Self::PlacementHints,
        Self::Restore,
        Self::RestoreFence,
        Self::Operations,
        Self::ClockReset,
        Self::RequestCore,
        Self::Leases,
        Self::RedisProgramsV2,
        Self::Cuts,
        Self::NodeSessions,
        Self::LogSegments,
        Self::RedisProgramsV3,
    ];

    /// The feature's name on the wire, on disk and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::PlacementHints => "placement-hints",
            Self::Restore => "restore",
            Self::RestoreFence => "restore-fence",
            Self::Operations => "operations",
            Self::ClockReset => "clock-reset",
            Self::RequestCore => "request-core",
            Self::Leases => "leases",
            Self::RedisProgramsV2 => "redis-programs-v2",
            Self::Cuts => "cuts",
            Self::NodeSessions => "node-sessions",
            Self::LogSegments => "log-segments",
            Self::RedisProgramsV3 => "redis-programs-v3",
        }
    }
}

/// Features by name. Other builds know names that this one does not.
pub(crate) type FeatureNames = BTreeSet<String>;

/// The names of [`Feature::SUPPORTED`].
pub(crate) fn supported() -> FeatureNames {
    Feature::SUPPORTED.iter().map(|feature| feature.name().to_owned()).collect()
}

/// The features of `needed` that `supported` lacks, separated by commas; `None` if it lacks none.
pub(crate) fn lacking(supported: &FeatureNames, needed: &FeatureNames) -> Option<String> {
    let lacking: Vec<&str> = needed.difference(supported).map(String::as_str).collect();
    (!lacking.is_empty()).then(|| lacking.join(", "))
}

/// A request needs a feature that the cluster has not enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the feature {} is not enabled yet; it is enabled once every node is upgraded and reachable", .0.name())]
#[non_exhaustive]
pub struct NotEnabled(pub Feature);

impl From<NotEnabled> for tonic::Status {
    fn from(error: NotEnabled) -> Self {
        Self::failed_precondition(error.to_string())
    }
}
