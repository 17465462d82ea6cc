//! Machines that are lost with the disks in them. It is the leader's that is, and the operator is killed in the middle.

use std::time::Duration;

use crate::place::Place;
use crate::recording::Recording;
use crate::{Afterwards, cluster, kill_operator, machine_of};

/// Another machine than that of a node.
fn apart_from(place: &Place, node: &str) -> String {
    let other = place.nodes().into_iter().find(|other| other != node).expect("there are three");
    machine_of(place, &other).1
}

fn recording_apart_from<'a>(place: &'a Place, node: &str) -> Recording<'a> {
    Recording::begin_on(place, &[&apart_from(place, node)])
}

fn kill_operator_while_a_node_is_replaced(place: &Place) {
    place.wait_for("another node", || place.nodes().contains(&"main-3".to_owned()));
    kill_operator();
    place.wait_ready();
}

#[test]
fn a_node_whose_machine_is_dead_is_replaced_by_one_on_another_machine() {
    let place = Place::with_store("dead-machine");
    let (written, lost) = (place.fill(2000), place.leader());
    let ((machine, _), recording) = (machine_of(&place, &lost), recording_apart_from(&place, &lost));
    machine.kill().expect("it dies");
    kill_operator_while_a_node_is_replaced(&place);
    place.holds(&written);
    machine.start(cluster().programs()).expect("it starts");
    place.wait_replaced(&lost);
    recording.judge();
    place.holds(&written);
}

#[test]
fn two_machines_that_are_away_at_once_are_waited_for_and_nothing_is_lost() {
    let place = Place::with_store("two-machines");
    let (written, recording) = (place.fill(2000), Recording::begin_on(&place, &[&machine_of(&place, "main-2").1]));
    let machines = ["main-0", "main-1"].map(|pod| machine_of(&place, pod).0);
    machines.iter().for_each(|machine| machine.connect(false).expect("it is cut off"));
    place.wait_until_told("storagecluster/demo", "Degraded", "restore its disks");
    kill_operator();
    // So that what stands there next is the word of the one that takes over.
    let forget = ["patch", "storagecluster/demo", "--subresource=status", "--type=merge", "-p"];
    place.kubectl(&[&forget[..], &[r#"{"status":{"conditions":null}}"#]].concat());
    place.wait_until_told("storagecluster/demo", "Degraded", "restore its disks");
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    machines.iter().for_each(|machine| machine.connect(true).expect("it is back"));
    place.wait_ready();
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_machine_that_is_cut_off_with_its_containers_running_is_replaced_and_what_it_has_is_not_believed_when_it_is_back() {
    let place = Place::with_store("cut-off");
    let (written, lost) = (place.fill(2000), place.leader());
    let (machine, name) = machine_of(&place, &lost);
    // Clients on both sides: those beside the old leader go on asking it.
    let recording = Recording::begin_on(&place, &[&name, &apart_from(&place, &lost)]);
    machine.connect(false).expect("it is cut off");
    kill_operator_while_a_node_is_replaced(&place);
    machine.connect(true).expect("it is back");
    place.wait_replaced(&lost);
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_node_is_replaced_whose_machine_was_deleted() {
    let place = Place::with_store("deleted-machine");
    let (written, lost) = (place.fill(2000), place.leader());
    let ((machine, name), recording) = (machine_of(&place, &lost), recording_apart_from(&place, &lost));
    machine.kill().expect("it dies");
    place.kubectl(&["delete", "node", &name]);
    kill_operator_while_a_node_is_replaced(&place);
    place.wait_replaced(&lost);
    recording.judge();
    place.holds(&written);
    machine.start(cluster().programs()).expect("it starts");
    place.wait_for("the machine to be back", || place.tries(&["get", "node", &name], ""));
}

#[test]
fn a_node_is_replaced_whose_cordoned_machine_is_declared_out_of_service() {
    const TAINT: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
    let place = Place::with_store("out-of-service");
    let (written, lost) = (place.fill(2000), place.leader());
    let ((machine, name), recording) = (machine_of(&place, &lost), recording_apart_from(&place, &lost));
    place.kubectl(&["cordon", &name]);
    machine.kill().expect("it dies");
    place.kubectl(&["taint", "node", &name, TAINT]);
    let _back = Afterwards(|| {
        machine.start(cluster().programs()).expect("it starts");
        place.kubectl(&["taint", "node", &name, &format!("{TAINT}-")]);
        place.kubectl(&["uncordon", &name]);
    });
    kill_operator_while_a_node_is_replaced(&place);
    place.wait_replaced(&lost);
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_machine_that_is_drained_for_a_while_gets_its_node_back_and_no_second_one_is_cleared_meanwhile() {
    let place = Place::with_store("drained");
    let written = place.fill(2000);
    let machine = |pod: &str| place.field(pod, "{.spec.nodeName}");
    let (first, second) = (machine("pod/main-1"), machine("pod/main-2"));
    let drain = |machine: &str, time: &str| {
        let only = ["--pod-selector=thermocline.dev/cluster=demo", "--delete-emptydir-data"];
        place.tries(&[&["drain", machine, time] as &[&str], &only].concat(), "")
    };
    let recording = Recording::begin(&place);
    assert!(drain(&first, "--timeout=2m"), "it is cleared");
    kill_operator();
    assert!(!drain(&second, "--timeout=15s"), "with one away no other one may go");
    place.kubectl(&["uncordon", &second]);
    // Longer than a machine that is lost would be waited for.
    std::thread::sleep(Duration::from_secs(75));
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"], "its disks are only away");
    place.kubectl(&["uncordon", &first]);
    place.wait_ready();
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    recording.judge();
    place.holds(&written);
}
