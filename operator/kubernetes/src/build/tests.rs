//! What a node is made of, as an API server gets it.

use std::net::{Ipv4Addr, SocketAddr};

use thermocline_crds::v1alpha1::ValidatedPool;
use thermocline_fleet::desired::{desired, run_of};
use thermocline_fleet::home::{Place, Placement};
use thermocline_fleet::revision::Memory;
use thermocline_node_config::NodeConfig;

use super::pod::{ROOT, TIERS};
use super::*;
use crate::names::ROOT_LABEL;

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
    let objects = thermocline_crds::validate::manifest(&files.join("\n---\n")).unwrap();
    let objects: Vec<_> = objects.into_iter().map(|located| located.object).collect();
    let desired = desired(&objects, &Pods, &mut Memory::default());
    assert_eq!(Vec::from_iter(desired.nodes.keys()), ["main-0", "main-1", "main-2"]);
    let (owner, run) = (owner(), &desired.nodes["main-0"].run);
    let built = [
        serde_yaml::to_string(&configuration(&owner, &run.config, Some("zone-a")).unwrap()),
        serde_yaml::to_string(&claims(&Owner { reference: None, ..owner.clone() }, run, "hot", |_| None)),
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
    let claims =
        claims(&Owner { reference: None, ..owner() }, &run, "hot", |tier| (tier == "cold").then(|| "slow".to_owned()));
    insta::assert_yaml_snapshot!("claims", claims);
    let with_faster = super::claims(&owner(), &run, "cold", |_| None);
    let roots = with_faster.iter().filter(|claim| claim.metadata.labels.as_ref().unwrap().contains_key(ROOT_LABEL));
    let roots: Vec<_> = roots.filter_map(|claim| claim.metadata.name.as_deref()).collect();
    assert_eq!(roots, ["main-0-cold"], "the log stays where it is");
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
