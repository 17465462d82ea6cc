//! Nodes that come, go and are lost, while the store serves.

use std::time::Duration;

use crate::place::Place;
use crate::recording::Recording;

#[test]
fn a_pool_grows_and_shrinks_and_loses_nothing() {
    let place = Place::with_store("scaling");
    let written = place.fill(2000);
    let recording = Recording::begin(&place);
    let pause = |so: bool| {
        let patch = format!(r#"{{"spec":{{"pause":{so}}}}}"#);
        place.kubectl(&["patch", "storagecluster/demo", "--type=merge", "-p", &patch]);
    };
    pause(true);
    // There are fewer machines.
    place.kubectl(&[
        "patch",
        "storagepool/main",
        "--type=merge",
        "-p",
        r#"{"spec":{"spread":{"machines":"Preferred"}}}"#,
    ]);
    place.kubectl(&["scale", "storagepool/main", "--replicas=5"]);
    std::thread::sleep(Duration::from_secs(5));
    let pods = place.kubectl(&["get", "pods", "-l", "thermocline.dev/node", "-o", "name"]);
    assert_eq!(pods.lines().count(), 3, "it is paused");
    pause(false);
    place.wait_for("five nodes", || place.field("storagecluster/demo", "{.status.nodes}") == "5/5");
    // Rebalance is disabled, so the new nodes would have nothing to drain.
    place.move_leader("main-4", "32Mi");
    place.wait_for("data on the last node", || place.field("migration/by-hand", "{.status.phase}") == "Completed");
    place.holds(&written);
    place.kubectl(&["scale", "storagepool/main", "--replicas=3"]);
    place.wait_for("the last nodes to go", || place.nodes() == ["main-0", "main-1", "main-2"]);
    place.wait_ready();
    place.holds(&written);
    let refused = place.refused(&["scale", "storagepool/main", "--replicas=2"]);
    assert!(refused.contains("too few nodes for the replication"), "{refused}");
    recording.judge();
    // They were emptied, and their names never come again.
    place.wait_for("its volumes to go", || place.kubectl(&["get", "pvc", "-o", "name"]).lines().count() == 9);
}

#[test]
fn the_nodes_of_a_pool_that_is_deleted_give_all_to_those_of_another_and_go() {
    let place = Place::with_store("pools");
    let written = place.fill(2000);
    place.kubectl(&["apply", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/pools")]);
    place.wait_for("six nodes", || place.field("storagecluster/demo", "{.status.nodes}") == "6/6");
    let recording = Recording::begin(&place);
    place.kubectl(&["delete", "storagepool/main"]);
    place.wait_for("its nodes to go", || place.nodes() == ["flash-3", "flash-4", "flash-5"]);
    place.wait_ready();
    place.holds(&written);
    recording.judge();
    place.wait_for("their volumes to go", || !place.kubectl(&["get", "pvc", "-o", "name"]).contains("main-"));
}

#[test]
fn a_pod_or_a_service_that_is_deleted_comes_back() {
    let place = Place::with_store("pods");
    let written = place.fill(2000);
    let recording = Recording::begin(&place);
    place.kubectl(&["delete", "service/demo", "service/demo-nodes", "pdb/demo"]);
    let is_there = |object| !place.kubectl(&["get", object, "--ignore-not-found", "-o", "name"]).is_empty();
    place.wait_for("what leads to the nodes", || {
        ["service/demo", "service/demo-nodes", "pdb/demo"].iter().all(|one| is_there(*one))
    });
    let before = place.field("pod/main-1", "{.metadata.uid}");
    place.kubectl(&["delete", "pod", "main-1", "--wait=false"]);
    place.holds(&written);
    place.wait_for("another pod", || {
        let now = place.kubectl(&["get", "pod", "main-1", "--ignore-not-found", "-o", "jsonpath={.metadata.uid}"]);
        !now.is_empty() && now != before
    });
    place.wait_ready();
    place.holds(&written);
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    recording.judge();
}

#[test]
fn a_node_whose_volume_is_lost_is_replaced_by_another_one() {
    let place = Place::with_store("volumes");
    let written = place.fill(2000);
    let recording = Recording::begin(&place);
    let lost = place.leader();
    place.kubectl(&["delete", "pvc", &format!("hot-{lost}"), "--wait=false"]);
    place.kubectl(&["delete", "pod", &lost]);
    place.wait_replaced(&lost);
    place.holds(&written);
    recording.judge();
}
