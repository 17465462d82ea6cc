//! The quick start, and what stays when it is undone.

use std::collections::BTreeSet;

use crate::place::{Place, QUICKSTART};

#[test]
fn a_cluster_that_is_deleted_and_created_again_at_once_has_its_data() {
    let place = Place::new("recreated");
    // The strictest that there is: what a pod may not have is refused.
    place.kubectl(&["label", "namespace", "recreated", "pod-security.kubernetes.io/enforce=restricted"]);
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.wait_ready();
    let written = place.fill(2000);
    place.kubectl(&["delete", "storagecluster/demo"]);
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.wait_ready();
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    place.holds(&written);
}

#[test]
fn a_store_of_the_quick_start_keeps_what_is_written_and_its_volumes_outlive_it() {
    let place = Place::with_store("quickstart");
    let written = place.fill(2000);
    place.holds(&written);
    place.client("writer", &["put", "greeting", "hello"]);
    assert_eq!(place.client("reader", &["get", "greeting"]).trim(), "hello");
    let mut machines = BTreeSet::new();
    for node in place.nodes() {
        let machine = place.field(&format!("pod/{node}"), "{.spec.nodeName}");
        let zone = place.field(&format!("node/{machine}"), r"{.metadata.labels.topology\.kubernetes\.io/zone}");
        assert_eq!(place.field(&format!("configmap/{node}"), "{.data.zone}"), zone, "what {node} is told");
        assert!(machines.insert(machine), "two nodes on one machine");
    }
    let tiers = place.thermoctl(&["tiers"], "");
    assert!(["hot", "warm", "cold"].iter().all(|tier| tiers.contains(tier)), "{tiers}");
    let reasons = place.field("events", "{.items[?(@.involvedObject.kind==\"StorageCluster\")].reason}");
    assert!(reasons.contains("Begun"), "{reasons}");
    let first: u64 = place.field("storagenode/main-0", "{.status.policyGeneration}").parse().expect("a number");
    for (generation, change) in [(first + 1, r#"{"hysteresis":3}"#), (first + 2, r#"{"hysteresis":4}"#)] {
        place.declare("migrationpolicy/by-heat", change);
        place.wait_for("all nodes to confirm the policy", || {
            place.field("storagenodes", "{.items[*].status.policyGeneration}") == format!("{0} {0} {0}", generation)
        });
        place.wait_for("an event with the newest words", || {
            place.events("main-0", "PolicySet", "{.message}").contains(&format!("generation {generation} "))
        });
    }

    place.kubectl(&["delete", "-f", QUICKSTART]);
    place.wait_for("the nodes to go", || place.kubectl(&["get", "pods,storagenodes", "-o", "name"]).is_empty());
    assert_eq!(place.kubectl(&["get", "pvc", "-o", "name"]).lines().count(), 9, "three nodes with three tiers each");
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.wait_ready();
    place.holds(&written);
}
