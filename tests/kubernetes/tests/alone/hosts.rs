//! Hosts with local disks are drained, deleted, rebooted and reimaged. The tests need a spare host.

use std::path::PathBuf;

use serde_json::Value;

use crate::place::Place;
use crate::recording::Recording;
use crate::{Afterwards, cluster, machine_of};

const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];

fn evacuating_store(namespace: &str) -> Place {
    let place = Place::with_store(namespace);
    place.declare("storagepool/main", r#"{"onHostDrain":"Evacuate"}"#);
    place.wait_for("a closed budget", || {
        place.field("pdb/demo", "{.spec.unhealthyPodEvictionPolicy}") == "IfHealthyBudget"
    });
    place
}

fn spare_hosts(place: &Place) -> Vec<String> {
    let used = NODES.map(|node| machine_of(place, node).1);
    let all = place.field("nodes", "{.items[*].metadata.name}");
    all.split_whitespace().map(str::to_owned).filter(|host| !used.contains(host)).collect()
}

fn uncordon_all(place: &Place) {
    place.kubectl(&["uncordon", "--selector=kubernetes.io/hostname"]);
}

/// Fails if a shard has too few voters, not counting those on `leaving` once its pod stops. Returns whether all shards were seen.
fn check_copies(place: &Place, leaving: &str, asked: &str) -> bool {
    // Read first: a node that has stopped by now must not be in any later membership.
    let state = "jsonpath={.status.phase}{.metadata.deletionTimestamp}";
    let has_stopped = place.kubectl(&["get", "pod", leaving, "--ignore-not-found", "-o", state]) != "Running";
    // The report is partial while a node joins or leaves.
    let report = place.printed(&[
        "exec",
        asked,
        "--",
        "/bin/thermoctl",
        "--endpoints",
        &place.endpoints(),
        "shards",
        "-o",
        "json",
    ]);
    let report: Value = serde_json::from_str(&report).unwrap_or_default();
    let Some(shards) = report["shards"].as_array() else { return false };
    let led: Vec<&Value> = shards.iter().filter(|shard| shard["leader"].is_string()).collect();
    for shard in &led {
        let members = shard["members"].as_array().expect("a shard has members").iter();
        // A node that is gone may be listed by its id.
        let live = members.filter(|member| {
            member["node"]
                .as_str()
                .is_some_and(|node| !has_stopped || (node.starts_with("main-") && !node.starts_with(leaving)))
        });
        let [data, witnesses] =
            ["data", "witness"].map(|role| live.clone().filter(|member| member["role"] == role).count());
        assert!(data >= 2 && data + witnesses >= 3, "{leaving} has stopped: {has_stopped}; {shard}");
    }
    !led.is_empty() && led.len() == shards.len()
}

#[test]
fn every_host_is_drained_and_deleted_in_turn_and_no_shard_lacks_a_copy() {
    let place = evacuating_store("host-upgrade");
    let _uncordon = Afterwards(|| uncordon_all(&place));
    let written = place.fill(2000);
    let recording = Recording::begin_on(&place, &[&spare_hosts(&place)[0]]);
    for (node, asked) in NODES.into_iter().zip(["main-2", "main-3", "main-3"]) {
        let (machine, host) = machine_of(&place, node);
        std::thread::scope(|scope| {
            let drain =
                scope.spawn(|| place.kubectl(&["drain", &host, "--force", "--delete-emptydir-data", "--timeout=5m"]));
            place.wait_for("the drain", || {
                let has_ended = drain.is_finished();
                check_copies(&place, node, asked) && has_ended
            });
        });
        machine.kill().expect("it is switched off");
        place.kubectl(&["delete", "node", &host]);
        // It registers as a new host, which is the next turn's spare.
        machine.start(cluster().programs()).expect("it starts");
        place.wait_for("the new host", || place.tries(&["wait", "--for=condition=Ready", "node", &host], ""));
    }
    place.wait_for("three new nodes", || place.nodes() == ["main-3", "main-4", "main-5"]);
    place.wait_ready();
    let [a, b, c] = ["main-3", "main-4", "main-5"].map(|node| machine_of(&place, node).1);
    assert!(a != b && b != c && a != c, "{a}, {b}, {c}");
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_drain_without_room_is_reported_and_a_reboot_keeps_the_replicas() {
    let place = evacuating_store("host-reboot");
    let (written, (_, host)) = (place.fill(2000), machine_of(&place, "main-1"));
    let _restore = Afterwards(|| {
        uncordon_all(&place);
        place.kubectl(&["annotate", "node", &host, "thermocline.dev/maintenance-"]);
    });
    for spare in spare_hosts(&place) {
        place.kubectl(&["cordon", &spare]);
    }
    let drain =
        |timeout: &str| place.tries(&["drain", &host, timeout, "--pod-selector=thermocline.dev/cluster=demo"], "");
    assert!(!drain("--timeout=10s"));
    place.wait_until_told("storagecluster/demo", "Degraded", "no other host has room");

    place.kubectl(&["annotate", "node", &host, "thermocline.dev/maintenance=reboot"]);
    place.wait_for("the evacuation to be cancelled", || place.nodes() == NODES);
    assert!(drain("--timeout=2m"));
    uncordon_all(&place);
    place.wait_for("the pod", || place.tries(&["wait", "--for=condition=Ready", "pod/main-1"], ""));
    place.wait_ready();
    assert_eq!(place.nodes(), NODES);
    place.holds(&written);
}

#[test]
fn a_node_whose_host_has_lost_its_disks_is_replaced() {
    let place = Place::with_store("host-reimage");
    let (written, lost) = (place.fill(2000), place.leader());
    let volume = place.field(&format!("pvc/hot-{lost}"), "{.spec.volumeName}");
    let path = PathBuf::from(place.field(&format!("pv/{volume}"), "{.spec.local.path}"));
    let disks = path.parent().expect("the host's directory of disks");
    let hidden = disks.with_extension("hidden");
    std::fs::rename(disks, &hidden).expect("the disks vanish");
    let restore = Afterwards(|| std::fs::rename(&hidden, disks).expect("the disks return"));
    place.kubectl(&["delete", "pod", &lost]);
    place.wait_until_told("storagecluster/demo", "Degraded", "FailedMount");
    place.wait_for("a new node", || place.nodes().contains(&"main-3".to_owned()));
    // The new node may get other volumes of this host.
    drop(restore);
    place.wait_replaced(&lost);
    place.holds(&written);
}
