//! The fields of a StorageCluster's `spec` that the exhaustive [`StorageClusterSpec`](super::StorageClusterSpec) cannot gain.
//!
//! [`Extended`](crate::Extended) reads and writes them.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FieldError, RestoreFrom, field, sized};
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size, positive_byte_size, secret_name, time_span};
use crate::time_span::TimeSpan;

const LEAST_SNAPSHOT_RATE: &str = "1Mi";

/// Further fields of a StorageCluster's `spec`.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClusterExtensions {
    /// TLS on the client port, and mutual TLS on the admin and peer ports. Default: plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// Authentication of clients as StorageUsers. Default: anonymous clients have access to all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// NetworkPolicy for the node pods. Only nodes reach the peer port, and only nodes and the operator reach the admin port.
    /// Default: no NetworkPolicy. Kubernetes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkRules>,
    /// Service `CLUSTER-external`, which exposes the client port and the Redis port outside Kubernetes. Default: no such Service. Kubernetes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_service: Option<ExternalService>,
    /// Traffic distribution of the client Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic_distribution: Option<TrafficDistribution>,
    /// Backup to restore, once. The cluster must be empty. It refuses clients and is not Ready until the restore is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
    /// How a shard's leader confirms its leadership for a linearizable read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_confirmation: Option<ReadConfirmation>,
    /// Size limit of a `BatchGet` response, for calls without the metadata `thermocline-max-response-bytes`. A larger response fails with
    /// `OUT_OF_RANGE`. Set `4Mi` for clients that split a batch on that error. A change causes a rolling restart. Default and upper bound: 64 MiB of
    /// keys and values.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "positive_byte_size")]
    pub batch_get_limit: Option<String>,
    /// Rate limit of all snapshots that one node sends for repairs and shard moves, at least `1Mi`. A change causes a rolling restart.
    /// Default: `256Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SNAPSHOT_RATE))]
    pub snapshot_bytes_per_second: Option<String>,
    /// Replies to the Redis command `CLUSTER`. A change causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_cluster: Option<RedisCluster>,
    /// Which keys a nearly full cluster may delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction: Option<KeyEviction>,
    /// Further fields of `listeners`.
    #[serde(default, skip_serializing_if = "ListenerExtensions::is_empty")]
    pub listeners: ListenerExtensions,
}

/// How a shard's leader confirms its leadership for a linearizable read. `Lease` needs no message, and assumes that each node's
/// monotonic clock runs within 10 % of real time. `Quorum` takes a round trip, and assumes nothing. A change causes a rolling
/// restart. Default: `Lease`, or `Quorum` if a build without leases bootstrapped the cluster.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadConfirmation {
    /// By a leader lease.
    Lease,
    /// By a round trip to a quorum.
    Quorum,
}

/// Which keys a nearly full cluster deletes to make room, coldest first. With `None`, the default, it deletes nothing and refuses
/// writes. `AllKeys` allows any key, and `WithTtl` only keys with a TTL. Keys under a prefix rule with a `slowestTier` always stay.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyEviction {
    /// No key.
    None,
    /// Any key.
    AllKeys,
    /// Keys with a TTL.
    WithTtl,
}

/// Replies to the Redis command `CLUSTER`.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RedisCluster {
    /// Whether `CLUSTER` describes one primary with all slots. With `false` it fails, as on a standalone Redis server, so applications that
    /// probe it stay in standalone mode. Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// DNS name or IP address that `CLUSTER` announces, without a port. With TLS, the certificate needs it too. Default: the node's IP address, or
    /// with TLS a name that its certificate has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9A-Za-z][0-9A-Za-z.-]{0,252}|([0-9A-Fa-f]{0,4}:){2,7}[0-9A-Fa-f]{0,4})$"))]
    pub announced_host: Option<String>,
}

/// Further fields of a StorageCluster's `spec.listeners`.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("!has(self.redis) || !(self.redis in [self.kv, self.admin, self.http, self.peer])")
    .message("redis must differ from the ports of kv, admin, http and peer"))]
#[non_exhaustive]
pub struct ListenerExtensions {
    /// Port of the Redis protocol on the Active nodes and edges, usually 6379. Default: the protocol is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 65535))]
    pub redis: Option<u16>,
}

impl ListenerExtensions {
    const fn is_empty(&self) -> bool {
        self.redis.is_none()
    }
}

impl ClusterExtensions {
    /// Whether anonymous clients are refused.
    #[must_use]
    pub fn requires_login(&self) -> bool {
        self.auth.as_ref().is_some_and(|auth| auth.required)
    }

    /// Whether nodes need certificates and an access policy.
    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.tls.is_some() || self.requires_login()
    }

    /// The parsed `batchGetLimit`.
    pub fn batch_get_size(&self) -> Result<Option<ByteSize>, FieldError> {
        self.batch_get_limit.as_ref().map(|text| field("spec.batchGetLimit", text)).transpose()
    }

    /// The parsed `snapshotBytesPerSecond`.
    pub fn snapshot_rate(&self) -> Result<Option<ByteSize>, FieldError> {
        let parse = |text| sized("spec.snapshotBytesPerSecond", text, LEAST_SNAPSHOT_RATE, None);
        self.snapshot_bytes_per_second.as_deref().map(parse).transpose()
    }

    /// Parses the texts that the schema cannot check.
    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        self.batch_get_size()?;
        self.snapshot_rate()?;
        self.tls.as_ref().map(Tls::lifetime).transpose().map(drop)
    }
}

/// TLS settings.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(self.mode == 'Secret') == (has(self.secretName) || has(self.roleSecrets))")
    .message("roleSecrets or secretName is required with mode Secret, and not allowed with mode Generated"))]
#[x_kube(validation = Rule::new("!(has(self.secretName) && has(self.roleSecrets))")
    .message("secretName and roleSecrets cannot be combined"))]
#[x_kube(validation = Rule::new("self.mode == 'Generated' || !(has(self.extraNames) || has(self.certificateLifetime))")
    .message("extraNames and certificateLifetime apply only to mode Generated"))]
#[non_exhaustive]
pub struct Tls {
    /// Source of the certificates. With `Generated`, the operator runs a CA and renews a certificate for each role. With `Secret`, they
    /// come from `roleSecrets` or `secretName`.
    #[serde(default)]
    pub mode: TlsMode,
    /// Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. The certificate needs the DNS name
    /// `CLUSTER.NAMESPACE.svc` (in a local cluster, `localhost`), and must allow server and client authentication. All roles share
    /// it, so prefer `roleSecrets`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "secret_name")]
    pub secret_name: Option<String>,
    /// A Secret for each role, in place of `secretName` and with the same requirements. Each certificate also needs the DNS name
    /// `ROLE.role.CLUSTER.NAMESPACE.svc` (in a local cluster, `ROLE.role.localhost`), and its own key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_secrets: Option<RoleSecrets>,
    /// Further DNS names and IP addresses of the generated certificate, such as that of a load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(regex(pattern = r"^(\*\.)?[0-9A-Za-z.:-]{1,253}$")))]
    pub extra_names: Vec<String>,
    /// Lifetime of the generated certificate, from `10s` to `19800h`. It is renewed after two thirds. Default: `2160h` (90 days).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time_span")]
    pub certificate_lifetime: Option<String>,
    /// Also accepts plaintext on the client port, while existing clients change to TLS.
    #[serde(default)]
    pub allow_plaintext: bool,
}

impl Tls {
    /// The parsed `certificateLifetime`.
    pub fn lifetime(&self) -> Result<Duration, FieldError> {
        const FIELD: &str = "spec.tls.certificateLifetime";
        let text = self.certificate_lifetime.as_deref().unwrap_or("2160h");
        let lifetime = field::<TimeSpan>(FIELD, text)?.as_duration();
        if (Duration::from_secs(10)..=Duration::from_hours(19_800)).contains(&lifetime) {
            return Ok(lifetime);
        }
        Err(FieldError { field: FIELD.to_owned(), message: format!("{text} is not allowed: it must be 10s to 19800h") })
    }
}

/// The names of the TLS Secrets of the roles.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleSecrets {
    /// Secret of the operator.
    #[schemars(schema_with = "secret_name")]
    pub operator: String,
    /// Secret of the Active nodes.
    #[schemars(schema_with = "secret_name")]
    pub active: String,
    /// Secret of the edges.
    #[schemars(schema_with = "secret_name")]
    pub edge: String,
    /// Secret of the validators.
    #[schemars(schema_with = "secret_name")]
    pub validator: String,
}

/// The source of a certificate.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// The operator's own CA.
    #[default]
    Generated,
    /// A Secret.
    Secret,
}

/// Authentication settings.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Auth {
    /// Refuses anonymous clients. Without `tls`, clients may send their passwords in plaintext, but nodes still use mutual TLS.
    #[serde(default)]
    pub required: bool,
}

/// The sources that may reach node pods.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkRules {
    /// Sources that may reach the client port and the Redis port. Default: all pods in the cluster's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub clients: Option<Vec<NetworkSource>>,
}

/// Pods, or a range of addresses.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.cidr) || !(has(self.namespaceName) || has(self.podLabels))",
    "message": "cidr cannot be combined with namespaceName or podLabels",
}]))]
#[non_exhaustive]
pub struct NetworkSource {
    /// Namespace of the pods. Default: the cluster's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_name: Option<String>,
    /// Labels of the pods. Default: all pods of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_labels: Option<BTreeMap<String, String>>,
    /// Address range, such as `203.0.113.0/24`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cidr: Option<String>,
}

/// A Service for clients outside Kubernetes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ExternalService {
    /// Type of the Service.
    #[serde(rename = "type")]
    pub service_type: ServiceType,
    /// Node port of the Service. Default: Kubernetes assigns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
    /// Address ranges that the load balancer accepts. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancer_source_ranges: Option<Vec<String>>,
    /// Seconds for which a terminating pod keeps serving, so that the load balancer can take it out first. A change applies to
    /// new pods, and restarts none. Default: 30 for a LoadBalancer, and 0 for a NodePort.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 120))]
    pub shutdown_delay_seconds: Option<i32>,
    /// Annotations of the Service, for the cloud's load balancer controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// Traffic distribution of the client Service. `PreferClose` connects a client to a node in its own zone, if one is ready.
/// Default: any ready node. Needs Kubernetes 1.31 or later.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrafficDistribution {
    /// Prefers nodes in the client's zone.
    PreferClose,
}

/// The type of an external Service.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServiceType {
    /// A cloud load balancer.
    LoadBalancer,
    /// A port on the Kubernetes nodes.
    NodePort,
}
