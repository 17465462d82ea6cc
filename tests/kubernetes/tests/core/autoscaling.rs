//! A pool that grows by itself. The test cluster has no CSI driver, so the test reports the volumes' capacity in its place.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde_json::json;

use crate::place::{Place, QUICKSTART};

/// With three data replicas, the first nodes fill evenly.
const POOL: &str = "---
{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main},
 spec: {cluster: demo, replicas: 3, replication: {data: 3, shardSize: 4Mi}, resources: {limits: {memory: 512Mi}},
        tiers: [{name: hot, size: 32Mi}, {name: cold, size: 16Mi}], autoscaling: {maxTierSize: 20Mi, maxReplicas: 4}}}";
const FIRST_NODES: [&str; 3] = ["main-0", "main-1", "main-2"];

fn apply(place: &Place) {
    for file in ["cluster", "tiers", "policy"] {
        place.kubectl(&["apply", "-f", &format!("{QUICKSTART}/{file}.yaml")]);
    }
    place.feed(&["apply", "-f", "-"], POOL);
}

fn report_capacity(place: &Place, size: &str) {
    let patch = json!({"status": {"capacity": {"storage": size}}}).to_string();
    for node in FIRST_NODES {
        place.kubectl(&["patch", &format!("pvc/cold-{node}"), "--subresource=status", "--type=merge", "-p", &patch]);
    }
}

fn requests(place: &Place) -> String {
    let sizes = "jsonpath={.items[*].spec.resources.requests.storage}";
    place.kubectl(&["get", "pvc", "-l", "thermocline.dev/tier=cold", "-o", sizes])
}

/// Writes 1 MiB of random digits, unless the first nodes' cold tiers are nearly full at this size.
fn top_up(place: &Place, size_mib: u64, lines: &mut Vec<String>) {
    let used = place.field("storagenodes", "{.items[*].status.tiers[1].usedBytes}");
    let least = used.split_whitespace().take(3).filter_map(|bytes| bytes.parse::<u64>().ok()).min();
    if least.is_some_and(|bytes| bytes > (size_mib << 20) * 85 / 100) {
        return;
    }
    let (first, hasher) = (lines.len(), BuildHasherDefault::<DefaultHasher>::default());
    for record in first..first + 256 {
        let words: Vec<String> = (0..256).map(|word| format!("{:016x}", hasher.hash_one((record, word)))).collect();
        lines.push(format!("{}\n", json!({"key": format!("k/{record:06}"), "value": words.concat()})));
    }
    place.thermoctl(&["import", "-"], &lines[first..].concat());
}

#[test]
fn a_pool_expands_its_volumes_then_adds_a_node_and_its_manifests_undo_neither() {
    let (place, mut lines) = (Place::new("autoscaling"), Vec::new());
    apply(&place);
    place.wait_ready();
    report_capacity(&place, "16Mi");
    place.wait_for("the claims to ask for more", || {
        top_up(&place, 16, &mut lines);
        requests(&place) == "20Mi 20Mi 20Mi"
    });
    let degraded = place.field("storagecluster/demo", "{.status.conditions[?(@.type==\"Degraded\")].message}");
    assert!(!degraded.contains("has not expanded"), "{degraded}");
    assert_eq!(place.nodes(), FIRST_NODES);

    report_capacity(&place, "20Mi");
    place.wait_for("a fourth node", || {
        top_up(&place, 20, &mut lines);
        place.nodes().len() == 4
    });
    apply(&place);
    place.wait_until_told("storagepool/main", "ScalingLimited", "20Mi on each of 4 nodes: raise maxTierSize");
    place.wait_for("four nodes to serve", || place.field("storagepool/main", "{.status.readyReplicas}") == "4");
    place.wait_ready();
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2", "main-3"]);
    assert_eq!(requests(&place), "20Mi 20Mi 20Mi 20Mi");
    assert_eq!(place.field("storagepool/main", "{.spec.replicas} {.metadata.generation}"), "3 1");
    // Plain `kubectl exec` may truncate output of this size.
    Place::assert_records(&place.plugin(&["export", "-", "--prefix", "k/"]), &lines.concat());
}
