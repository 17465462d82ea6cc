//! The Services, disruption budgets and pod labels of Edge and Authority pools.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use thermocline_crds::v1alpha1::{LAYER_LABEL, Layer};
use thermocline_fleet::home::{NodeRun, Protection};
use thermocline_fleet::roster::pool_of;

use super::{Owner, budget, services, with_redis};
use crate::names::{layer_labels, layers_service, of_pool};

/// Takes the pod of an edge or a validator out of the Active layer's Services and budget, and spreads it within its own pool.
pub(super) fn separate(metadata: &mut ObjectMeta, spec: &mut PodSpec, cluster: &str, run: &NodeRun) {
    if run.layer().is_active() {
        return;
    }
    let pool = pool_of(&run.name);
    let labels = metadata.labels.get_or_insert_default();
    labels.extend(layer_labels(cluster, pool));
    labels.insert(LAYER_LABEL.to_owned(), format!("{:?}", run.layer()));
    spec.subdomain = Some(layers_service(cluster));
    for constraint in spec.topology_spread_constraints.iter_mut().flatten() {
        constraint.label_selector = Some(selector(cluster, pool));
    }
}

/// The headless Service of all edges and validators, and a Service for the clients of each Edge pool.
pub fn layer_services(owner: &Owner, runs: &[&NodeRun]) -> Vec<Service> {
    let Some(run) = runs.iter().find(|run| !run.layer().is_active()) else { return Vec::new() };
    let [headless, clients] = services(owner, &run.config.listen);
    let clients = with_redis(clients, runs.iter().find_map(|run| run.redis()).map(|address| address.port()));
    let narrowed = |mut service: Service, name, pool| {
        service.metadata = metadata(owner, name);
        service.spec.get_or_insert_default().selector = Some(layer_labels(&owner.cluster, pool));
        service
    };
    let edges = sizes(runs, Layer::Edge).into_keys();
    let edges = edges.map(|pool| narrowed(clients.clone(), of_pool(&owner.cluster, pool), Some(pool)));
    std::iter::once(narrowed(headless, layers_service(&owner.cluster), None)).chain(edges).collect()
}

/// For each pool, a budget that allows one eviction at a time.
pub fn layer_budgets(owner: &Owner, runs: &[&NodeRun]) -> Vec<PodDisruptionBudget> {
    let of = |(pool, nodes): (&str, usize)| {
        let mut budget = budget(owner, &Protection { staying: nodes - 1, uncounted: Vec::new() });
        budget.metadata = metadata(owner, of_pool(&owner.cluster, pool));
        budget.spec.get_or_insert_default().selector = Some(selector(&owner.cluster, Some(pool)));
        budget
    };
    sizes(runs, Layer::Edge).into_iter().chain(sizes(runs, Layer::Authority)).map(of).collect()
}

/// The number of nodes in each pool of a layer.
fn sizes<'a>(runs: &[&'a NodeRun], layer: Layer) -> BTreeMap<&'a str, usize> {
    let mut sizes = BTreeMap::new();
    for pool in runs.iter().filter(|run| run.layer() == layer).filter_map(|run| pool_of(&run.name)) {
        *sizes.entry(pool).or_default() += 1;
    }
    sizes
}

/// The label marks the object for deletion once no pool needs it.
fn metadata(owner: &Owner, name: String) -> ObjectMeta {
    let mut metadata = owner.metadata(name, None);
    metadata.labels.get_or_insert_default().insert(LAYER_LABEL.to_owned(), String::new());
    metadata
}

fn selector(cluster: &str, pool: Option<&str>) -> LabelSelector {
    LabelSelector { match_labels: Some(layer_labels(cluster, pool)), match_expressions: None }
}
