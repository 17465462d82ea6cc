//! The objects of a cluster: read from the cache, written to the API server.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thermocline_crds::reasons::Reason;
use thermocline_crds::v1alpha1::{
    Backup, BackupSchedule, Migration, MigrationPolicy, StorageCluster, StorageNode, StoragePool, StorageTier,
    StorageUser,
};
use thermocline_crds::{AuxiliaryKind, Extended, Kind, Object};
use thermocline_fleet::home::Change;
use thermocline_fleet::status;

use super::{HomeError, KubernetesHome, failed};
use crate::cache::{ClusterKey, Watched};
use crate::names::{CLUSTER_ID_LABEL, CLUSTER_LABEL, MANAGER, POOL_LABEL};

/// What all of our kinds are.
pub(super) trait Ours:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Serialize
    + DeserializeOwned
    + Clone
    + std::fmt::Debug
    + Send
    + Sync
    + 'static
{
}

impl Ours for Extended<StorageCluster> {}
impl Ours for StorageUser {}
impl Ours for Backup {}
impl Ours for BackupSchedule {}
impl Ours for StorageTier {}
impl Ours for Extended<StoragePool> {}
impl Ours for StorageNode {}
impl Ours for Extended<MigrationPolicy> {}
impl Ours for Migration {}

impl KubernetesHome {
    /// All objects of the cluster, as the API server last told them.
    pub(super) fn objects(&self) -> Vec<Object> {
        let mut objects = Vec::new();
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster);
        objects.extend(cluster.map(|cluster| Object::StorageCluster(self.with_the_id_of_its_data(&cluster))));
        let key = self.key();
        objects.extend(of(&self.cache.tiers, &key, Object::StorageTier));
        objects.extend(of(&self.cache.pools, &key, |pool| Object::StoragePool(pool.into_inner())));
        objects.extend(of(&self.cache.nodes, &key, Object::StorageNode));
        objects.extend(of(&self.cache.policies, &key, |policy| Object::MigrationPolicy(policy.into_inner())));
        objects.extend(of(&self.cache.migrations, &key, Object::Migration));
        objects.sort_by(|one, other| (one.kind(), one.name()).cmp(&(other.kind(), other.name())));
        objects
    }

    /// A cluster that is created anew is that of the data which is there: as another one, its nodes would refuse their volumes.
    fn with_the_id_of_its_data(&self, cluster: &StorageCluster) -> StorageCluster {
        let mut cluster = StorageCluster::clone(cluster);
        let claims = self.cache.claims.of(&self.key());
        let kept = claims.iter().find_map(|claim| claim.labels().get(CLUSTER_ID_LABEL).cloned());
        cluster.metadata.uid = kept.or(cluster.metadata.uid);
        cluster
    }

    pub(super) async fn apply_one(&self, object: Object) -> Result<Change, HomeError> {
        match object {
            Object::Migration(migration) => self.apply_to(&self.cache.migrations, migration).await,
            Object::StorageNode(node) => self.apply_to(&self.cache.nodes, node).await,
            // A person's.
            other => Err(HomeError::NotOurs(format!("{}/{}", other.kind(), other.name()))),
        }
    }

    pub(super) async fn delete_one(&self, kind: Kind, name: &str) -> Result<bool, HomeError> {
        let is_there = self.objects().iter().any(|object| object.kind() == kind && object.name() == name);
        match kind {
            Kind::Migration => self.remove::<Migration>(name).await?,
            Kind::StorageNode => self.remove::<StorageNode>(name).await?,
            _ => return Err(HomeError::NotOurs(format!("{kind}/{name}"))),
        }
        Ok(is_there)
    }

    pub(super) async fn write_one_status(&self, object: Object) -> Result<(), HomeError> {
        match object {
            Object::StorageCluster(object) => self.tell(&self.cache.clusters, &object.into()).await,
            Object::StorageTier(object) => self.tell(&self.cache.tiers, &object).await,
            Object::StoragePool(object) => self.tell(&self.cache.pools, &object.into()).await,
            Object::MigrationPolicy(object) => self.tell(&self.cache.policies, &object.into()).await,
            Object::Migration(object) => {
                let before = self.cache.migrations.get(&self.namespace, &object.name_any());
                self.tell(&self.cache.migrations, &object).await?;
                let before = before.and_then(|before| before.status.clone()).unwrap_or_default();
                let cluster = [self.namespace.as_str(), object.spec.cluster.as_str()];
                self.settings.metrics.moved_in(cluster, &before, &object.status.unwrap_or_default());
                Ok(())
            }
            Object::StorageNode(mut object) => {
                if self.cache.nodes.get(&self.namespace, &object.name_any()).is_none() {
                    let labels = std::mem::take(object.labels_mut());
                    object.metadata = self.owner().metadata(object.name_any(), Some(&object.name_any()));
                    object.labels_mut().extend(labels);
                    self.make(&self.cache.nodes, &object).await?;
                }
                self.tell(&self.cache.nodes, &object).await
            }
        }
    }

    /// Has all objects of the cluster say why nothing is done for them.
    ///
    /// # Errors
    /// That a status cannot be written.
    pub async fn tell_unfollowed(&self, reason: Reason, why: &str) -> Result<(), HomeError> {
        // Nodes go on as they are.
        for object in self.objects().into_iter().filter(|object| object.kind() != Kind::StorageNode) {
            if let Some(told) = status::unfollowed(object, reason, why, (self.settings.clock)()) {
                self.write_one_status(told).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn make<K: Ours>(&self, cache: &Watched<K>, object: &K) -> Result<(), HomeError> {
        match self.api::<K>().create(&PostParams::default(), object).await {
            Ok(made) => cache.catch_up(&made).await,
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            Err(error) => return Err(failed("create", &object.name_any())(error)),
        }
        Ok(())
    }

    async fn apply_to<K: Ours>(&self, cache: &Watched<K>, mut object: K) -> Result<Change, HomeError> {
        let before = cache.get(&self.namespace, &object.name_any());
        let before = before.and_then(|before| before.meta().resource_version.clone());
        object.meta_mut().namespace = Some(self.namespace.clone());
        let applied = self.put(&object).await?;
        cache.catch_up(&applied).await;
        Ok(match before {
            None => Change::Created,
            before if before == applied.meta().resource_version => Change::Unchanged,
            Some(_) => Change::Configured,
        })
    }

    /// Replaces the status of an object; one that was deleted meanwhile needs none.
    pub(super) async fn tell<K: Ours>(&self, cache: &Watched<K>, object: &K) -> Result<(), HomeError> {
        let name = object.name_any();
        let text = |source| HomeError::Text { name: name.clone(), source };
        let mut whole = serde_json::to_value(object).map_err(text)?;
        if K::kind(&()) == Kind::StoragePool.as_str() {
            whole["status"]["selector"] = format!("{CLUSTER_LABEL}={},{POOL_LABEL}={name}", self.cluster).into();
        }
        let patch = serde_json::json!({
            "apiVersion": K::api_version(&()), "kind": K::kind(&()),
            "metadata": {"name": name}, "status": whole["status"].take(),
        });
        let params = PatchParams::apply(MANAGER).force();
        match self.api::<K>().patch_status(&name, &params, &Patch::Apply(patch)).await {
            Ok(written) => cache.catch_up(&written).await,
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            Err(error) => return Err(failed("update the status of", &name)(error)),
        }
        Ok(())
    }

    /// The object that an event is about; `None` where it is not there any more.
    pub(super) fn reference(&self, kind: &str, name: &str) -> Option<ObjectReference> {
        let metadata = match AuxiliaryKind::from_manifest(kind) {
            Some(kind) => {
                self.auxiliary_objects().iter().find(|one| (one.kind(), one.name()) == (kind, name))?.metadata().clone()
            }
            None => {
                self.objects().iter().find(|one| (one.kind().as_str(), one.name()) == (kind, name))?.metadata().clone()
            }
        };
        Some(ObjectReference {
            api_version: Some(thermocline_crds::v1alpha1::API_VERSION.to_owned()),
            kind: Some(kind.to_owned()),
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            ..ObjectReference::default()
        })
    }
}

fn of<K: Ours>(cache: &Watched<K>, cluster: &ClusterKey, wrap: fn(K) -> Object) -> Vec<Object> {
    cache.of(cluster).iter().map(|object| wrap(K::clone(object))).collect()
}
