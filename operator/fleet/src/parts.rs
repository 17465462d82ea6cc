//! The objects of a cluster, parsed and by name, and which of several governs. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use thermocline_crds::v1alpha1::{
    MigrationPolicy, PoolExtensions, ReadConfirmation, RedisCluster, StorageNode, ValidatedCluster, ValidatedPolicy,
    ValidatedPool, ValidatedTier, ZONE_LABEL,
};
use thermocline_crds::validate::{self, Violation};
use thermocline_crds::{Extensible, Kind, Object, Validated};

use crate::tier_settings::Annotated;

/// The objects.
pub(crate) struct Parts<'a> {
    pub(crate) clusters: BTreeMap<&'a str, ValidatedCluster>,
    /// Of each cluster the object's uid: a cluster of the same name made later has another.
    pub(crate) uids: BTreeMap<&'a str, String>,
    pub(crate) tiers: BTreeMap<&'a str, ValidatedTier>,
    pub(crate) pools: BTreeMap<&'a str, ValidatedPool>,
    pool_extensions: BTreeMap<&'a str, PoolExtensions>,
    pub(crate) redis_port: Option<u16>,
    pub(crate) read_confirmation: Option<ReadConfirmation>,
    pub(crate) batch_get_limit: Option<String>,
    pub(crate) snapshot_rate: Option<String>,
    pub(crate) redis_cluster: RedisCluster,
    pub(crate) policies: Vec<(&'a MigrationPolicy, ValidatedPolicy)>,
    /// The objects of nodes, with whether they are to go and what they told last.
    pub(crate) nodes: BTreeMap<&'a str, &'a StorageNode>,
    /// The zones that pools and nodes are labelled with.
    pub(crate) zones: BTreeMap<(Kind, &'a str), &'a str>,
    pub(crate) annotated: Annotated<'a>,
    pub(crate) invalid: Vec<(Kind, String, String)>,
}

impl<'a> Parts<'a> {
    pub(crate) fn of(objects: &'a [Object]) -> Self {
        let mut parts = Self {
            clusters: BTreeMap::new(),
            uids: BTreeMap::new(),
            tiers: BTreeMap::new(),
            pools: BTreeMap::new(),
            pool_extensions: BTreeMap::new(),
            redis_port: None,
            read_confirmation: None,
            batch_get_limit: None,
            snapshot_rate: None,
            redis_cluster: RedisCluster::default(),
            policies: Vec::new(),
            nodes: BTreeMap::new(),
            zones: BTreeMap::new(),
            annotated: Annotated::of(objects),
            invalid: Vec::new(),
        };
        for object in objects {
            if let Some(zone) = object.metadata().labels.as_ref().and_then(|labels| labels.get(ZONE_LABEL)) {
                parts.zones.insert((object.kind(), object.name()), zone);
            }
            match (object.validated(), object) {
                (Ok(Validated::StorageCluster(cluster)), Object::StorageCluster(raw)) => {
                    let spec = raw.extensions();
                    parts.redis_port = spec.listeners.redis;
                    parts.read_confirmation = spec.read_confirmation;
                    parts.batch_get_limit = spec.batch_get_size().ok().flatten().map(|size| size.to_string());
                    parts.snapshot_rate = spec.snapshot_rate().ok().flatten().map(|rate| rate.to_string());
                    parts.redis_cluster = spec.redis_cluster.unwrap_or_default();
                    parts.clusters.insert(object.name(), cluster);
                    parts.uids.insert(object.name(), object.metadata().uid.clone().unwrap_or_default());
                }
                (Ok(Validated::StorageTier(tier)), _) => {
                    parts.tiers.insert(object.name(), *tier);
                }
                (Ok(Validated::StoragePool(pool)), Object::StoragePool(raw)) => {
                    parts.pool_extensions.insert(object.name(), raw.extensions());
                    parts.pools.insert(object.name(), pool);
                }
                (Ok(Validated::MigrationPolicy(policy)), Object::MigrationPolicy(raw)) => {
                    parts.policies.push((raw, policy));
                }
                (Ok(Validated::StorageNode(_)), Object::StorageNode(raw)) => {
                    parts.nodes.insert(object.name(), raw);
                }
                (Ok(_), _) => {}
                (Err(error), _) => {
                    parts.invalid.push((object.kind(), object.name().to_owned(), error.to_string()));
                }
            }
        }
        parts
    }

    /// The layer of a pool, and the settings of that layer.
    pub(crate) fn extensions_of(&self, pool: &ValidatedPool) -> PoolExtensions {
        self.pool_extensions.get(pool.name.as_str()).cloned().unwrap_or_default()
    }

    /// The zone of a node: its own, else that of its pool.
    pub(crate) fn zone_of(&self, pool: &str, node: &str) -> String {
        let own = self.zones.get(&(Kind::StorageNode, node));
        own.or_else(|| self.zones.get(&(Kind::StoragePool, pool))).copied().unwrap_or_default().to_owned()
    }

    /// The tiers of a pool, fastest first, each as it is there.
    pub(crate) fn tiers_of(&self, pool: &ValidatedPool) -> Result<Vec<ValidatedTier>, String> {
        let mut tiers = Vec::with_capacity(pool.tiers.len());
        for in_pool in &pool.tiers {
            let tier = self.tiers.get(in_pool.name.as_str()).filter(|tier| tier.cluster == pool.cluster);
            let tier = tier.ok_or_else(|| format!("there is no StorageTier {}; apply it", in_pool.name))?;
            tiers.push(tier.in_pool(in_pool));
        }
        tiers.sort_by_key(|tier| tier.rank);
        if let Some([one, other]) = tiers.array_windows().find(|[one, other]| one.rank == other.rank) {
            return Err(format!(
                "{} and {} both have rank {}: every tier needs a unique rank",
                one.name, other.name, one.rank
            ));
        }
        Ok(tiers)
    }

    /// The policies for a pool, the one that governs it first.
    pub(crate) fn policies_for(&self, pool: &ValidatedPool) -> Vec<(&'a str, &ValidatedPolicy)> {
        let mut found: Vec<_> =
            self.policies.iter().filter(|(raw, _)| is_for(raw, pool.cluster.as_str(), pool.name.as_str())).collect();
        found.sort_by_key(|(raw, _)| precedence(raw));
        found.into_iter().map(|(raw, policy)| (raw.metadata.name.as_deref().unwrap_or_default(), policy)).collect()
    }
}

/// Whether a policy is for a pool: for it by name, or for all of its cluster.
#[must_use]
pub fn is_for(policy: &MigrationPolicy, cluster: &str, pool: &str) -> bool {
    let pools = &policy.spec.pools;
    policy.spec.cluster == cluster && (pools.is_empty() || pools.iter().any(|named| named == pool))
}

/// Of several policies for one pool the least governs it: what names it beats what is for all, then the oldest wins.
#[must_use]
pub fn precedence(policy: &MigrationPolicy) -> (bool, Option<Timestamp>, Option<String>) {
    let born = policy.metadata.creation_timestamp.as_ref().map(|time| time.0);
    (policy.spec.pools.is_empty(), born, policy.metadata.name.clone())
}

/// What objects say of each other and is not so: kind, name, why. An API server takes them all the same.
pub(crate) fn contradictions(objects: &[Object]) -> Vec<(Kind, String, String)> {
    let of_object = |violation: Violation| {
        let named = violation.object.as_deref()?.split_once('/')?;
        let object = objects.iter().find(|object| (object.kind().as_str(), object.name()) == named)?;
        Some((object.kind(), object.name().to_owned(), format!("{}: {}", violation.path, violation.message)))
    };
    validate::part(objects).0.into_iter().filter_map(of_object).collect()
}
