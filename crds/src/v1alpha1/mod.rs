//! The kinds of `thermocline.dev/v1alpha1`, one per module.
//!
//! Contract: a raw spec is what a person wrote with the schema's defaults filled in; the `Validated*` type next to it holds
//! the same with every text parsed, reached by `TryFrom` and by nothing else. A field is here only if it works.

use crate::quantity::ByteSize;

mod autoscaling;
mod backup;
mod backup_schedule;
mod cluster_extensions;
mod engine_profile;
mod migration;
mod migration_policy;
pub mod pod_template;
mod pool_defaults;
mod pool_extensions;
mod storage_cluster;
mod storage_node;
mod storage_pool;
mod storage_tier;
mod storage_user;
mod tier_forecast;
mod tuning;

pub use autoscaling::Autoscaling;
pub use backup::{Backup, BackupPhase, BackupRepository, BackupSpec, BackupStatus, CredentialsSecretRef, RestoreFrom};
pub use backup_schedule::{BackupRetention, BackupSchedule, BackupScheduleSpec, BackupScheduleStatus, RestoreWindow};
pub use cluster_extensions::{
    Auth, ClusterExtensions, ExternalService, KeyEviction, ListenerExtensions, NetworkRules, NetworkSource,
    ReadConfirmation, RedisCluster, RoleSecrets, ServiceType, Tls, TlsMode, TrafficDistribution,
};
pub use engine_profile::{Compression, EngineProfile, Filter, LevelCompression, ValidatedProfile};
pub use migration::{
    Desired, Effect, EffectOutcome, Forecast, KeyRange, MADE_BY_LABEL, Migration, MigrationKind, MigrationPhase,
    MigrationPriority, MigrationReason, MigrationResult, MigrationSpec, MigrationStatus, Move, PLANNER, Planned,
    RangeError, ReplicaRole, ValidatedKeyRange, ValidatedMigration, key_fields,
};
pub(crate) use migration_policy::policy_definition;
pub use migration_policy::{
    Budget, Day, MigrationPolicy, MigrationPolicySpec, MigrationPolicyStatus, Mode, PolicyExtensions, PrefixInTier,
    PrefixPlacement, PrefixRule, PrefixStatus, Temperature, Tiering, Trigger, Triggers, ValidatedBudget,
    ValidatedPolicy, ValidatedTemperature, ValidatedTriggers, ValidatedWindow, Window,
};
pub use pool_defaults::{PoolDefaults, ValidatedDefaults};
pub(crate) use pool_extensions::pool_definition;
pub use pool_extensions::{Archive, Layer, OnHostDrain, PoolExtensions, SpreadExtensions};
pub use storage_cluster::{
    DeletionPolicy, Durability, Listeners, StorageCluster, StorageClusterSpec, StorageClusterStatus, ValidatedCluster,
    WaitingProposals,
};
pub use storage_node::{
    NodeHealthStatus, NodeState, NodeTierStatus, NodeUnfitness, StorageNode, StorageNodeSpec, StorageNodeStatus,
    ValidatedNode,
};
pub use storage_pool::{
    Evenly, PoolTier, Replication, ResourceLimits, Resources, Spread, StoragePool, StoragePoolSpec, StoragePoolStatus,
    ValidatedPool, ValidatedPoolTier, ValidatedReplication,
};
pub use storage_tier::{
    Medium, Objective, StorageTier, StorageTierSpec, StorageTierStatus, TierInPool, ValidatedTier, Watermarks,
};
pub use storage_user::{
    DeniedOperation, KeyAccess, KeyPermission, PasswordSecretRef, StorageUser, StorageUserSpec, StorageUserStatus,
};
pub use tier_forecast::{SizeForecast, TierForecast};
pub use tuning::{BACKGROUND_JOBS_ANNOTATION, SNAPPY_LEVELS_ANNOTATION, SnappyLevels};

/// The group of every kind.
pub const GROUP: &str = "thermocline.dev";
/// The version of every kind.
pub const VERSION: &str = "v1alpha1";
/// The label of a StoragePool that says in which zone its nodes are, and of a StorageNode in another one; named as Kubernetes
/// names it on the machines, and to be the same as what clients say.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The label that the StorageNodes and pods of Edge and Authority pools have. Its value is the layer.
pub const LAYER_LABEL: &str = "thermocline.dev/layer";
/// What a manifest writes as `apiVersion`.
pub const API_VERSION: &str = "thermocline.dev/v1alpha1";

/// A field whose text cannot be parsed; the schema refuses the same texts earlier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct FieldError {
    /// The path of the field, such as `spec.size`.
    pub field: String,
    /// What was found and what is allowed.
    pub message: String,
}

/// Parses the text of one field.
pub(crate) fn field<T>(path: &str, text: &str) -> Result<T, FieldError>
where
    T: std::str::FromStr,
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|error: T::Err| FieldError { field: path.to_owned(), message: error.to_string() })
}

/// Parses the text of a field that may be absent.
pub(crate) fn optional<T>(path: &str, text: Option<&String>) -> Result<Option<T>, FieldError>
where
    T: std::str::FromStr,
    T::Err: std::fmt::Display,
{
    text.map(|text| field(path, text)).transpose()
}

/// Parses a size and holds it to bounds.
///
/// The definitions have the same bounds as rules, and the node has them too.
pub(crate) fn sized(path: &str, text: &str, least: &str, most: Option<&str>) -> Result<ByteSize, FieldError> {
    let size: ByteSize = field(path, text)?;
    let bound = |text: &str| field::<ByteSize>(path, text);
    let refuse = |allowed: String| FieldError {
        field: path.to_owned(),
        message: format!("{text} is not allowed: it must be {allowed}"),
    };
    if size < bound(least)? {
        return Err(refuse(format!("at least {least}")));
    }
    match most {
        Some(most) if size > bound(most)? => Err(refuse(format!("at most {most}"))),
        _ => Ok(size),
    }
}
