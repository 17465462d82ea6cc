//! What a node is made of, as an API server gets it.

use std::net::{Ipv4Addr, SocketAddr};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use thermocline_crds::v1alpha1::{TrafficDistribution, ValidatedPool};
use thermocline_fleet::desired::{desired, run_of};
use thermocline_fleet::home::{Place, Placement};
use thermocline_fleet::revision::Memory;
use thermocline_node_config::NodeConfig;

use super::pod::{ROOT, TIERS};
use super::*;
use crate::names::{ROOT_LABEL, claim};

fn node() -> NodeConfig {
    let at = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).to_string();
    let tier = |name: &str, rank| serde_json::json!({"name": name, "rank": rank, "medium": "SSD", "path": format!("{TIERS}/{name}"), "size": "1Gi"});
    let config = serde_json::json!({
        "node": "main-0", "cluster": "demo", "root": ROOT, "memoryLimit": "1Gi",
        "listen": {"kv": at(7400), "admin": at(7401), "http": at(7402), "peer": at(7403)},
        "shards": {"clusterId": "id-of-demo", "advertise": "main-0.demo-nodes.store.svc"},
        "tiers": [tier("hot", 0), tier("cold", 20)],
    });
    serde_json::from_value(config).unwrap()
}

fn owner() -> Owner {
    let reference = OwnerReference {
        api_version: "thermocline.dev/v1alpha1".to_owned(),
        kind: "StorageCluster".to_owned(),
        name: "demo".to_owned(),
        uid: "1".to_owned(),
        ..OwnerReference::default()
    };
    Owner { namespace: "store".to_owned(), cluster: "demo".to_owned(), reference: Some(reference) }
}

struct Pods;

impl Placement for Pods {
    fn place(&self, node: &str, _: u32, _: &ValidatedPool) -> Place {
        place("store", "demo", node, Surroundings { image: "an-image".to_owned(), template: None })
    }
}

#[test]
fn the_manifests_of_the_quick_start_become_these_objects() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/quickstart");
    let files = ["cluster", "tiers", "pool", "policy"]
        .map(|name| std::fs::read_to_string(format!("{folder}/{name}.yaml")).unwrap());
    // The released quick start had no Redis port.
    let objects = thermocline_crds::validate::manifest(&files.join("\n---\n").replace("redis: 6379", "")).unwrap();
    let objects: Vec<_> = objects.into_iter().map(|located| located.object).collect();
    let desired = desired(&objects, &Pods, &mut Memory::default());
    assert_eq!(Vec::from_iter(desired.nodes.keys()), ["main-0", "main-1", "main-2"]);
    let (owner, run) = (owner(), &desired.nodes["main-0"].run);
    let built = [
        serde_yaml::to_string(&configuration(&owner, &run.config, Some("zone-a")).unwrap()),
        serde_yaml::to_string(&claims(
            &Owner { reference: None, ..owner.clone() },
            run,
            &ClaimNames::default(),
            "hot",
            |_| None,
        )),
        serde_yaml::to_string(&pod(
            &owner,
            run,
            &NodePod { image: "an-image", root_tier: "hot", ..NodePod::default() },
        )),
    ];
    // The fingerprint is among them: where that changes, an upgrade of the operator restarts every node.
    insta::assert_snapshot!("quickstart", built.map(Result::unwrap).join("---\n"));
}

#[test]
fn a_node_is_a_restricted_pod_with_a_volume_for_each_tier_and_its_log_on_the_fastest() {
    let run = run_of(node(), "an-image");
    let pod = pod(&owner(), &run, &NodePod { image: "an-image", root_tier: "hot", ..NodePod::default() });
    insta::assert_yaml_snapshot!("pod", pod, {".metadata.annotations[\"thermocline.dev/fingerprint\"]" => "of the run"});
    let claims = claims(&Owner { reference: None, ..owner() }, &run, &ClaimNames::default(), "hot", |tier| {
        (tier == "cold").then(|| "slow".to_owned())
    });
    insta::assert_yaml_snapshot!("claims", claims);
    let with_faster = super::claims(&owner(), &run, &ClaimNames::default(), "cold", |_| None);
    let roots = with_faster.iter().filter(|claim| claim.metadata.labels.as_ref().unwrap().contains_key(ROOT_LABEL));
    let roots: Vec<_> = roots.filter_map(|claim| claim.metadata.name.as_deref()).collect();
    assert_eq!(roots, ["cold-main-0"], "the log stays where it is");
}

fn existing_claim(name: &str, node: &str, tier: &str, year: u16) -> PersistentVolumeClaim {
    let labels = serde_json::json!({"thermocline.dev/node": node, "thermocline.dev/tier": tier});
    let created = format!("{year}-01-01T00:00:00Z");
    serde_json::from_value(
        serde_json::json!({"metadata": {"name": name, "labels": labels, "creationTimestamp": created}}),
    )
    .unwrap()
}

/// The PVCs that the pod of `main-0` mounts, which must be those that the operator ensures.
fn mounted_claims(existing: &[PersistentVolumeClaim]) -> Vec<String> {
    let (run, names) = (run_of(node(), "an-image"), ClaimNames::of("main-0", existing));
    let ensured = claims(&owner(), &run, &names, "hot", |_| None);
    let pod = pod(&owner(), &run, &NodePod { root_tier: "hot", claims: names, ..NodePod::default() });
    let volumes = pod.spec.unwrap().volumes.unwrap().into_iter();
    let mounted: Vec<String> = volumes.filter_map(|volume| Some(volume.persistent_volume_claim?.claim_name)).collect();
    assert_eq!(Vec::from_iter(ensured.into_iter().filter_map(|claim| claim.metadata.name)), mounted);
    mounted
}

#[test]
fn pvcs_with_legacy_names_stay_in_use() {
    let legacy = |tier: &str| existing_claim(&format!("main-0-{tier}"), "main-0", tier, 2025);
    assert_eq!(mounted_claims(&[]), ["hot-main-0", "cold-main-0"]);
    assert_eq!(mounted_claims(&[legacy("hot"), legacy("cold")]), ["main-0-hot", "main-0-cold"]);
    assert_eq!(mounted_claims(&[legacy("hot")]), ["main-0-hot", "cold-main-0"], "a tier was added");
    for (year, older) in [(2024, "hot-main-0"), (2026, "main-0-hot")] {
        assert_eq!(mounted_claims(&[legacy("hot"), existing_claim("hot-main-0", "main-0", "hot", year)])[0], older);
    }
    let foreign =
        [existing_claim("clone", "main-0", "hot", 2020), existing_claim("main-0-cold", "main-1", "cold", 2020)];
    assert_eq!(mounted_claims(&foreign), ["hot-main-0", "cold-main-0"]);
}

/// For a name `CLAIM-SET-ORDINAL`, the CSI provisioner prefers the zone `(hash(SET) + ORDINAL) % zones`. Neither part has a dash.
#[test]
fn the_pvcs_of_a_node_have_the_same_preferred_zone() {
    for (node, set, ordinal) in [("main-0", "main", "0"), ("local-flash-12", "flash", "12")] {
        for tier in ["hot", "very-cold", "tier-2"] {
            let name = claim(node, tier);
            assert_eq!(Vec::from_iter(name.rsplit('-').take(2)), [ordinal, set], "{name}");
        }
    }
}

#[test]
fn an_assigned_user_leaves_only_the_ids_of_the_template() {
    let ids = |context: serde_json::Value| {
        let template = serde_json::from_value(serde_json::json!({"spec": {"securityContext": context}})).ok();
        let made_of = NodePod { user: User::Assigned, template, ..NodePod::default() };
        let context = pod(&owner(), &run_of(node(), "an-image"), &made_of).spec.unwrap().security_context.unwrap();
        assert_eq!(context.run_as_non_root, Some(true));
        [context.run_as_user, context.run_as_group, context.fs_group]
    };
    assert_eq!(ids(serde_json::json!({})), [None; 3]);
    assert_eq!(ids(serde_json::json!({"fsGroup": 7})), [None, None, Some(7)]);
}

#[test]
fn a_node_finds_a_tier_that_was_taken_away_once_more_and_its_log_always() {
    let run = run_of(node(), "an-image");
    let mounted = |made_of: &NodePod<'_>| {
        let spec = pod(&owner(), &run, made_of).spec.unwrap();
        let volumes: Vec<String> = spec.volumes.unwrap().into_iter().map(|volume| volume.name).collect();
        let mounts = spec.containers[0].volume_mounts.clone().unwrap();
        assert!(mounts.iter().all(|mount| volumes.contains(&mount.name)), "{volumes:?}");
        mounts.into_iter().map(|mount| format!("{}:{}", mount.name, mount.mount_path)).collect::<Vec<_>>()
    };
    let plain = NodePod { image: "an-image", root_tier: "warm", ..NodePod::default() };
    let tiers = ["hot:/data/tiers/hot", "cold:/data/tiers/cold"];
    let others = ["warm:/data/root", "thermocline-configuration:/etc/thermocline"];
    assert_eq!(mounted(&plain), [tiers, others].concat());
    let once_more = NodePod { let_go: vec!["warm".to_owned()], ..plain };
    assert_eq!(mounted(&once_more), [&tiers[..], &["warm:/data/tiers/warm"], &others].concat());
}

#[test]
fn a_template_adds_to_the_pod_and_does_not_take_from_it_by_what_it_is_found() {
    let template = serde_json::json!({
        "metadata": {"labels": {"team": "storage", "thermocline.dev/node": "another"}},
        "spec": {
            "hostname": "another", "priorityClassName": "high", "nodeSelector": {"disks": "local"},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}],
            "containers": [{"name": "node", "env": [{"name": "THERMOCLINE_SET", "value": "log=debug"}]}, {"name": "beside", "image": "another-image"}],
        },
    });
    let run = run_of(node(), "an-image");
    let plain = NodePod { image: "an-image", root_tier: "hot", ..NodePod::default() };
    let template = thermocline_crds::v1alpha1::pod_template::parse(&template).ok();
    let (bare, pod) = (pod(&owner(), &run, &plain), pod(&owner(), &run, &NodePod { template, ..plain.clone() }));
    let (labels, spec) = (pod.metadata.labels.unwrap(), pod.spec.unwrap());
    assert_eq!((labels["team"].as_str(), labels["thermocline.dev/node"].as_str()), ("storage", "main-0"));
    assert_eq!((spec.hostname.as_deref(), spec.priority_class_name.as_deref()), (Some("main-0"), Some("high")));
    let [node, beside] = spec.containers.as_slice() else { panic!("two containers: {:?}", spec.containers) };
    let before = &bare.spec.unwrap().containers[0];
    assert_eq!(
        (&node.image, &node.volume_mounts, beside.name.as_str()),
        (&before.image, &before.volume_mounts, "beside")
    );
    let set = node.env.as_ref().unwrap().iter().find(|variable| variable.name == "THERMOCLINE_SET").unwrap();
    assert_eq!(set.value.as_deref(), Some(r#"shards.zone="$(ZONE)";log=debug"#));
    assert_eq!(spec.tolerations.unwrap().len(), 3, "a machine that is away is still given up soon");
}

#[test]
fn a_node_asks_for_some_of_a_processor_unless_its_template_says_how_much() {
    let asked = |resources: serde_json::Value| {
        let template = serde_json::json!({"spec": {"containers": [{"name": "node", "resources": resources}]}});
        let template = Some(thermocline_crds::v1alpha1::pod_template::parse(&template).unwrap());
        let pod = pod(&owner(), &run_of(node(), "an-image"), &NodePod { template, ..NodePod::default() });
        pod.spec?.containers.remove(0).resources?.requests?.remove("cpu").map(|asked| asked.0)
    };
    assert_eq!(asked(serde_json::json!({})).as_deref(), Some("100m"));
    assert_eq!(asked(serde_json::json!({"requests": {"cpu": "2"}})).as_deref(), Some("2"));
    assert_eq!(asked(serde_json::json!({"limits": {"cpu": "2"}})), None);
}

#[test]
fn clients_find_the_nodes_that_are_ready_and_nodes_find_all() {
    insta::assert_yaml_snapshot!("services", services(&owner(), &node().listen));
    let protection = thermocline_fleet::home::Protection { staying: 2, uncounted: vec!["main-3".to_owned()] };
    insta::assert_yaml_snapshot!("budget", budget(&owner(), &protection));
}

#[test]
fn a_configuration_is_read_as_it_was_written() {
    let written = configuration(&owner(), &node(), Some("zone-a")).unwrap();
    assert_eq!(node_config(&written), Some(node()));
    assert_eq!(written.data.unwrap()["zone"], "zone-a");
}

#[test]
fn a_pod_mounts_only_the_secret_of_its_role() {
    struct SecuredPods;
    impl Placement for SecuredPods {
        fn place(&self, node: &str, number: u32, pool: &ValidatedPool) -> Place {
            let place = Pods.place(node, number, pool);
            Place { runs_in: format!("{}\nsecured", place.runs_in), ..place }
        }
    }
    let objects = thermocline_crds::validate::manifest(include_str!("../../../../crds/tests/corpus/good/layers.yaml"));
    let objects: Vec<_> = objects.unwrap().into_iter().map(|located| located.object).collect();
    let nodes = desired(&objects, &SecuredPods, &mut Memory::default()).nodes;
    for (node, secret) in
        [("main-0", "demo-security"), ("edge-3", "demo-security-edge"), ("ledger-5", "demo-security-validator")]
    {
        let pod = pod(&owner(), &nodes[node].run, &NodePod { root_tier: "hot", ..NodePod::default() });
        let volumes = pod.spec.unwrap().volumes.unwrap().into_iter();
        assert_eq!(Vec::from_iter(volumes.filter_map(|volume| volume.secret?.secret_name)), [secret]);
    }
}

#[test]
fn services_and_budgets_select_only_the_pods_of_their_layer() {
    let objects = thermocline_crds::validate::manifest(include_str!("../../../../crds/tests/corpus/good/layers.yaml"));
    let objects: Vec<_> = objects.unwrap().into_iter().map(|located| located.object).collect();
    let nodes = desired(&objects, &Pods, &mut Memory::default()).nodes;
    let (owner, runs) = (owner(), Vec::from_iter(nodes.values().map(|node| &node.run)));
    let pod_of = |name: &str| pod(&owner, &nodes[name].run, &NodePod { root_tier: "hot", ..NodePod::default() });
    let selected = |selector: Option<std::collections::BTreeMap<String, String>>| {
        let matches = |name: &&str| {
            let labels = pod_of(name).metadata.labels.unwrap();
            selector.iter().flatten().all(|(label, value)| labels.get(label) == Some(value))
        };
        Vec::from_iter(["main-0", "edge-3", "ledger-5"].into_iter().filter(matches)).join(" ")
    };
    let all = services(&owner, &node().listen).into_iter().chain(layer_services(&owner, &runs));
    let all =
        all.map(|service| format!("{}: {}", service.metadata.name.unwrap(), selected(service.spec.unwrap().selector)));
    assert_eq!(
        Vec::from_iter(all),
        ["demo-nodes: main-0", "demo: main-0", "demo-layers: edge-3 ledger-5", "demo-edge: edge-3"]
    );
    let ports = layer_services(&owner, &runs).pop().unwrap().spec.unwrap().ports.unwrap();
    assert!(ports.iter().any(|port| port.port == 6379), "{ports:?}");
    let budgets = layer_budgets(&owner, &runs).into_iter().map(|budget| budget.spec.unwrap());
    let budgets = budgets.map(|spec| (selected(spec.selector.unwrap().match_labels), spec.min_available));
    assert_eq!(serde_json::json!(Vec::from_iter(budgets)), serde_json::json!([["edge-3", 1], ["ledger-5", 3]]));
    let policy = network_policy(&owner, &serde_json::from_str("{}").unwrap(), "system", true).spec.unwrap();
    assert_eq!(selected(policy.pod_selector.unwrap().match_labels), "main-0 edge-3 ledger-5");
    assert_eq!(serde_json::json!(policy.ingress)[3]["ports"][1]["port"], "redis");
    assert!(
        pod_of("edge-3").spec.unwrap().volumes.unwrap().iter().all(|volume| volume.persistent_volume_claim.is_none())
    );
}

#[test]
fn the_client_service_prefers_the_clients_zone_only_on_request() {
    for (wanted, expected) in [(None, None), (Some(TrafficDistribution::PreferClose), Some("PreferClose"))] {
        let [_, clients] = services(&owner(), &node().listen);
        assert_eq!(with_traffic_distribution(clients, wanted).spec.unwrap().traffic_distribution.as_deref(), expected);
    }
}

#[test]
fn a_pod_behind_a_load_balancer_keeps_serving_before_it_stops() {
    let delay_and_grace = |service: &str, template: &str| {
        let (external_service, template) =
            (serde_yaml::from_str(service).unwrap(), serde_yaml::from_str(template).unwrap());
        let made_of = NodePod { external_service, template, ..NodePod::default() };
        let spec = pod(&owner(), &run_of(node(), "an-image"), &made_of).spec.unwrap();
        let sleep = spec.containers[0].lifecycle.clone().and_then(|hooks| hooks.pre_stop?.sleep);
        (sleep.map(|sleep| sleep.seconds), spec.termination_grace_period_seconds.unwrap())
    };
    assert_eq!(delay_and_grace("{type: LoadBalancer}", "null"), (Some(30), 75));
    assert_eq!(delay_and_grace("{type: NodePort, shutdownDelaySeconds: 90}", "null"), (Some(90), 135));
    for service in ["null", "{type: NodePort}", "{type: LoadBalancer, shutdownDelaySeconds: 0}"] {
        assert_eq!(delay_and_grace(service, "null"), (None, 45), "{service}");
    }
    let own_hook = "{spec: {containers: [{name: node, lifecycle: {preStop: {exec: {command: [own]}}}}]}}";
    assert_eq!(delay_and_grace("{type: LoadBalancer}", own_hook), (None, 45));
}

#[test]
fn a_closed_budget_needs_every_pod_that_it_selects() {
    let spec = serde_json::json!(closed_budget(&owner(), &["main-0", "main-2"].map(str::to_owned)).spec);
    let named = serde_json::json!([{"key": "thermocline.dev/node", "operator": "In", "values": ["main-0", "main-2"]}]);
    assert_eq!(spec["selector"]["matchExpressions"], named);
    assert_eq!(spec["minAvailable"], 2);
    assert_eq!(spec["unhealthyPodEvictionPolicy"], "IfHealthyBudget");
}

#[test]
fn a_restarted_pod_waits_for_a_machine_only_with_network_volumes_and_a_minimum() {
    for (is_host_bound, min_machines, expected) in [
        (false, Some(3), ("DoNotSchedule", Some(3))),
        (false, None, ("ScheduleAnyway", None)),
        (true, Some(3), ("ScheduleAnyway", None)),
    ] {
        let made_of = NodePod { is_settled: true, is_host_bound, min_machines, ..NodePod::default() };
        let spec = pod(&owner(), &run_of(node(), "an-image"), &made_of).spec.unwrap();
        assert_eq!(spec.affinity.is_none(), is_host_bound);
        let constraints = spec.topology_spread_constraints.unwrap();
        let found: Vec<_> = constraints.iter().map(|one| (one.when_unsatisfiable.as_str(), one.min_domains)).collect();
        assert_eq!(found, [("ScheduleAnyway", None), expected]);
    }
}
