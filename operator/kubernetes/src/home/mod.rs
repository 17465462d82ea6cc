//! One cluster on Kubernetes, as the fleet needs it: nodes are pods, disks are volumes, objects are the API server's.

mod auxiliary;
mod error;
mod growth;
mod hosts;
mod layers;
mod mounts;
mod network;
mod objects;
mod observe;
mod placement;
mod pods;
mod secrets;
mod sightings;
mod spread;
mod volumes;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::PartialObjectMetaExt;
use kube::runtime::events::EventType;
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thermocline_crds::v1alpha1::{StorageCluster, StorageNode, TrafficDistribution};
use thermocline_crds::{Auxiliary, AuxiliaryKind, Extensible, Kind, Object};
use thermocline_fleet::desired::run_of;
use thermocline_fleet::event::{Event, EventType as Told};
use thermocline_fleet::home::{Change, Home, NodeRun, Observed, Protection};
use thermocline_fleet::revision::Memory;
use thermocline_fleet::roster::{Roster, place_of};
use thermocline_node_config::NodeConfig;
use thermocline_security::Files;
use tokio::time::Instant;

use crate::build::{self, Owner};
use crate::cache::{Cache, ClusterKey};
use crate::events::{self, Events};
use crate::metrics::Metrics;
use crate::names::{CLUSTER_LABEL, MANAGER, NODE_LABEL, memory, nodes_service};
pub use error::HomeError;
use error::failed;
use pods::Variants;
use sightings::Sightings;

/// What is the same for all clusters of an operator.
#[derive(Clone)]
pub struct Settings {
    /// The image of the nodes, with `{version}` in the place of their version.
    pub image: String,
    /// The time now.
    pub clock: fn() -> Timestamp,
    /// Tells events.
    pub events: Arc<Events>,
    /// Where the operator counts.
    pub metrics: Arc<Metrics>,
}

/// One cluster on Kubernetes.
pub struct KubernetesHome {
    client: Client,
    cache: Arc<Cache>,
    namespace: String,
    cluster: String,
    settings: Settings,
    /// Volumes that were not given more, and when that was.
    refused_to_grow: Mutex<BTreeMap<String, Instant>>,
    sightings: Sightings,
    mounts: Mutex<mounts::Checks>,
    affinities: Mutex<hosts::Affinities>,
    secrets: secrets::RecentSecrets,
    network: Mutex<network::NetworkState>,
    /// As last applied to the client Service.
    published_distribution: Mutex<Option<TrafficDistribution>>,
}

impl KubernetesHome {
    /// The home of a cluster.
    pub fn new(client: Client, cache: Arc<Cache>, (namespace, cluster): ClusterKey, settings: Settings) -> Self {
        Self {
            client,
            cache,
            namespace,
            cluster,
            settings,
            refused_to_grow: Mutex::default(),
            sightings: Sightings::default(),
            mounts: Mutex::default(),
            affinities: Mutex::default(),
            secrets: secrets::RecentSecrets::default(),
            network: Mutex::default(),
            published_distribution: Mutex::default(),
        }
    }

    fn traffic_distribution(&self) -> Option<TrafficDistribution> {
        self.cache.clusters.get(&self.namespace, &self.cluster)?.extensions().traffic_distribution
    }

    /// Whether anything names the cluster.
    pub fn is_named(&self) -> bool {
        !self.is_gone() || !self.objects().is_empty()
    }

    /// Whether the cluster's object was deleted and is still there.
    pub fn is_being_deleted(&self) -> bool {
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster);
        cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_some())
    }

    /// Whether neither the cluster is there nor a node of it.
    pub fn is_gone(&self) -> bool {
        self.cache.clusters.get(&self.namespace, &self.cluster).is_none()
            && self.cache.nodes.of(&self.key()).is_empty()
            && self.cache.pods.of(&self.key()).is_empty()
    }

    /// The id of the cluster's object; `None` where there is none. Not that of its data, which may be older.
    pub fn object_id(&self) -> Option<String> {
        self.cache.clusters.get(&self.namespace, &self.cluster)?.metadata.uid.clone()
    }

    /// Whether pods and other things are still there that belong to an earlier object of this cluster: they are about to go.
    pub fn has_leftovers(&self) -> bool {
        let Some(id) = self.object_id() else { return false };
        let of_another = |metadata: &ObjectMeta| {
            let mut owners = metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.kind == "StorageCluster" && owner.uid != id)
        };
        let key = self.key();
        self.cache.pods.of(&key).iter().any(|pod| of_another(&pod.metadata))
            || self.cache.configurations.of(&key).iter().any(|one| of_another(&one.metadata))
            || self.cache.nodes.of(&key).iter().any(|node| of_another(&node.metadata))
            || self.cache.claims.of(&key).iter().any(|claim| of_another(&claim.metadata))
    }

    /// What is remembered of a cluster whose memory was lost, but not its volumes: which nodes it has.
    fn memory_of_volumes(&self) -> Memory {
        let mut nodes: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for claim in self.cache.claims.of(&self.key()) {
            if let Some((pool, number)) = claim.labels().get(NODE_LABEL).and_then(|node| place_of(node)) {
                nodes.entry(pool.to_owned()).or_default().push(number);
            }
        }
        let rosters = nodes.into_iter().map(|(pool, numbers)| (pool, Roster::of(numbers)));
        let has_begun = self.cache.claims.of(&self.key()).iter().any(|claim| observe::is_bound(claim));
        Memory { rosters: rosters.collect(), has_begun, ..Memory::default() }
    }

    fn key(&self) -> ClusterKey {
        (self.namespace.clone(), self.cluster.clone())
    }

    fn owner(&self) -> Owner {
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster);
        let reference = cluster.and_then(|cluster| cluster.controller_owner_ref(&()));
        Owner { namespace: self.namespace.clone(), cluster: self.cluster.clone(), reference }
    }

    fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Refuses what is there and was not made for this cluster.
    fn own<K: Resource<DynamicType = ()>>(&self, found: &K) -> Result<(), HomeError> {
        match found.labels().get(CLUSTER_LABEL) {
            Some(cluster) if *cluster == self.cluster => Ok(()),
            _ => Err(HomeError::Taken { kind: K::kind(&()).into_owned(), name: found.name_any() }),
        }
    }

    /// Refuses where something else has the name of what is to be made. What others own is in no cache, so it is asked for.
    async fn may_make<K>(&self, wanted: &K) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned + Clone + std::fmt::Debug,
    {
        let name = wanted.name_any();
        let found = self.api::<K>().get_metadata_opt(&name).await.map_err(failed("read", &name))?;
        found.map_or(Ok(()), |found| self.own(&found))
    }

    /// Makes something what it should be.
    async fn put<K>(&self, object: &K) -> Result<K, HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Serialize
            + DeserializeOwned
            + Clone
            + std::fmt::Debug,
    {
        let name = object.name_any();
        let params = PatchParams::apply(MANAGER).force();
        let applied = self.api::<K>().patch(&name, &params, &Patch::Apply(object)).await;
        applied.map_err(failed("apply", &name))
    }

    async fn remove<K>(&self, name: &str) -> Result<(), HomeError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned + Clone + std::fmt::Debug,
    {
        match self.api::<K>().delete(name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            removed => removed.map(drop).map_err(failed("delete", name)),
        }
    }

    /// A pod that has ended, such as by an eviction, stands in the way of the next, and keeps its claims from going.
    async fn remove_ended_pod(&self, name: &str) -> Result<(), HomeError> {
        match self.cache.pods.get(&self.namespace, name) {
            Some(pod) if observe::has_ended(&pod) => self.remove::<Pod>(name).await,
            _ => Ok(()),
        }
    }

    fn image(&self) -> String {
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster);
        let Some(spec) = cluster.as_ref().map(|cluster| &cluster.spec) else { return String::new() };
        spec.image.clone().unwrap_or_else(|| self.settings.image.replace("{version}", &spec.version))
    }

    /// The zone of the machine that a pod was put on; empty where the machine has none, `None` where there is no machine yet.
    fn zone_of(&self, node: &str) -> Option<String> {
        let pod = self.cache.pods.get(&self.namespace, node)?;
        let machine = pod.spec.as_ref()?.node_name.as_ref()?;
        let machine = self.cache.machines.outside(machine)?;
        Some(machine.labels().get(thermocline_crds::v1alpha1::ZONE_LABEL).cloned().unwrap_or_default())
    }

    async fn configure(&self, config: &NodeConfig) -> Result<(), HomeError> {
        let built = build::configuration(&self.owner(), config, self.zone_of(&config.node).as_deref());
        let built = built.map_err(|source| HomeError::Configuration { name: config.node.clone(), source })?;
        let known = self.cache.configurations.get(&self.namespace, &config.node);
        if known.is_none_or(|known| known.data != built.data) {
            self.may_make(&built).await?;
            let written = self.put(&built).await?;
            self.cache.configurations.catch_up(&written).await;
        }
        Ok(())
    }

    /// Tells pods that wait for it in which zone they are.
    ///
    /// # Errors
    /// That a configuration cannot be written.
    pub async fn tell_zones(&self) -> Result<(), HomeError> {
        let mut waiting = self.cache.configurations.of(&self.key());
        waiting.retain(|one| {
            one.data.as_ref().is_some_and(|data| data.contains_key("node.yaml") && !data.contains_key("zone"))
        });
        for config in waiting.iter().filter_map(|one| build::node_config(one)) {
            if self.zone_of(&config.node).is_some() {
                self.configure(&config).await?;
            }
        }
        Ok(())
    }
}

/// Whether nothing may be made any more where it was to be.
fn is_of_a_namespace_that_goes(status: &kube::core::Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
}

impl Home for KubernetesHome {
    type Error = HomeError;

    async fn list(&self) -> Result<Vec<Object>, HomeError> {
        Ok(self.objects())
    }

    async fn get(&self, kind: Kind, name: &str) -> Result<Option<Object>, HomeError> {
        Ok(self.objects().into_iter().find(|object| object.kind() == kind && object.name() == name))
    }

    async fn apply(&self, objects: Vec<Object>) -> Result<Vec<Change>, HomeError> {
        let mut changes = Vec::new();
        for object in objects {
            changes.push(self.apply_one(object).await?);
        }
        Ok(changes)
    }

    async fn delete(&self, kind: Kind, name: &str) -> Result<bool, HomeError> {
        self.delete_one(kind, name).await
    }

    async fn write_status(&self, object: Object) -> Result<(), HomeError> {
        self.write_one_status(object).await
    }

    async fn claim_beginning(&self, cluster: &str, node: &str) -> Result<Option<String>, HomeError> {
        let clusters = self.api::<StorageCluster>();
        loop {
            let found = clusters.get_opt(cluster).await.map_err(failed("read", cluster))?;
            let Some(found) = found else { return Ok(None) };
            if let Some(begun_on) = found.status.as_ref().and_then(|status| status.begun_on.clone()) {
                return Ok(Some(begun_on));
            }
            // By its version it is written only as it was read; by another name than the rest of the status it outlives that.
            let version = found.metadata.resource_version;
            let patch = serde_json::json!({"metadata": {"resourceVersion": version}, "status": {"begunOn": node}});
            let params = PatchParams { field_manager: Some(format!("{MANAGER}-beginning")), ..PatchParams::default() };
            match clusters.patch_status(cluster, &params, &Patch::Merge(patch)).await {
                Ok(written) => {
                    self.cache.clusters.catch_up(&written.into()).await;
                    return Ok(Some(node.to_owned()));
                }
                Err(kube::Error::Api(status)) if status.is_conflict() => {}
                Err(error) => return Err(failed("record the bootstrap node of", cluster)(error)),
            }
        }
    }

    async fn forget_node(&self, name: &str) -> Result<(), HomeError> {
        self.remove_ended_pod(name).await?;
        self.remove::<StorageNode>(name).await
    }

    async fn discard(&self, name: &str) -> Result<(), HomeError> {
        for claim in self.claims_of(name) {
            self.remove::<PersistentVolumeClaim>(&claim.name_any()).await?;
        }
        match self.cache.configurations.get(&self.namespace, name) {
            Some(known) if self.own(&*known).is_ok() => self.remove::<ConfigMap>(name).await,
            _ => Ok(()),
        }
    }

    async fn observe(&self) -> Result<BTreeMap<String, Observed>, HomeError> {
        Ok(self.observed().await)
    }

    fn address(&self, node: &str) -> Option<IpAddr> {
        // The address of a pod that has ended may belong to another one by now.
        let pod = self.cache.pods.get(&self.namespace, node).filter(|pod| !observe::has_ended(pod))?;
        pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
    }

    fn exit_status(&self, node: &str) -> Option<i32> {
        observe::exit_status(&*self.cache.pods.get(&self.namespace, node)?)
    }

    async fn run(&self, run: &NodeRun) -> Result<(), HomeError> {
        let (owner, tiers) = (self.owner(), self.tiers_of(&run.name));
        let class = |name: &str| {
            tiers.iter().find(|tier| tier.name.as_str() == name).and_then(|tier| tier.storage_class.clone())
        };
        let (pods, root_tier) = (Variants::new(|user| self.pod_of(run, user)), self.root_tier(run));
        let whose = Owner { reference: self.owner_of_volumes(), ..owner };
        for wanted in build::claims(&whose, run, &self.claim_names(&run.name), &root_tier, class) {
            let name = wanted.name_any();
            match self.cache.claims.get(&self.namespace, &name) {
                // The pod would wait for it for ever.
                Some(known) if known.metadata.deletion_timestamp.is_some() => return Err(HomeError::Going(name)),
                Some(known) => self.own_claim(&known, &wanted)?,
                None => self.claim(&wanted).await?,
            }
        }
        self.configure(&run.config).await?;
        self.remove_ended_pod(&run.name).await?;
        let made = self.create_pod(&pods, &PostParams::default()).await.map_err(failed("create pod", &run.name))?;
        self.cache.pods.catch_up(&made).await;
        Ok(())
    }

    async fn stop(&self, name: &str) -> Result<(), HomeError> {
        self.remove::<Pod>(name).await
    }

    /// A pod that the API server would not take leaves the one that runs where it is.
    async fn replace(&self, run: &NodeRun) -> Result<(), HomeError> {
        self.check_replacement(run).await?;
        self.stop(&run.name).await
    }

    async fn prepare(&self, run: &NodeRun) -> Result<(), HomeError> {
        // A pod that is there may start its container at any time: what it could not start with waits for the next pod.
        let fits = |known: &NodeConfig| run_of(known.clone(), &run.runs_in).fingerprint == run.fingerprint;
        let known = self.cache.configurations.get(&self.namespace, &run.name);
        match known.and_then(|known| build::node_config(&known)) {
            Some(known) if fits(&known) => self.configure(&run.config).await,
            _ => Ok(()),
        }
    }

    async fn kept(&self, name: &str) -> Result<Option<NodeConfig>, HomeError> {
        let known = self.cache.configurations.get(&self.namespace, name);
        let known = known.and_then(|known| build::node_config(&known));
        if known.is_none() && !self.claims_of(name).is_empty() {
            // Its data is there all the same.
            return Err(HomeError::Untold(name.to_owned()));
        }
        // Without one of its volumes there is nothing that the node could go on from. On that of a tier that it has never told of is
        // nothing yet.
        let node = self.cache.nodes.get(&self.namespace, name);
        let told: Vec<&str> = node
            .iter()
            .flat_map(|node| node.status.iter().flat_map(|status| &status.tiers))
            .map(|tier| tier.name.as_str())
            .collect();
        let is_whole = |config: &NodeConfig| {
            let held = config.tiers.iter().filter(|tier| told.is_empty() || told.contains(&tier.name.as_str()));
            held.into_iter().all(|tier| self.claim_of(name, &tier.name).is_some_and(|claim| !observe::is_lost(&claim)))
        };
        Ok(known.filter(is_whole))
    }

    async fn publish(&self, runs: &[NodeRun]) -> Result<(), HomeError> {
        let Some(run) = runs.first() else { return Ok(()) };
        let [nodes, clients] = build::services(&self.owner(), &run.config.listen);
        let distribution = self.traffic_distribution();
        let clients = build::with_traffic_distribution(clients, distribution);
        for service in [nodes, build::with_redis(clients, run.redis().map(|address| address.port()))] {
            self.may_make(&service).await?;
            let written = self.put(&service).await?;
            self.cache.services.catch_up(&written.metadata.into_response_partial()).await;
        }
        *self.published_distribution.lock() = distribution;
        Ok(())
    }

    async fn publish_layers(&self, runs: &[&NodeRun]) -> Result<(), HomeError> {
        self.apply_layer_objects(runs).await
    }

    async fn protect(&self, protection: &Protection) -> Result<(), HomeError> {
        self.apply_budget(&build::budget(&self.owner(), protection)).await
    }

    async fn forbid_eviction(&self, nodes: &[String]) -> Result<(), HomeError> {
        self.apply_budget(&build::closed_budget(&self.owner(), nodes)).await
    }

    fn concerns(&self) -> Vec<String> {
        self.shortfall().into_iter().chain(self.shared_machine()).chain(self.network.lock().problem.clone()).collect()
    }

    fn is_published(&self) -> bool {
        let is_there = |name: &str| self.cache.services.get(&self.namespace, name).is_some();
        is_there(&self.cluster)
            && self.traffic_distribution() == *self.published_distribution.lock()
            && is_there(&nodes_service(&self.cluster))
            && self.cache.budgets.get(&self.namespace, &self.cluster).is_some()
    }

    async fn memory(&self) -> Result<Memory, HomeError> {
        let name = memory(&self.cluster);
        let kept = self.api::<ConfigMap>().get_opt(&name).await.map_err(failed("read", &name))?;
        kept.iter().try_for_each(|kept| self.own(kept))?;
        let text = kept.and_then(|kept| kept.data?.remove("memory"));
        text.map_or_else(|| Ok(self.memory_of_volumes()), |text| serde_json::from_str(&text))
            .map_err(|source| HomeError::Text { name, source })
    }

    async fn remember(&self, remembered: &Memory) -> Result<(), HomeError> {
        // What is left of a cluster that was deleted changes nothing of it, and what went with its volumes must not come back.
        if self.cache.clusters.get(&self.namespace, &self.cluster).is_none() {
            return Ok(());
        }
        let name = memory(&self.cluster);
        let text =
            serde_json::to_string(remembered).map_err(|source| HomeError::Text { name: name.clone(), source })?;
        // It says which volumes are whose, and goes when they go.
        let owner = Owner { reference: self.owner_of_volumes(), ..self.owner() };
        self.put(&build::memory(&owner, name, text)).await.map(drop)
    }

    async fn auxiliary(&self) -> Result<Vec<Auxiliary>, HomeError> {
        Ok(self.auxiliary_objects())
    }

    async fn write_auxiliary_status(&self, object: Auxiliary) -> Result<(), HomeError> {
        self.update_auxiliary_status(object).await
    }

    async fn create_auxiliary(&self, object: Auxiliary) -> Result<(), HomeError> {
        self.make_auxiliary(object).await
    }

    async fn delete_auxiliary(&self, kind: AuxiliaryKind, name: &str) -> Result<(), HomeError> {
        self.remove_auxiliary(kind, name).await
    }

    /// The chart mounts `backupClaim` at `/backups`.
    fn backup_directory(&self) -> std::path::PathBuf {
        ["/backups", &self.namespace].iter().collect()
    }

    /// The chart passes `webIdentity.repositories` as JSON. Anything else grants nothing.
    fn web_identity_repositories(&self) -> Option<Vec<String>> {
        let grants = std::env::var("THERMOCLINE_WEB_IDENTITY_REPOSITORIES").unwrap_or_default();
        let grants: serde_json::Value = serde_json::from_str(&grants).unwrap_or_default();
        Some(serde_json::from_value(grants[self.namespace.as_str()].clone()).unwrap_or_default())
    }

    async fn secret(&self, name: &str) -> Result<Option<Files>, HomeError> {
        self.read_secret(name).await
    }

    async fn write_secret(&self, name: &str, files: &Files) -> Result<(), HomeError> {
        self.apply_secret(name, files).await
    }

    /// The kubelet refreshes volumes every 60 to 90 s.
    fn secret_delay(&self) -> Duration {
        Duration::from_mins(2)
    }

    fn dns_names(&self) -> Vec<String> {
        [build::dns_names(&self.namespace, &self.cluster), self.layer_dns_names()].concat()
    }

    async fn event(&self, event: Event) -> Result<(), HomeError> {
        self.settings.metrics.told(&event);
        let Some(reference) = self.reference(&event.kind, &event.name) else { return Ok(()) };
        let told = kube::runtime::events::Event {
            type_: if event.event_type == Told::Normal { EventType::Normal } else { EventType::Warning },
            reason: event.reason,
            note: Some(events::note(event.message)),
            action: "Reconcile".to_owned(),
            secondary: None,
        };
        match self.settings.events.tell(&told, &reference).await {
            // Nobody will read it.
            Err(kube::Error::Api(status)) if is_of_a_namespace_that_goes(&status) => Ok(()),
            told => told.map_err(failed("record an event for", &event.name)),
        }
    }
}
