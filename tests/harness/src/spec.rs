//! The manifests of a test cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::TcpListener;

use anyhow::Result;
use serde_json::{Value, json};

use crate::Site;

/// The name of every test cluster.
pub const CLUSTER: &str = "test";
/// The nodes of the default pool.
pub const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];

/// The objects of a cluster. The default has three nodes, three tiers and the product's default policy.
#[derive(Debug, Clone)]
#[must_use]
pub struct Spec {
    /// Each object's `spec`, by kind and name.
    objects: BTreeMap<(String, String), Value>,
    pub(crate) environment: Vec<(String, OsString)>,
    has_redis: bool,
    pub(crate) is_secured: bool,
}

impl Default for Spec {
    fn default() -> Self {
        let mut spec = Self { objects: BTreeMap::new(), environment: Vec::new(), has_redis: false, is_secured: false };
        let tiers = [("hot", 0, "NVMe"), ("warm", 10, "SSD"), ("cold", 20, "HDD")];
        for (name, rank, medium) in tiers {
            spec.patch("StorageTier", name, json!({"rank": rank, "medium": medium, "size": "256Mi", "reserve": "4Mi"}));
        }
        let tiers = tiers.map(|(name, ..)| json!({"name": name}));
        spec.cluster(json!({"version": "0.1.0"}))
            .pool(json!({"replicas": 3, "tiers": tiers, "resources": {"limits": {"memory": "256Mi"}}}))
    }
}

impl Spec {
    /// Adds an object, or applies a JSON merge patch to its `spec`.
    pub fn object(mut self, kind: &str, name: &str, patch: Value) -> Self {
        self.patch(kind, name, patch);
        self
    }

    /// Patches the StorageCluster.
    pub fn cluster(self, patch: Value) -> Self {
        self.object("StorageCluster", CLUSTER, patch)
    }

    /// Patches the pool `main`.
    pub fn pool(self, patch: Value) -> Self {
        self.object("StoragePool", "main", patch)
    }

    /// Adds or patches the MigrationPolicy `manual`.
    pub fn policy(self, patch: Value) -> Self {
        self.object("MigrationPolicy", "manual", patch)
    }

    /// Pauses the planner, for a test that places shards itself or relies on where they are. Repairs still run.
    pub fn paused(self) -> Self {
        self.policy(json!({"mode": "Paused", "tiering": "Auto"}))
            // Leaders and replicas also stay in place in a test that changes the mode.
            .policy(json!({"triggers": {"disabled": ["Rebalance", "NodeOverload"]}}))
    }

    /// Opens the Redis listener on a free port.
    pub fn redis(self) -> Self {
        Self { has_redis: true, ..self }
    }

    /// One node, and so one replica of each shard. The shard operations of [`Cluster`](crate::Cluster) need three.
    pub fn single_node(self) -> Self {
        self.pool(json!({"replicas": 1, "replication": {"data": 1}}))
    }

    pub(crate) fn is_single_node(&self) -> bool {
        self.objects.get(&("StoragePool".to_owned(), "main".to_owned())).is_some_and(|pool| pool["replicas"] == 1)
    }

    /// Requires TLS and a login, and adds the user [`ADMIN`](crate::ADMIN).
    pub fn secured(self) -> Self {
        Self { is_secured: true, ..self }.cluster(json!({"tls": {"mode": "Generated"}, "auth": {"required": true}}))
    }

    /// Sets an environment variable for `thermoctl`, and so for the supervisor.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Returns the manifest of the patched object.
    pub(crate) fn patch(&mut self, kind: &str, name: &str, patch: Value) -> String {
        let initial = if kind == "StorageCluster" { json!({}) } else { json!({"cluster": CLUSTER}) };
        let spec = self.objects.entry((kind.to_owned(), name.to_owned())).or_insert(initial);
        merge(spec, patch);
        manifest(kind, name, spec)
    }

    /// Adds the ports of a site, and writes the site's manifests.
    pub fn write(&mut self, site: &Site) -> Result<()> {
        let ([kv, admin, http, peer], redis) = (site.ports, self.has_redis.then(|| further_port(site)).transpose()?);
        self.patch(
            "StorageCluster",
            CLUSTER,
            json!({"listeners": {"kv": kv, "admin": admin, "http": http, "peer": peer}}),
        );
        self.patch("StorageCluster", CLUSTER, json!({"listeners": {"redis": redis}}));
        Ok(std::fs::write(site.manifests(), self.manifests())?)
    }

    /// All objects, as YAML documents.
    #[must_use]
    pub fn manifests(&self) -> String {
        self.objects.iter().map(|((kind, name), spec)| manifest(kind, name, spec)).collect()
    }
}

/// One YAML document with an object.
#[must_use]
pub fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    let object =
        json!({"apiVersion": "thermocline.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    format!("---\n{object}\n")
}

/// One YAML document with a Secret.
#[must_use]
pub fn secret(name: &str, data: &Value) -> String {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    format!("---\n{secret}\n")
}

fn further_port(site: &Site) -> Result<u16> {
    loop {
        let port = TcpListener::bind((site.address, 0))?.local_addr()?.port();
        if !site.ports.contains(&port) {
            return Ok(port);
        }
    }
}

pub(crate) fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (field, value) in patch {
                merge(target.entry(field).or_insert(Value::Null), value);
            }
            target.retain(|_, value| !value.is_null());
        }
        (target, patch) => *target = patch,
    }
}
