//! The objects that the operator acts on, as the API server last told them: one watch for each kind.
//!
//! Contract: what others own is never read. Pods, volumes and configurations are watched by their label, and Kubernetes nodes are
//! kept without their status, so that memory grows with what is ours.

mod trim;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::PartialObjectMeta;
use kube::runtime::reflector::store::WriterDropped;
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use thermocline_crds::Extended;
use thermocline_crds::v1alpha1::{
    Backup, BackupSchedule, Migration, MigrationPolicy, StorageCluster, StorageNode, StoragePool, StorageTier,
    StorageUser,
};
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub(crate) use trim::claimed;
pub(crate) use watched::Watched;

use crate::names::CLUSTER_LABEL;

/// Whose objects are followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// Those of all namespaces.
    All,
    /// Those of one.
    Namespace(String),
}

/// A cluster: its namespace and its name.
pub type ClusterKey = (String, String);

/// All objects that the operator follows.
pub struct Cache {
    pub(crate) clusters: Watched<Extended<StorageCluster>>,
    pub(crate) tiers: Watched<StorageTier>,
    pub(crate) pools: Watched<Extended<StoragePool>>,
    pub(crate) nodes: Watched<StorageNode>,
    pub(crate) policies: Watched<Extended<MigrationPolicy>>,
    pub(crate) migrations: Watched<Migration>,
    pub(crate) users: Watched<StorageUser>,
    pub(crate) backups: Watched<Backup>,
    pub(crate) schedules: Watched<BackupSchedule>,
    /// Of their specs only what [`trim::pod`] leaves.
    pub(crate) pods: Watched<Pod>,
    pub(crate) claims: Watched<PersistentVolumeClaim>,
    pub(crate) configurations: Watched<ConfigMap>,
    /// Only that they are there.
    pub(crate) services: Watched<PartialObjectMeta<Service>>,
    /// Only that they are there.
    pub(crate) budgets: Watched<PartialObjectMeta<PodDisruptionBudget>>,
    pub(crate) network_policies: Watched<PartialObjectMeta<NetworkPolicy>>,
    /// The machines; of them only what [`trim::machine`] leaves.
    pub(crate) machines: Watched<Node>,
    /// They say which volumes can grow.
    pub(crate) classes: Watched<StorageClass>,
    changes: Arc<Changes>,
    _watches: JoinSet<()>,
}

/// Who waits for something new of a cluster.
#[derive(Default)]
struct Changes {
    of: Mutex<BTreeMap<ClusterKey, Arc<Notify>>>,
    /// Something names a cluster that nobody waits for.
    clusters: Notify,
}

impl Changes {
    /// What is no cluster's, as the machines are, wakes nobody: it is looked at in every round.
    fn tell(&self, namespace: Option<String>, cluster: Option<&str>) {
        let Some((namespace, cluster)) = namespace.zip(cluster) else { return };
        match self.of.lock().get(&(namespace, cluster.to_owned())) {
            Some(notify) => notify.notify_one(),
            None => self.clusters.notify_one(),
        }
    }
}

impl Cache {
    /// Begins to watch, and returns once everything there is was read.
    ///
    /// # Errors
    /// That a watch has ended before.
    pub async fn watch(client: &Client, scope: &Scope) -> Result<Arc<Self>, WriterDropped> {
        let (changes, mut watches) = (Arc::<Changes>::default(), JoinSet::new());
        let ours = watcher::Config::default().labels(CLUSTER_LABEL);
        let all = watcher::Config::default;
        macro_rules! follow {
            ($kind:ty, $config:expr, $cluster:expr) => {
                Watched::<$kind>::follow(api(client, scope), $config, &changes, $cluster, |_| {}, &mut watches)
            };
        }
        let cache = Self {
            clusters: follow!(Extended<StorageCluster>, all(), |cluster| Some(cluster.name_any())),
            tiers: follow!(StorageTier, all(), |tier| Some(tier.spec.cluster.clone())),
            pools: follow!(Extended<StoragePool>, all(), |pool| Some(pool.spec.cluster.clone())),
            nodes: follow!(StorageNode, all(), |node| Some(node.spec.cluster.clone())),
            policies: follow!(Extended<MigrationPolicy>, all(), |policy| Some(policy.spec.cluster.clone())),
            migrations: follow!(Migration, all(), |migration| Some(migration.spec.cluster.clone())),
            users: follow!(StorageUser, all(), |user| Some(user.spec.cluster.clone())),
            backups: follow!(Backup, all(), |backup| Some(backup.spec.cluster.clone())),
            schedules: follow!(BackupSchedule, all(), |schedule| Some(schedule.spec.cluster.clone())),
            pods: Watched::follow(api(client, scope), ours.clone(), &changes, label, trim::pod, &mut watches),
            claims: follow!(PersistentVolumeClaim, ours.clone(), label),
            configurations: follow!(ConfigMap, ours.clone(), label),
            services: follow!(PartialObjectMeta<Service>, ours.clone(), label),
            network_policies: follow!(PartialObjectMeta<NetworkPolicy>, ours.clone(), label),
            budgets: follow!(PartialObjectMeta<PodDisruptionBudget>, ours, label),
            machines: Watched::follow(Api::all(client.clone()), all(), &changes, |_| None, trim::machine, &mut watches),
            classes: Watched::follow(Api::all(client.clone()), all(), &changes, |_| None, |_| {}, &mut watches),
            changes,
            _watches: watches,
        };
        cache.ready().await?;
        Ok(Arc::new(cache))
    }

    async fn ready(&self) -> Result<(), WriterDropped> {
        self.clusters.ready().await?;
        self.tiers.ready().await?;
        self.pools.ready().await?;
        self.nodes.ready().await?;
        self.policies.ready().await?;
        self.migrations.ready().await?;
        self.users.ready().await?;
        self.backups.ready().await?;
        self.schedules.ready().await?;
        self.network_policies.ready().await?;
        self.pods.ready().await?;
        self.claims.ready().await?;
        self.configurations.ready().await?;
        self.services.ready().await?;
        self.budgets.ready().await?;
        self.machines.ready().await?;
        self.classes.ready().await
    }

    /// Whoever awaits this hears of everything new of a cluster.
    pub fn changes_of(&self, cluster: &ClusterKey) -> Arc<Notify> {
        Arc::clone(self.changes.of.lock().entry(cluster.clone()).or_default())
    }

    /// Nobody waits for news of a cluster any more.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.changes.of.lock().remove(cluster);
    }

    /// The clusters that objects of our kinds name, whether they are there or not.
    pub fn named_clusters(&self) -> BTreeSet<ClusterKey> {
        let Self { clusters, tiers, pools, nodes, policies, migrations, .. } = self;
        let named = [
            clusters.clusters(),
            tiers.clusters(),
            pools.clusters(),
            nodes.clusters(),
            policies.clusters(),
            migrations.clusters(),
        ];
        named.into_iter().flatten().collect()
    }

    /// Waits until something names a cluster that nobody waits for.
    pub async fn clusters_changed(&self) {
        self.changes.clusters.notified().await;
    }
}

fn label<K: Resource>(object: &K) -> Option<String> {
    object.meta().labels.as_ref()?.get(CLUSTER_LABEL).cloned()
}

fn api<K>(client: &Client, scope: &Scope) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    match scope {
        Scope::All => Api::all(client.clone()),
        Scope::Namespace(namespace) => Api::namespaced(client.clone(), namespace),
    }
}
