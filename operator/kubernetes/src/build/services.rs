//! How clients and nodes find the nodes, and how many may be evicted at once.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use thermocline_crds::v1alpha1::TrafficDistribution;
use thermocline_fleet::home::Protection;
use thermocline_node_config::Listen;

use super::Owner;
use crate::names::{NODE_LABEL, labels, nodes_service};

/// One that gives each node a name, ready or not, since nodes find each other by them; and one for clients, of those that are ready.
pub fn services(owner: &Owner, listen: &Listen) -> [Service; 2] {
    let port = |name: &str, port: u16| ServicePort {
        name: Some(name.to_owned()),
        port: port.into(),
        // Istio would route HTTP/2 by its authority, and would not recognize a pod that is dialed by IP address.
        app_protocol: matches!(name, "admin" | "peer").then(|| "tcp".to_owned()),
        ..ServicePort::default()
    };
    let all =
        [("kv", Some(listen.kv)), ("admin", Some(listen.admin)), ("http", Some(listen.http)), ("peer", listen.peer)];
    let all: Vec<ServicePort> = all.into_iter().filter_map(|(name, at)| Some(port(name, at?.port()))).collect();
    let selector = Some(labels(&owner.cluster, None));
    let nodes = ServiceSpec {
        cluster_ip: Some("None".to_owned()),
        publish_not_ready_addresses: Some(true),
        ports: Some(all),
        selector: selector.clone(),
        ..ServiceSpec::default()
    };
    let clients = ServiceSpec { ports: Some(vec![port("kv", listen.kv.port())]), selector, ..ServiceSpec::default() };
    let service = |name, spec| Service { metadata: owner.metadata(name, None), spec: Some(spec), ..Service::default() };
    [service(nodes_service(&owner.cluster), nodes), service(owner.cluster.clone(), clients)]
}

/// Adds the Redis port to a Service for clients. Its target is named, so that it leaves out pods that do not have it yet.
pub fn with_redis(mut service: Service, port: Option<u16>) -> Service {
    let port = port.map(|port| ServicePort {
        name: Some("redis".to_owned()),
        port: port.into(),
        target_port: Some(IntOrString::String("redis".to_owned())),
        app_protocol: Some("tcp".to_owned()),
        ..ServicePort::default()
    });
    service.spec.get_or_insert_default().ports.get_or_insert_default().extend(port);
    service
}

/// Sets which nodes a Service for clients prefers.
pub fn with_traffic_distribution(mut service: Service, distribution: Option<TrafficDistribution>) -> Service {
    service.spec.get_or_insert_default().traffic_distribution =
        (distribution == Some(TrafficDistribution::PreferClose)).then(|| "PreferClose".to_owned());
    service
}

/// Keeps nodes from being evicted. As a number of those that stay: Kubernetes cannot count the others where no object with a scale
/// owns them.
pub fn budget(owner: &Owner, protection: &Protection) -> PodDisruptionBudget {
    let Protection { staying, uncounted } = protection;
    let without = LabelSelectorRequirement {
        key: NODE_LABEL.to_owned(),
        operator: "NotIn".to_owned(),
        values: Some(uncounted.clone()),
    };
    PodDisruptionBudget {
        metadata: owner.metadata(owner.cluster.clone(), None),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: i32::try_from(*staying).ok().map(IntOrString::Int),
            selector: Some(LabelSelector {
                match_labels: Some(labels(&owner.cluster, None)),
                match_expressions: (!uncounted.is_empty()).then(|| vec![without]),
            }),
            // One that does not serve takes nothing away, and must not keep its machine from being cleared.
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}

/// Allows no eviction of these nodes. It selects them by name, so that another ready pod cannot open it.
pub fn closed_budget(owner: &Owner, nodes: &[String]) -> PodDisruptionBudget {
    let mut closed = budget(owner, &Protection { staying: nodes.len(), uncounted: Vec::new() });
    let named = LabelSelectorRequirement {
        key: NODE_LABEL.to_owned(),
        operator: "In".to_owned(),
        values: Some(nodes.to_vec()),
    };
    let spec = closed.spec.get_or_insert_default();
    spec.selector.get_or_insert_default().match_expressions = Some(vec![named]);
    // The disks of an unready pod hold replicas too.
    spec.unhealthy_pod_eviction_policy = Some("IfHealthyBudget".to_owned());
    closed
}
