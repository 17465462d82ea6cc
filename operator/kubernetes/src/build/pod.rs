//! The pod of a node: restricted, spread over zones and machines, with a volume for each tier.

use std::collections::BTreeMap;

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, ConfigMapKeySelector, ConfigMapVolumeSource, Container, ContainerPort, EnvVar,
    EnvVarSource, HTTPGetAction, KeyToPath, LifecycleHandler, PersistentVolumeClaimVolumeSource, Pod, PodAffinity,
    PodAffinityTerm, PodAntiAffinity, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements,
    SeccompProfile, SecurityContext, SleepAction, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
    WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use thermocline_crds::v1alpha1::{Evenly, ExternalService, ServiceType, Spread};
use thermocline_fleet::home::NodeRun;
use thermocline_fleet::roster::pool_of;
use thermocline_node_config::SECURITY_DIRECTORY_KEY;

use super::configuration::{FILE, ZONE};
use super::{ClaimNames, Owner, layers, security};
use crate::names::{FINGERPRINT, POOL_LABEL, labels, nodes_service};

/// Where a node finds what it is told, its log, and its tiers.
pub const CONFIGURATION: &str = "/etc/thermocline";
pub const ROOT: &str = "/data/root";
pub const TIERS: &str = "/data/tiers";
/// The name of the node's container.
pub const CONTAINER: &str = "node";
/// Selects the container for `kubectl exec` and `kubectl logs`: an injected sidecar may come first.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// Longer than the name of a tier can be: the other volumes have theirs.
const CONFIGURATION_VOLUME: &str = "thermocline-configuration";
const MACHINE_LABEL: &str = "kubernetes.io/hostname";
/// Whom nodes run as.
const USER: i64 = 65532;
/// More than the node's own grace period, which begins with handing over what it leads.
const GRACE_SECONDS: i64 = 45;
/// The default time for a load balancer's health check to notice a terminating pod.
const BALANCER_SECONDS: i32 = 30;
/// Fields of the node's configuration, `FIELD=VALUE;...`.
const SETTINGS: &str = "THERMOCLINE_SET";
/// A machine that Kubernetes has not heard for so long, after it said so, counts as lost.
const AWAY_SECONDS: i64 = 30;
/// Recovery reads the log; a large one takes minutes.
const START_ATTEMPTS: i32 = 600;
/// A container that asks for no processor gets next to none on a busy machine: its leaders are not heard, and are replaced again
/// and again.
const PROCESSOR: &str = "100m";

/// Who chooses the UID, GID and `fsGroup` of a pod whose template does not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum User {
    /// The operator.
    #[default]
    Fixed,
    /// An admission controller, as on OpenShift.
    Assigned,
}

/// What a pod is made of, beside what the node is told.
#[derive(Debug, Clone, Default)]
pub struct NodePod<'a> {
    /// The image.
    pub image: &'a str,
    /// The tier on whose volume the log is.
    pub root_tier: &'a str,
    /// Tiers that were taken from its pool and that it has not let go of yet: it looks into them once more to see that they are empty.
    pub let_go: Vec<String>,
    /// Whether it has volumes already, which decide its zone.
    pub is_settled: bool,
    /// Whether they decide its machine too.
    pub is_host_bound: bool,
    /// While there are fewer machines, it shares none.
    pub min_machines: Option<i32>,
    /// Where it may go otherwise.
    pub spread: Spread,
    /// The node whose place it takes.
    pub replaces: Option<String>,
    /// The names of its PVCs.
    pub claims: ClaimNames,
    /// Who chooses its user.
    pub user: User,
    /// The cluster's Service for external clients.
    pub external_service: Option<ExternalService>,
    /// What is laid over it.
    pub template: Option<PodTemplateSpec>,
}

/// The pod that runs a node.
pub fn pod(owner: &Owner, run: &NodeRun, made_of: &NodePod<'_>) -> Pod {
    // One that is tied to its volumes must not wait for a better place.
    let any_zone = made_of.is_settled || made_of.spread.zones == Evenly::Preferred;
    let keeps_apart = !made_of.is_host_bound && made_of.spread.machines == Evenly::Required;
    // The free machines may all be in other zones, so a node with data waits for one only on request.
    let any_machine = !keeps_apart || (made_of.is_settled && made_of.min_machines.is_none());
    let mut metadata = owner.metadata(run.name.clone(), Some(&run.name));
    metadata.annotations = Some([(FINGERPRINT.to_owned(), run.fingerprint.clone())].into());
    let pool = BTreeMap::from([(POOL_LABEL.to_owned(), pool_of(&run.name).unwrap_or_default().to_owned())]);
    metadata.labels.get_or_insert_default().extend(pool.clone());
    let user = (made_of.user == User::Fixed).then_some(USER);
    let mut spec = PodSpec {
        containers: vec![container(run, made_of)],
        volumes: Some(volumes(run, made_of)),
        // By these it has a name of its own in the cluster.
        hostname: Some(run.name.clone()),
        subdomain: Some(nodes_service(&owner.cluster)),
        // From a machine that is away its pods are taken after this, not after five minutes: another node may take their place.
        tolerations: Some(["not-ready", "unreachable"].map(tolerated).into()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(GRACE_SECONDS),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: user,
            run_as_group: user,
            fs_group: user,
            // Of a volume with millions of files each start would take minutes.
            fs_group_change_policy: Some("OnRootMismatch".to_owned()),
            seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), ..SeccompProfile::default() }),
            ..PodSecurityContext::default()
        }),
        affinity: keeps_apart.then(|| affinity(owner, pool, made_of.replaces.as_deref())),
        topology_spread_constraints: Some(vec![
            spread(owner, "topology.kubernetes.io/zone", any_zone),
            spread(owner, MACHINE_LABEL, any_machine),
        ]),
        ..PodSpec::default()
    };
    if let Some(secret) = run.bundle_secret() {
        security::mount_bundle(&mut spec, secret);
    }
    layers::separate(&mut metadata, &mut spec, &owner.cluster, run);
    let built = Pod { metadata, spec: Some(spec), ..Pod::default() };
    let mut pod = with_processor(match made_of.template.clone() {
        None => built,
        Some(template) => overlaid(&built, template),
    });
    // After the template, which may relax the constraint: the API server rejects `minDomains` then.
    for constraint in pod.spec.iter_mut().flat_map(|spec| spec.topology_spread_constraints.iter_mut().flatten()) {
        if constraint.topology_key == MACHINE_LABEL && constraint.when_unsatisfiable == "DoNotSchedule" {
            constraint.min_domains = constraint.min_domains.or(made_of.min_machines);
        }
    }
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.entry(DEFAULT_CONTAINER.to_owned()).or_insert_with(|| CONTAINER.to_owned());
    if let (Some(spec), Some(service)) = (&mut pod.spec, &made_of.external_service)
        && run.layer().is_active()
    {
        delay_shutdown(spec, service);
    }
    pod
}

/// Keeps the node's ports open until the load balancer has stopped using it, unless a template has its own preStop hook.
fn delay_shutdown(spec: &mut PodSpec, service: &ExternalService) {
    let default = if service.service_type == ServiceType::LoadBalancer { BALANCER_SECONDS } else { 0 };
    let seconds = i64::from(service.shutdown_delay_seconds.unwrap_or(default));
    let Some(node) = spec.containers.first_mut().filter(|_| seconds > 0) else { return };
    let hook = &mut node.lifecycle.get_or_insert_default().pre_stop;
    if hook.is_none() {
        *hook = Some(LifecycleHandler { sleep: Some(SleepAction { seconds }), ..LifecycleHandler::default() });
        // The hook's time counts against the grace period.
        spec.termination_grace_period_seconds =
            spec.termination_grace_period_seconds.map(|grace| grace.saturating_add(seconds));
    }
}

/// Asks for some of a processor for the node, unless a template has. Of a limit alone Kubernetes makes the request.
fn with_processor(mut pod: Pod) -> Pod {
    if let Some(node) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
        let ResourceRequirements { limits, requests, claims: _ } = node.resources.get_or_insert_default();
        if limits.as_ref().is_none_or(|limits| !limits.contains_key("cpu")) {
            requests.get_or_insert_default().entry("cpu".to_owned()).or_insert_with(|| Quantity(PROCESSOR.to_owned()));
        }
    }
    pod
}

/// A pod with a template over it. By its labels, its fingerprint and its name in the network it is found: these stay.
fn overlaid(built: &Pod, template: PodTemplateSpec) -> Pod {
    let mut pod = built.clone();
    let PodTemplateSpec { metadata, spec } = template;
    let (labels, annotations) = metadata.map(|metadata| (metadata.labels, metadata.annotations)).unwrap_or_default();
    let beside = |more: Option<BTreeMap<String, String>>, ours: &Option<BTreeMap<String, String>>| {
        Some(more.into_iter().flatten().chain(ours.clone().into_iter().flatten()).collect())
    };
    pod.metadata.labels = beside(labels, &built.metadata.labels);
    pod.metadata.annotations = beside(annotations, &built.metadata.annotations);
    pod.spec.merge_from(spec);
    if let (Some(pod), Some(built)) = (&mut pod.spec, &built.spec) {
        pod.hostname.clone_from(&built.hostname);
        pod.subdomain.clone_from(&built.subdomain);
        // Of tolerations and settings theirs would take the place of ours.
        let tolerated = pod.tolerations.get_or_insert_default();
        for ours in built.tolerations.iter().flatten() {
            if !tolerated.iter().any(|theirs| theirs.key == ours.key && theirs.effect == ours.effect) {
                tolerated.push(ours.clone());
            }
        }
        join_settings(pod, built);
    }
    pod
}

/// The node's settings are one variable: those of the template go behind ours.
fn join_settings(pod: &mut PodSpec, built: &PodSpec) {
    let variables = built.containers.iter().flat_map(|container| container.env.iter().flatten());
    let ours = variables.filter(|variable| variable.name == SETTINGS).find_map(|variable| variable.value.as_ref());
    let theirs = pod.containers.iter_mut().flat_map(|container| container.env.iter_mut().flatten());
    for variable in theirs.filter(|variable| variable.name == SETTINGS) {
        if let (Some(ours), Some(value)) = (ours, &mut variable.value)
            && ours != value
        {
            *value = format!("{ours};{value}");
        }
    }
}

fn tolerated(taint: &str) -> Toleration {
    Toleration {
        key: Some(format!("node.kubernetes.io/{taint}")),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        toleration_seconds: Some(AWAY_SECONDS),
        ..Toleration::default()
    }
}

fn container(run: &NodeRun, made_of: &NodePod<'_>) -> Container {
    let listen = &run.config.listen;
    let ports = [
        ("kv", Some(listen.kv)),
        ("admin", Some(listen.admin)),
        ("http", Some(listen.http)),
        ("peer", listen.peer),
        ("redis", run.redis()),
    ];
    let port = |(name, at): (&str, Option<std::net::SocketAddr>)| {
        Some(ContainerPort {
            name: Some(name.to_owned()),
            container_port: at?.port().into(),
            ..ContainerPort::default()
        })
    };
    let memory = run.config.memory_limit.clone().map(|limit| [("memory".to_owned(), Quantity(limit))].into());
    Container {
        name: CONTAINER.to_owned(),
        image: Some(made_of.image.to_owned()),
        command: Some(vec!["/bin/thermocline-node".to_owned()]),
        args: Some(vec![format!("--config={CONFIGURATION}/{FILE}")]),
        env: Some(environment(run)),
        ports: Some(ports.into_iter().filter_map(port).collect()),
        startup_probe: Some(Probe { failure_threshold: Some(START_ATTEMPTS), ..probe("/readyz", 1) }),
        readiness_probe: Some(probe("/readyz", 2)),
        liveness_probe: Some(Probe { failure_threshold: Some(6), ..probe("/healthz", 10) }),
        resources: Some(ResourceRequirements {
            limits: memory.clone(),
            requests: memory,
            ..ResourceRequirements::default()
        }),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
            ..SecurityContext::default()
        }),
        volume_mounts: Some(mounts(run, made_of)),
        ..Container::default()
    }
}

/// The zone is known once the pod was put on a machine: the container waits until it stands in the node's configuration.
fn environment(run: &NodeRun) -> Vec<EnvVar> {
    let zone = ConfigMapKeySelector { name: run.name.clone(), key: ZONE.to_owned(), optional: None };
    let from = EnvVarSource { config_map_key_ref: Some(zone), ..EnvVarSource::default() };
    let plain =
        |name: &str, value: &str| EnvVar { name: name.to_owned(), value: Some(value.to_owned()), value_from: None };
    let zone = run.config.shards.as_ref().map(|_| r#"shards.zone="$(ZONE)""#.to_owned());
    let secured = run.is_secured().then(|| format!("{SECURITY_DIRECTORY_KEY}={}", security::DIRECTORY));
    let settings: Vec<String> = zone.into_iter().chain(secured).chain(run.overrides()).collect();
    let always = [
        EnvVar { name: "ZONE".to_owned(), value: None, value_from: Some(from) },
        plain(SETTINGS, &settings.join(";")),
        plain("THERMOCLINE_LOG_FORMAT", "json"),
    ];
    always.into_iter().chain(run.variables().into_iter().map(|(name, value)| plain(name, &value))).collect()
}

fn probe(path: &str, period: i32) -> Probe {
    let port = IntOrString::String("http".to_owned());
    Probe {
        http_get: Some(HTTPGetAction { path: Some(path.to_owned()), port, ..HTTPGetAction::default() }),
        period_seconds: Some(period),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}

/// Also that of the log, whose tier may have been taken away.
fn volumes(run: &NodeRun, made_of: &NodePod<'_>) -> Vec<Volume> {
    let tier = |tier: &str| Volume {
        name: tier.to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: made_of.claims.name(&run.name, tier),
            read_only: None,
        }),
        ..Volume::default()
    };
    let file = KeyToPath { key: FILE.to_owned(), path: FILE.to_owned(), mode: None };
    let told =
        ConfigMapVolumeSource { name: run.name.clone(), items: Some(vec![file]), ..ConfigMapVolumeSource::default() };
    let told = Volume { name: CONFIGURATION_VOLUME.to_owned(), config_map: Some(told), ..Volume::default() };
    let tiers = tiers(run, made_of);
    let root = (run.config.root.is_some() && !tiers.contains(&made_of.root_tier)).then_some(made_of.root_tier);
    tiers.into_iter().chain(root).map(tier).chain([told]).collect()
}

/// The tiers that it finds in its folders.
fn tiers<'a>(run: &'a NodeRun, made_of: &'a NodePod<'_>) -> Vec<&'a str> {
    let declared = run.config.tiers.iter().map(|tier| tier.name.as_str());
    declared.chain(made_of.let_go.iter().map(String::as_str)).collect()
}

/// Folders within the volumes: what a file system puts into its own first one is not the node's.
fn mounts(run: &NodeRun, made_of: &NodePod<'_>) -> Vec<VolumeMount> {
    let mount = |volume: &str, path: String, folder: Option<&str>| VolumeMount {
        name: volume.to_owned(),
        mount_path: path,
        sub_path: folder.map(ToOwned::to_owned),
        ..VolumeMount::default()
    };
    let tiers = tiers(run, made_of).into_iter().map(|tier| mount(tier, format!("{TIERS}/{tier}"), Some("tier")));
    let root = run.config.root.as_ref().map(|_| mount(made_of.root_tier, ROOT.to_owned(), Some("root")));
    tiers.chain(root).chain([mount(CONFIGURATION_VOLUME, CONFIGURATION.to_owned(), None)]).collect()
}

/// Nodes in one place are lost together. So a new one goes to where there are fewer of them; unless it may go anywhere, it waits for that.
fn spread(owner: &Owner, key: &str, anyway: bool) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.to_owned(),
        when_unsatisfiable: if anyway { "ScheduleAnyway" } else { "DoNotSchedule" }.to_owned(),
        // One that is away is no place to go to.
        node_taints_policy: Some("Honor".to_owned()),
        label_selector: Some(LabelSelector {
            match_labels: Some(labels(&owner.cluster, None)),
            ..LabelSelector::default()
        }),
        ..TopologySpreadConstraint::default()
    }
}

/// Where every machine has a node already, a new one is best beside one that goes: the one it replaces, or one of another pool.
fn affinity(owner: &Owner, pool: BTreeMap<String, String>, replaces: Option<&str>) -> Affinity {
    let on_machine = |labels, weight| {
        let pod_affinity_term = PodAffinityTerm {
            label_selector: Some(LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }),
            topology_key: MACHINE_LABEL.to_owned(),
            ..PodAffinityTerm::default()
        };
        Some(vec![WeightedPodAffinityTerm { pod_affinity_term, weight }])
    };
    let beside = replaces.map(|node| PodAffinity {
        preferred_during_scheduling_ignored_during_execution: on_machine(labels(&owner.cluster, Some(node)), 100),
        ..PodAffinity::default()
    });
    let apart = PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: on_machine(pool, 25),
        ..PodAntiAffinity::default()
    };
    Affinity { pod_affinity: beside, pod_anti_affinity: Some(apart), ..Affinity::default() }
}
