//! Keeps a cluster's NetworkPolicy and external Service as its spec says.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
use kube::api::PartialObjectMeta;
use kube::core::PartialObjectMetaExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thermocline_crds::Extensible;
use thermocline_fleet::chain;

use super::{HomeError, KubernetesHome};
use crate::build;
use crate::cache::Watched;
use crate::names::{external_service, nodes_service};

/// The outcome of the last reconciliation of both objects.
#[derive(Default, Clone)]
pub(super) struct NetworkState {
    /// The cluster's generation, and the resource versions that its objects had afterwards.
    applied: Option<(Option<i64>, [Option<String>; 2])>,
    pub(super) problem: Option<String>,
}

impl KubernetesHome {
    /// A failure, such as a node port that is taken, becomes the cluster's Degraded condition and stops nothing else.
    pub(crate) async fn reconcile_network(&self) {
        let Some(cluster) = self.cache.clusters.get(&self.namespace, &self.cluster) else { return };
        let (policies, services) = (&self.cache.network_policies, &self.cache.services);
        let (policy_name, service_name) = (nodes_service(&self.cluster), external_service(&self.cluster));
        let observe = || {
            let policy =
                policies.get(&self.namespace, &policy_name).and_then(|one| one.metadata.resource_version.clone());
            let service =
                services.get(&self.namespace, &service_name).and_then(|one| one.metadata.resource_version.clone());
            (cluster.metadata.generation, [policy, service])
        };
        if self.network.lock().applied == Some(observe()) {
            return;
        }
        let (spec, owner, operator) = (cluster.extensions(), self.owner(), self.client.default_namespace());
        let (kv, redis) = (cluster.spec.listeners.kv, spec.listeners.redis);
        let policy = spec.network_policy.map(|rules| build::network_policy(&owner, &rules, operator, redis.is_some()));
        let service =
            spec.external_service.map(|service| build::with_redis(build::external_service(&owner, service, kv), redis));
        let outcome = async {
            self.apply_or_delete(policies, &policy_name, policy).await?;
            self.apply_or_delete(services, &service_name, service).await
        };
        let problem = outcome.await.err().map(|error| chain(&error));
        *self.network.lock() = NetworkState { applied: problem.is_none().then(observe), problem };
    }

    pub(super) async fn apply_or_delete<K>(
        &self,
        cache: &Watched<PartialObjectMeta<K>>,
        name: &str,
        wanted: Option<K>,
    ) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
        K: Serialize + DeserializeOwned + Clone + Debug + Send + Sync + 'static,
    {
        if let Some(wanted) = wanted {
            self.may_make(&wanted).await?;
            cache.catch_up(&self.put(&wanted).await?.meta().clone().into_response_partial()).await;
        } else if cache.get(&self.namespace, name).is_some_and(|found| self.own(&*found).is_ok()) {
            self.remove::<K>(name).await?;
        }
        Ok(())
    }
}
