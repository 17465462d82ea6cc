//! Backup: one backup of a cluster. Also the types that locate a repository.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::name_rule;
use crate::schema::{byte_rate, cluster_name, immutable, secret_name};

/// Desired state of the backup.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "Backup",
    plural = "backups",
    shortname = "tcb",
    category = "thermocline",
    namespaced,
    status = "BackupStatus",
    derive = "PartialEq",
    doc = "One online backup of a StorageCluster, stored under this object's name. Deleting the object cancels a running backup, and keeps a complete one in its repository.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Percent", type_ = "integer", json_path = ".status.percent"),
    printcolumn(name = "Records", type_ = "integer", json_path = ".status.records"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = name_rule(63)
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupSpec {
    /// Name of the StorageCluster. Immutable.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Repository that receives the backup. Immutable.
    #[x_kube(validation = immutable("destination"))]
    pub destination: BackupRepository,
    /// Limit of the traffic to and from the repository, at least `1Ki`. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_rate")]
    pub bytes_per_second: Option<String>,
}

/// A backup repository.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupRepository {
    /// URL of the repository: `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. On Kubernetes, a directory must be under
    /// `/backups/NAMESPACE` in the operator's pod.
    #[schemars(regex(pattern = r"^(s3://[0-9A-Za-z._-]+(/.*)?|file:///.+)$"))]
    pub url: String,
    /// Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, and optionally `AWS_SESSION_TOKEN` and the endpoint's `ca.crt`.
    /// Default: the operator's web identity if the Helm value `webIdentity.repositories` allows it, or else unsigned requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<CredentialsSecretRef>,
    /// URL of an S3-compatible server, such as `https://minio.storage.svc:9000`. Default: AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^@?# ]+$"))]
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// A Secret with S3 credentials.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CredentialsSecretRef {
    /// Name of a Secret in the same namespace.
    #[schemars(schema_with = "secret_name")]
    pub name: String,
}

/// The backup that a new cluster starts with.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.latest) || !self.latest || !(has(self.backup) || has(self.time))",
    "message": "latest cannot be combined with backup or time",
}]))]
#[non_exhaustive]
pub struct RestoreFrom {
    /// Its repository.
    #[serde(flatten)]
    pub repository: BackupRepository,
    /// Name of the backup. Default: the newest complete one, without later changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Point in time to restore, in place of `backup`. It must lie in a window of a continuous BackupSchedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Restore the newest state, including the changes that a continuous BackupSchedule has shipped since its last backup. In place of
    /// `backup` and `time`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub latest: bool,
    /// Limit of the traffic from the repository, at least `1Ki`. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_rate")]
    pub bytes_per_second: Option<String>,
}

/// The phase of a backup.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupPhase {
    /// It waits for the cluster or for another backup.
    #[default]
    Pending,
    /// It is being taken.
    Running,
    /// It can be restored.
    Completed,
    /// It has ended without a backup.
    Failed,
}

/// Most recently observed state of the backup.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupStatus {
    /// Phase of the backup. `Completed` and `Failed` are final.
    #[serde(default)]
    pub phase: BackupPhase,
    /// Estimated progress in percent.
    #[serde(default)]
    pub percent: i32,
    /// Number of records that are backed up.
    #[serde(default)]
    pub records: i64,
    /// Size of their keys and values.
    #[serde(default)]
    pub bytes: i64,
    /// Size of the objects that were added to the repository.
    #[serde(default)]
    pub uploaded_bytes: i64,
    /// Start time. A complete backup has every write that was acknowledged before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Time at which the backup completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Conditions of the backup. The message of Complete gives the cause of a delay or a failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl Backup {
    /// Its phase.
    #[must_use]
    pub fn phase(&self) -> BackupPhase {
        self.status.as_ref().map(|status| status.phase).unwrap_or_default()
    }

    /// Whether its phase is final.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.phase(), BackupPhase::Completed | BackupPhase::Failed)
    }
}
