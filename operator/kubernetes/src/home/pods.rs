//! Creates the pods of nodes, within what admission control allows.

use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use thermocline_crds::Extensible;
use thermocline_fleet::home::NodeRun;

use super::{HomeError, KubernetesHome, failed, observe};
use crate::build::{self, NodePod, QuotaExceeded, Surroundings, User};

/// Part of the message with which OpenShift rejects a pod that no SecurityContextConstraints allow.
const NO_SCC: &str = "unable to validate against any security context constraint";

impl KubernetesHome {
    /// The pod that runs a node.
    pub(super) fn pod_of(&self, run: &NodeRun, user: User) -> Pod {
        let Surroundings { image, template } = Surroundings::read(run.surroundings());
        let cluster = self.cache.clusters.get(&self.namespace, &self.cluster);
        let is_settled = self.claims_of(&run.name).iter().any(|claim| observe::is_bound(claim));
        let made_of = NodePod {
            image: &image,
            root_tier: &self.root_tier(run),
            let_go: self.tiers_to_let_go(run),
            is_settled,
            is_host_bound: self.may_be_host_bound(&run.name),
            min_machines: self.min_machines(&run.name, is_settled),
            spread: self.pool_of(&run.name).map(|pool| pool.spread).unwrap_or_default(),
            replaces: self.leaving().filter(|_| !is_settled && run.layer().is_active()),
            claims: self.claim_names(&run.name),
            user,
            external_service: cluster.and_then(|cluster| cluster.extensions().external_service),
            template,
        };
        build::pod(&self.owner(), run, &made_of)
    }

    /// Checks that the API server would admit a node's new pod once the current one is gone.
    pub(super) async fn check_replacement(&self, run: &NodeRun) -> Result<(), HomeError> {
        let pods = Variants::new(|user| self.pod_of(run, user));
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        let Err(error) = self.create_pod(&pods, &dry_run).await else { return Ok(()) };
        if let kube::Error::Api(status) = &error {
            if status.is_already_exists() {
                return Ok(());
            }
            // Quotas are checked last, so everything else has admitted the pod.
            if let Some(exceeded) = QuotaExceeded::parse(&status.message) {
                // The cache keeps no resources of pods.
                let old = self.api::<Pod>().get_opt(&run.name).await.map_err(failed("read pod", &run.name))?;
                if old.is_some_and(|old| exceeded.is_resolved_by_replacing(&old, &pods.fixed)) {
                    return Ok(());
                }
            }
        }
        Err(failed("create a replacement for pod", &run.name)(error))
    }

    /// Creates a pod with the fixed user, or else lets OpenShift assign one. The fixed user comes first because an SCC that
    /// allows it may assign no `fsGroup`, without which the volumes are not writable.
    pub(super) async fn create_pod(&self, pods: &Variants, params: &PostParams) -> kube::Result<Pod> {
        let api = self.api::<Pod>();
        match api.create(params, &pods.fixed).await {
            Err(kube::Error::Api(status)) if status.message.contains(NO_SCC) => {
                api.create(params, &pods.assigned).await
            }
            created => created,
        }
    }
}

/// A node's pod for each [`User`].
pub(super) struct Variants {
    fixed: Pod,
    assigned: Pod,
}

impl Variants {
    pub(super) fn new(pod: impl Fn(User) -> Pod) -> Self {
        Self { fixed: pod(User::Fixed), assigned: pod(User::Assigned) }
    }
}
