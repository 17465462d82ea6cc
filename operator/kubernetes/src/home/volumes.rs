//! The volumes of a cluster's nodes: what they are asked to become, and with whom they go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use thermocline_crds::Kind;
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::{ValidatedPool, ValidatedPoolTier, ValidatedTier};
use thermocline_fleet::chain;
use thermocline_fleet::event::Event;
use thermocline_fleet::home::{Home, NodeRun};
use thermocline_fleet::roster::pool_of;
use tokio::time::Instant;

use super::{HomeError, KubernetesHome, failed, observe};
use crate::build::{self, ClaimNames, Fate};
use crate::cache::claimed;
use crate::names::{MANAGER, NODE_LABEL, ROOT_LABEL, TIER_LABEL, memory};

/// A volume that may not grow is asked for more again after so long.
const REFUSED: Duration = Duration::from_secs(60);

impl KubernetesHome {
    /// The volumes of a node.
    pub(super) fn claims_of(&self, node: &str) -> Vec<Arc<PersistentVolumeClaim>> {
        let mut claims = self.cache.claims.of(&self.key());
        claims.retain(|claim| claim.labels().get(NODE_LABEL).is_some_and(|of| of == node));
        claims
    }

    /// The names of a node's PVCs.
    pub(super) fn claim_names(&self, node: &str) -> ClaimNames {
        ClaimNames::of(node, self.claims_of(node).iter().map(Arc::as_ref))
    }

    /// The PVC of a node's tier, under either of its names.
    pub(super) fn claim_of(&self, node: &str, tier: &str) -> Option<Arc<PersistentVolumeClaim>> {
        self.cache.claims.get(&self.namespace, self.claim_names(node).existing(tier)?)
    }

    /// Refuses a PVC of another cluster or node. Names can collide: tier `a` of `b-c-0`, and tier `a-b` of `c-0`.
    pub(super) fn own_claim(
        &self,
        found: &PersistentVolumeClaim,
        wanted: &PersistentVolumeClaim,
    ) -> Result<(), HomeError> {
        self.own(found)?;
        if found.labels().get(NODE_LABEL) == wanted.labels().get(NODE_LABEL) {
            return Ok(());
        }
        Err(HomeError::Taken { kind: PersistentVolumeClaim::kind(&()).into_owned(), name: found.name_any() })
    }

    /// Why some volume is smaller than declared.
    pub(super) fn shortfall(&self) -> Option<String> {
        let size = |claim: &PersistentVolumeClaim| {
            let (node, name) = (claim.labels().get(NODE_LABEL)?, claim.labels().get(TIER_LABEL)?);
            self.tiers_of(node).iter().find(|tier| tier.name.as_str() == name).map(|tier| tier.size)
        };
        self.cache.claims.of(&self.key()).iter().find_map(|claim| build::shortfall(claim, || size(claim)))
    }

    /// The tier on whose volume a node's log is: where it began, else the fastest.
    pub(super) fn root_tier(&self, run: &NodeRun) -> String {
        let claims = self.claims_of(&run.name);
        let root = claims.iter().find(|claim| claim.labels().contains_key(ROOT_LABEL));
        let known = root.and_then(|claim| claim.labels().get(TIER_LABEL).cloned());
        known.or_else(|| run.config.tiers.first().map(|tier| tier.name.clone())).unwrap_or_default()
    }

    /// Tiers that a node told of last and that are not declared any more, as far as their volumes are there.
    pub(super) fn tiers_to_let_go(&self, run: &NodeRun) -> Vec<String> {
        let node = self.cache.nodes.get(&self.namespace, &run.name);
        let told = node.iter().flat_map(|node| node.status.iter().flat_map(|status| &status.tiers));
        let is_declared = |name: &String| run.config.tiers.iter().any(|tier| tier.name == *name);
        let has_volume = |name: &String| {
            self.claim_of(&run.name, name).is_some_and(|claim| claim.metadata.deletion_timestamp.is_none())
        };
        told.map(|tier| tier.name.clone()).filter(|name| !is_declared(name) && has_volume(name)).collect()
    }

    /// The pool that a node is of, where it can be followed.
    pub(super) fn pool_of(&self, node: &str) -> Option<ValidatedPool> {
        let pool = self.cache.pools.get(&self.namespace, pool_of(node)?)?;
        ValidatedPool::try_from(&**pool).ok().filter(|pool| pool.cluster.as_str() == self.cluster)
    }

    /// The tiers of a node, as they are in its pool.
    pub(super) fn tiers_of(&self, node: &str) -> Vec<ValidatedTier> {
        let tier = |in_pool: &ValidatedPoolTier| {
            let tier = self.cache.tiers.get(&self.namespace, in_pool.name.as_str())?;
            Some(ValidatedTier::try_from(&*tier).ok()?.in_pool(in_pool))
        };
        self.pool_of(node).iter().flat_map(|pool| &pool.tiers).filter_map(tier).collect()
    }

    /// What is to become of a node's volume.
    fn fate(&self, claim: &PersistentVolumeClaim, tiers: &[ValidatedTier]) -> Fate {
        let of = claim.labels().get(TIER_LABEL);
        let grows = |class: &str| Some(self.cache.classes.outside(class)?.allow_volume_expansion == Some(true));
        let tier = tiers.iter().find(|tier| of.is_some_and(|of| of == tier.name.as_str()));
        tier.map_or(Fate::Stays, |tier| build::fate(claim, tier, grows))
    }

    /// Why a node's volumes can never be what is declared.
    pub(super) fn misfit_of(&self, node: &str, tiers: &[ValidatedTier]) -> Option<String> {
        self.claims_of(node).iter().find_map(|claim| match self.fate(claim, tiers) {
            Fate::IsReplaced(why) => Some(why),
            Fate::Stays | Fate::Grows(_) | Fate::IsClaimedAnew => None,
        })
    }

    /// Whom volumes belong to: the cluster, where it takes them along.
    pub(super) fn owner_of_volumes(&self) -> Option<OwnerReference> {
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster)?;
        cluster.takes_volumes_along().then(|| cluster.controller_owner_ref(&())).flatten()
    }

    /// Has volumes go with the cluster or stay, as it declares, and has those become what is declared that can.
    ///
    /// # Errors
    /// That the API server does not take it.
    pub async fn tend_volumes(&self) -> Result<(), HomeError> {
        let Some(cluster) = self.cache.clusters.get(&self.namespace, &self.cluster) else { return Ok(()) };
        let owner = self.owner_of_volumes();
        if let Some(memory) = self.cache.configurations.get(&self.namespace, &memory(&self.cluster)) {
            self.give::<ConfigMap>(&memory, owner.as_ref()).await?;
        }
        let claims = self.cache.claims.of(&self.key());
        // First of all: whoever took `Delete` back may delete the cluster next.
        for claim in &claims {
            self.give::<PersistentVolumeClaim>(claim, owner.as_ref()).await?;
        }
        let mut tiers: BTreeMap<String, Vec<ValidatedTier>> = BTreeMap::new();
        for claim in claims.iter().filter(|_| !cluster.spec.pause) {
            let Some(node) = claim.labels().get(NODE_LABEL) else { continue };
            let pool = pool_of(node).unwrap_or_default();
            let tiers = tiers.entry(pool.to_owned()).or_insert_with(|| self.grown_tiers_of(node));
            match self.fate(claim, tiers) {
                Fate::Grows(size) => self.grow(node, &claim.name_any(), size).await?,
                Fate::IsClaimedAnew => self.claim_anew(claim).await?,
                Fate::Stays if self.is_left_over(node, claim) => {
                    self.remove::<PersistentVolumeClaim>(&claim.name_any()).await?;
                }
                Fate::Stays | Fate::IsReplaced(_) => {}
            }
        }
        if cluster.spec.pause { Ok(()) } else { self.end_those_without_claims().await }
    }

    /// Whether a volume is that of a tier which was taken from the pool: the node has opened its data without it.
    fn is_left_over(&self, node: &str, claim: &PersistentVolumeClaim) -> bool {
        let (Some(pool), Some(of)) = (self.pool_of(node), claim.labels().get(TIER_LABEL)) else { return false };
        let is_named = pool.tiers.iter().any(|tier| tier.name.as_str() == of);
        let holds_log = claim.labels().contains_key(ROOT_LABEL);
        let pod = self.cache.pods.get(&self.namespace, node).filter(|pod| observe::is_ready(pod));
        let has = |pod: &Pod| claimed(pod).any(|(volume, _)| volume == of);
        !is_named && !holds_log && pod.is_some_and(|pod| !has(&pod))
    }

    /// Removes pods that wait for a claim which is not there: nobody would make it. They are made again, with it.
    async fn end_those_without_claims(&self) -> Result<(), HomeError> {
        for pod in self.cache.pods.of(&self.key()) {
            let waits = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none());
            let lacks = claimed(&pod).any(|(_, claim)| self.cache.claims.get(&self.namespace, claim).is_none());
            if waits && lacks && pod.metadata.deletion_timestamp.is_none() {
                self.remove::<Pod>(&pod.name_any()).await?;
            }
        }
        Ok(())
    }

    /// Asks for more of a volume. Where that is refused, such as for a quota, the node goes on with what it has, and it is tried again
    /// after a while.
    async fn grow(&self, node: &str, name: &str, size: ByteSize) -> Result<(), HomeError> {
        let rests = |at: &Instant| at.elapsed() < REFUSED;
        if self.refused_to_grow.lock().get(name).is_some_and(rests) {
            return Ok(());
        }
        let more = serde_json::json!({"spec": {"resources": {"requests": {"storage": size.to_string()}}}});
        let Err(error) = self.change::<PersistentVolumeClaim>(name, "expand PVC", &more).await else {
            self.refused_to_grow.lock().remove(name);
            return Ok(());
        };
        self.refused_to_grow.lock().insert(name.to_owned(), Instant::now());
        let why = chain(&error);
        tracing::warn!(node, volume = name, %size, error = why, "volume expansion failed");
        self.event(Event::warning((self.settings.clock)(), Kind::StorageNode, node, "CannotGrow", &why)).await
    }

    /// Removes a claim that has found no volume and asks for what is not declared any more.
    async fn claim_anew(&self, claim: &PersistentVolumeClaim) -> Result<(), HomeError> {
        // Not one that has found a volume meanwhile.
        let as_seen = Preconditions { resource_version: claim.resource_version(), uid: claim.uid() };
        let (name, params) = (claim.name_any(), DeleteParams::default().preconditions(as_seen));
        match self.api::<PersistentVolumeClaim>().delete(&name, &params).await {
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
            removed => removed.map(drop).map_err(failed("re-create PVC", &name)),
        }
    }

    /// Makes a claim.
    pub(super) async fn claim(&self, wanted: &PersistentVolumeClaim) -> Result<(), HomeError> {
        match self.api::<PersistentVolumeClaim>().create(&PostParams::default(), wanted).await {
            Ok(made) => self.cache.claims.catch_up(&made).await,
            Err(kube::Error::Api(status)) if status.is_already_exists() => {
                let name = wanted.name_any();
                let found = self.api::<PersistentVolumeClaim>().get(&name).await.map_err(failed("read", &name))?;
                self.own_claim(&found, wanted)?;
            }
            Err(error) => return Err(failed("create PVC", &wanted.name_any())(error)),
        }
        Ok(())
    }

    /// Has something belong to a cluster's object, or to none. Other owners are left alone.
    async fn give<K>(&self, object: &K, owner: Option<&OwnerReference>) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned + Clone + std::fmt::Debug,
    {
        let is_cluster = |owner: &&OwnerReference| owner.kind == "StorageCluster";
        let owners = object.owner_references();
        if owners.iter().find(is_cluster).map(|owner| &owner.uid) == owner.map(|owner| &owner.uid) {
            return Ok(());
        }
        let others = owners.iter().filter(|owner| !is_cluster(owner));
        let owners: Vec<&OwnerReference> = others.chain(owner).collect();
        let change = serde_json::json!({"metadata": {"ownerReferences": owners}});
        self.change::<K>(&object.name_any(), "update the owner references of", &change).await
    }

    async fn change<K>(&self, name: &str, attempt: &'static str, change: &serde_json::Value) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned + Clone + std::fmt::Debug,
    {
        let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        match self.api::<K>().patch(name, &params, &Patch::Merge(change)).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            changed => changed.map(drop).map_err(failed(attempt, name)),
        }
    }
}
