//! What people change of a store that runs, as far as `core` has no time for it.

use std::collections::BTreeSet;

use crate::place::{Place, QUICKSTART};
use crate::recording::Recording;
use crate::shutdown::ShutdownLogs;
use crate::{Afterwards, machine_of};

#[test]
fn a_profile_reaches_running_nodes_and_what_only_a_start_can_change_one_node_after_the_other() {
    let place = Place::with_store("profile");
    let (written, before, recording) = (place.fill(2000), place.pods(), Recording::begin(&place));
    let generations = || place.field("storagenodes", "{.items[*].status.tiersGeneration}");
    let first: u64 = place.field("storagenode/main-0", "{.status.tiersGeneration}").parse().expect("a number");
    place.declare("storagetier/hot", r#"{"profile":{"compression":"Zstd","blockSize":"4Ki"}}"#);
    place.wait_for("all nodes to confirm it", || generations() == format!("{0} {0} {0}", first + 1));
    place.wait_ready();
    assert_eq!(place.pods(), before);
    let logs = ShutdownLogs::follow(&place);
    place.declare("storagetier/hot", r#"{"profile":{"cache":"32Mi"}}"#);
    place.wait_for("a node to be restarted", || place.pods() != before);
    crate::kill_operator();
    place.wait_for("all nodes to be restarted for it", || {
        place.assert_one_after_the_other();
        place.pods().split_whitespace().filter(|pod| !before.contains(pod)).count() == 3
    });
    place.declare("storagepool/main", r#"{"podTemplate":{"metadata":{"labels":{"team":"a"}}}}"#);
    place.wait_for("all nodes to be restarted", || {
        place.assert_one_after_the_other();
        place.field("pods", "{.items[*].metadata.labels.team}") == "a a a"
    });
    place.wait_ready();
    recording.judge();
    place.holds(&written);
    logs.assert_leadership_was_transferred(&place);
}

#[test]
fn nodes_are_in_three_zones_and_are_replaced_where_a_tier_with_records_is_taken_away() {
    let place = Place::new("tier-in-use");
    // Two of the machines are in one zone.
    place.kubectl(&["apply", "-f", &format!("{QUICKSTART}/pool.yaml")]);
    place.declare("storagepool/main", r#"{"spread":{"zones":"Required"}}"#);
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.pin_shards();
    place.wait_ready();
    let zone = |node: &String| place.field(&format!("configmap/{node}"), "{.data.zone}");
    assert_eq!(place.nodes().iter().map(zone).collect::<BTreeSet<_>>().len(), 3);
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    let down = "{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {name: down},
        spec: {cluster: demo, kind: ChangeTier, range: {prefix: k/}, toTier: cold}}";
    place.feed(&["apply", "-f", "-"], down);
    let in_cold = || place.field("storagenodes", r#"{.items[*].status.tiers[?(@.name=="cold")].keys}"#);
    place.wait_for("both copies to be in the slowest tier", || {
        in_cold().split_whitespace().filter(|keys| *keys != "0").count() == 2
    });
    place.declare("storagepool/main", r#"{"tiers":[{"name":"hot"},{"name":"warm"}],"spread":{"zones":"Preferred"}}"#);
    place.wait_for("another node", || place.nodes().contains(&"main-3".to_owned()));
    crate::kill_operator();
    place.wait_for("three nodes without it", || {
        place.field("storagenodes", "{range .items[*]}{.status.tiers[*].name};{end}") == "hot warm;".repeat(3)
    });
    place.wait_ready();
    place.holds(&written);
    recording.judge();
}

#[test]
fn what_the_planner_proposes_waits_for_approval_and_expires_where_it_is_not_wanted_any_more() {
    let place = Place::with_store("proposals");
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    // While Rebalance is still disabled: it would place a small shard on the new node without approval.
    let one_too_many = "{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {name: more},
        spec: {cluster: demo, kind: AddReplica, shard: 1, to: main-3}}";
    place.feed(&["apply", "-f", "-"], one_too_many);
    place.wait_for("the surplus replica", || place.field("migration/more", "{.status.phase}") == "Completed");
    // What has moved a short while ago would stay for longer than this waits.
    place.declare("migrationpolicy/by-heat", r#"{"minResidency":"1s","cooldown":"5s"}"#);
    // Nothing more urgent is to be proposed for the load.
    let calm = r#"{"triggers":{"imbalancePercent":10000,"disabled":["NodeOverload","HotDataReplication"]}}"#;
    place.declare("migrationpolicy/by-heat", calm);
    let proposed = || {
        let mut found = None;
        place.wait_for("a replica to be proposed to go", || {
            let plan = place.plugin(&["plan", "-o", "json"]);
            let mut open = serde_json::from_str::<Vec<serde_json::Value>>(&plan).expect("JSON").into_iter();
            found = open.find(|one| one["status"]["phase"] == "Proposed" && one["spec"]["kind"] == "RemoveReplica");
            found.is_some()
        });
        found.expect("it was waited for")["metadata"]["name"].as_str().expect("a name").to_owned()
    };
    let becomes = |name: &str, phase| {
        place.wait_for(phase, || place.field(&format!("migration/{name}"), "{.status.phase}") == phase)
    };
    let first = proposed();
    place.declare("migrationpolicy/by-heat", r#"{"mode":"Paused"}"#);
    becomes(&first, "Expired");
    place.declare("migrationpolicy/by-heat", r#"{"mode":"Propose"}"#);
    let second = proposed();
    place.plugin(&["approve", &second]);
    becomes(&second, "Completed");
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_node_stays_while_nobody_can_take_what_it_holds_and_is_replaced_on_its_own_machine_where_no_other_is_free() {
    let place = Place::with_store("no-room");
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    let used = ["main-0", "main-1", "main-2"].map(|node| machine_of(&place, node).1);
    let all = "--selector=kubernetes.io/hostname";
    place.kubectl(&["cordon", all]);
    let _open = Afterwards(|| drop(place.kubectl(&["uncordon", all])));
    place.plugin(&["drain", "main-1"]);
    place.wait_until_told(
        "storagepool/main",
        "Progressing",
        "main-1 cannot be drained until the other nodes have room",
    );
    place.wait_for("the node without a machine to keep no other from being evicted", || {
        place.field("pdb/demo", "{.spec.selector.matchExpressions[*].values[*]} {.status.disruptionsAllowed}")
            == "main-3 1"
    });
    place.plugin(&["drain", "main-1", "--cancel"]);
    place.wait_for("the new node to go instead", || place.nodes() == ["main-0", "main-1", "main-2"]);
    place.wait_ready();
    place.kubectl(&["uncordon", &used[0], &used[1], &used[2]]);
    place.plugin(&["drain", "main-1"]);
    place.wait_for("another node in its place", || place.nodes() == ["main-0", "main-2", "main-4"]);
    place.wait_for("all nodes to count again", || {
        place.field("pdb/demo", "{.spec.selector.matchExpressions}").is_empty()
    });
    assert_eq!(machine_of(&place, "main-4").1, used[1]);
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_pool_that_is_to_shrink_keeps_its_node_where_that_is_taken_back_in_time() {
    let place = Place::with_store("shrinking");
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    place.move_leader("main-3", "32Mi");
    place.wait_for("data on it", || place.field("migration/by-hand", "{.status.phase}") == "Completed");
    // So that there is time: no mode of a policy holds a drain back, but its budget sets the pace.
    place.declare("migrationpolicy/by-heat", r#"{"budget":{"bytesPerSecond":"1Ki"}}"#);
    let policy = |path: &str| place.field("migrationpolicy/by-heat", path);
    place.wait_for("the budget", || policy("{.status.observedGeneration}") == policy("{.metadata.generation}"));
    let (pods, state) = (place.pods(), || place.field("storagenode/main-3", "{.status.state}"));
    let drains = || place.field("migrations", r#"{.items[?(@.spec.reason=="Drain")].status.phase}"#);

    place.kubectl(&["scale", "storagepool/main", "--replicas=3"]);
    place.wait_for("its data to be on the way", || state() == "Draining" && drains().contains("Running"));
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("it to stay", || state() == "Ready");
    place.declare("migrationpolicy/by-heat", r#"{"budget":{"bytesPerSecond":null}}"#);
    place.wait_ready();
    assert_eq!(place.pods(), pods);
    recording.judge();
    place.holds(&written);
}

#[test]
fn nodes_are_replaced_where_their_volumes_cannot_grow_to_what_is_declared() {
    let place = Place::with_store("sizes");
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    let patch = |object: &str, change: &str| drop(place.kubectl(&["patch", object, "--type=merge", "-p", change]));
    patch("storageclass/local-ssd", r#"{"allowVolumeExpansion":false}"#);
    let _as_before = Afterwards(|| patch("storageclass/local-ssd", r#"{"allowVolumeExpansion":true}"#));
    // The class gets larger disks.
    for machine in 1..=4 {
        patch(&format!("pv/n{machine}-hdd-4"), r#"{"spec":{"storageClassName":"local-ssd"}}"#);
    }
    place.declare("storagetier/cold", r#"{"size":"6Gi"}"#);
    place.wait_for("another node", || place.nodes().contains(&"main-3".to_owned()));
    crate::kill_operator();
    place.wait_for("three other nodes", || place.nodes() == ["main-3", "main-4", "main-5"]);
    place.wait_ready();
    recording.judge();
    place.holds(&written);
}
