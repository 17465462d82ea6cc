//! Reconciles the Services and disruption budgets of Edge and Authority pools.

use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use k8s_openapi::NamespaceResourceScope;
use kube::api::PartialObjectMeta;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{LAYER_LABEL, Layer};
use thermocline_fleet::home::NodeRun;

use super::{HomeError, KubernetesHome};
use crate::build;
use crate::cache::Watched;
use crate::names::{FINGERPRINT, layers_service, of_pool};

impl KubernetesHome {
    pub(super) async fn apply_layer_objects(&self, runs: &[&NodeRun]) -> Result<(), HomeError> {
        let owner = self.owner();
        // An object without an owner would outlive the cluster.
        if owner.reference.is_none() {
            return Ok(());
        }
        self.apply_exactly(&self.cache.budgets, build::layer_budgets(&owner, runs)).await?;
        self.apply_exactly(&self.cache.services, build::layer_services(&owner, runs)).await
    }

    /// Applies the objects that are missing or outdated, and deletes the layers' other objects of that kind.
    async fn apply_exactly<K>(&self, cache: &Watched<PartialObjectMeta<K>>, wanted: Vec<K>) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
        K: Serialize + DeserializeOwned + Clone + Debug + Send + Sync + 'static,
    {
        for found in cache.of(&self.key()) {
            let name = found.name_any();
            if found.labels().contains_key(LAYER_LABEL) && wanted.iter().all(|object| object.name_any() != name) {
                self.apply_or_delete(cache, &name, None).await?;
            }
        }
        for mut object in wanted {
            // The cache has only metadata.
            let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(format!("{object:?}")).to_string();
            let name = object.name_any();
            let found = cache.get(&self.namespace, &name);
            if found.is_none_or(|found| found.annotations().get(FINGERPRINT) != Some(&digest)) {
                object.annotations_mut().insert(FINGERPRINT.to_owned(), digest);
                self.apply_or_delete(cache, &name, Some(object)).await?;
            }
        }
        Ok(())
    }

    /// The names under which clients reach edges and validators, for the cluster's certificate.
    pub(super) fn layer_dns_names(&self) -> Vec<String> {
        let (pools, mut names) = (self.cache.pools.of(&self.key()), Vec::new());
        if pools.iter().any(|pool| !pool.extensions().layer.is_active()) {
            names.extend(build::qualified(&self.namespace, &format!("*.{}", layers_service(&self.cluster))));
        }
        for pool in pools.iter().filter(|pool| pool.extensions().layer == Layer::Edge) {
            let service = of_pool(&self.cluster, &pool.name_any());
            names.extend(build::qualified(&self.namespace, &service).into_iter().chain([service]));
        }
        names.sort();
        names
    }
}
