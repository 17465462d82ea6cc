//! The operator, away or in two minds.

use std::path::Path;
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use thermocline_faults::FakeClock;

use crate::load::Load;
use crate::place::{Place, QUICKSTART, soak};
use crate::recording::Recording;
use crate::{Afterwards, cluster, kill_operator};

const OPERATOR: &str = "deployment/thermocline";

/// The metrics of the operator that acts.
pub fn metrics() -> String {
    let (system, mut told) = (Place::there("thermocline"), String::new());
    system.wait_for("an operator that acts", || {
        let holder = system.field("lease/thermocline", "{.spec.holderIdentity}");
        let ask = ["get", "--raw", &format!("/api/v1/namespaces/thermocline/pods/{holder}:8080/proxy/metrics")];
        if system.tries(&ask, "") {
            told = system.kubectl(&ask);
        }
        told.contains("thermocline_operator_leader 1")
    });
    told
}

#[test]
fn what_cannot_be_followed_is_looked_at_seldom_and_not_written_again() {
    let (taken, contradicting) = (Place::new("seldom-taken"), Place::new("seldom-contradicting"));
    taken.kubectl(&["create", "service", "clusterip", "demo", "--tcp=80"]);
    taken.kubectl(&["apply", "-f", QUICKSTART]);
    let contradiction =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../crds/tests/corpus/bad/together-pool-without-its-tier.yaml");
    contradicting.kubectl(&["apply", "-f", contradiction]);
    taken.wait_until_told("storagecluster/demo", "Ready", "Service demo already exists");
    contradicting.wait_until_told("storagepool/main", "Ready", "there is no StorageTier hot");
    // Rounds are counted of all stores: those of the tests before are going.
    taken.wait_for("no other store", || metrics().contains("thermocline_operator_clusters 2\n"));
    // Until the pauses have grown.
    sleep(Duration::from_secs(20));
    let rounds = |outcome: &str| -> u64 {
        let name = format!("thermocline_operator_reconciles_total{{outcome=\"{outcome}\"}} ");
        metrics().lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("they are counted")
    };
    let versions = || {
        [&taken, &contradicting]
            .map(|place| place.field("thermocline,configmaps,services,pdb", "{.items[*].metadata.resourceVersion}"))
    };
    let (begun, written, before) = (Instant::now(), versions(), ["ok", "error"].map(rounds));
    sleep(Duration::from_secs(40));
    let (after, seconds) = (["ok", "error"].map(rounds), begun.elapsed().as_secs());
    assert_eq!(versions(), written);
    let (ok, failed) = (after[0] - before[0], after[1] - before[1]);
    assert!(
        ok <= seconds / 2 && (1..=seconds / 8).contains(&failed),
        "{ok} rounds, and {failed} that failed, in {seconds} s"
    );
}

#[test]
fn the_store_serves_while_the_operator_is_away_and_what_was_declared_meanwhile_is_done_when_it_is_back() {
    let (place, system) = (Place::with_store("operator-away"), Place::there("thermocline"));
    let other = Place::with_store("deleted-without-operator");
    system.kubectl(&["scale", OPERATOR, "--replicas=0"]);
    system.wait_for("the operators to end", || system.kubectl(&["get", "pods", "-o", "name"]).is_empty());
    assert_eq!(system.field("lease/thermocline", "{.spec.holderIdentity}"), "", "one that is asked to end gives it up");
    other.kubectl(&["delete", "namespace", "deleted-without-operator", "--timeout=5m"]);
    let load = Load::begin(&place);
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    sleep(soak());
    load.judge();
    assert_eq!(place.nodes().len(), 3);
    system.kubectl(&["scale", OPERATOR, "--replicas=2"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
}

#[test]
fn another_operator_acts_when_the_one_that_did_is_killed() {
    let (place, system) = (Place::with_store("operator-killed"), Place::there("thermocline"));
    let holder = || system.field("lease/thermocline", "{.spec.holderIdentity}");
    let (written, lost, recording) = (place.fill(2000), place.leader(), Recording::begin(&place));
    // In the middle of a lost volume, of a rollout that stops, and of a pool that grows.
    place.kubectl(&["delete", "pvc", &format!("hot-{lost}"), "--wait=false"]);
    place.kubectl(&["delete", "pod", &lost]);
    kill_operator();
    place.wait_replaced(&lost);
    place.set_image(Some("thermocline.test/nowhere:1"));
    place.wait_for("a node to be away", || place.field("storagecluster/demo", "{.status.nodes}") == "2/3");
    kill_operator();
    place.wait_until_told("storagecluster/demo", "Degraded", "ImagePull");
    assert_eq!(place.field("storagecluster/demo", "{.status.nodes}"), "2/3");
    place.set_image(None);
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    let killed = kill_operator();
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    assert_ne!(holder(), killed);
    place.holds(&written);
    recording.judge();
}

fn set_budget(place: &Place, bytes_per_second: &str) {
    place.declare("migrationpolicy/by-heat", &format!(r#"{{"budget":{{"bytesPerSecond":{bytes_per_second}}}}}"#));
}

/// The last node is given data, which it is giving back at that moment: slowly, by a budget that stays.
fn kill_operator_while_it_shrinks_to_three(place: &Place, last: &str) {
    place.move_leader(last, "32Mi");
    place.wait_for("data on the last node", || place.field("migration/by-hand", "{.status.phase}") == "Completed");
    set_budget(place, r#""4Ki""#);
    place.kubectl(&["scale", "storagepool/main", "--replicas=3"]);
    place.wait_for("it to be emptied", || place.field(&format!("storagenode/{last}"), "{.status.state}") == "Draining");
    kill_operator();
    assert!(place.nodes().contains(&last.to_owned()), "it was killed too late");
}

#[test]
fn a_pool_grows_to_five_shrinks_to_three_and_gets_a_pod_back_although_the_operator_is_killed_in_each() {
    let place = Place::with_store("scaling-killed");
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    // There are fewer machines.
    place.declare("storagepool/main", r#"{"spread":{"machines":"Preferred"}}"#);
    place.kubectl(&["scale", "storagepool/main", "--replicas=5"]);
    place.wait_for("a new pod", || place.tries(&["get", "pod/main-3"], ""));
    kill_operator();
    place.wait_for("five nodes", || place.field("storagecluster/demo", "{.status.nodes}") == "5/5");
    kill_operator_while_it_shrinks_to_three(&place, "main-4");
    set_budget(&place, "null");
    place.wait_for("the last nodes to go", || place.nodes() == ["main-0", "main-1", "main-2"]);
    place.wait_ready();
    let before = place.pods();
    place.kubectl(&["delete", "pod", &place.leader(), "--wait=false"]);
    kill_operator();
    place.wait_for("another pod", || {
        let now = place.pods();
        now != before && now.len() == before.len()
    });
    place.wait_ready();
    assert_eq!(place.nodes(), ["main-0", "main-1", "main-2"]);
    place.holds(&written);
    recording.judge();
}

/// Ends whatever it does, also where the test fails.
struct Operator(Child);

impl Drop for Operator {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
        FakeClock::clear_after(self.0.id());
    }
}

#[test]
fn an_operator_whose_clock_is_five_minutes_off_takes_nothing_from_the_one_that_acts_and_acts_when_that_is_gone() {
    let system = Place::there("thermocline");
    let holder = || system.field("lease/thermocline", "{.spec.holderIdentity}");
    let folder = tempfile::tempdir().expect("a folder");
    let clock = FakeClock::new(folder.path()).expect("it can be faked");
    let operator = Path::new(env!("CARGO_BIN_EXE_test-cluster")).with_file_name("thermocline-operator");
    let place = Place::with_store("clocks");
    let (pods, recording) = (place.pods(), Recording::begin(&place));
    // Longer than a lease outlives its renewals.
    let observed_seconds = soak().as_secs().max(20);
    for (name, seconds) in [("ahead", 300), ("behind", -300)] {
        clock.jump(seconds).expect("it is off");
        let mut command = cluster().command(&operator);
        command.args([
            "--node-image=thermocline.test/thermocline:{version}",
            "--lease-namespace=thermocline",
            "--lease=thermocline",
            "--http=127.0.0.1:0",
            "--identity",
            name,
        ]);
        clock.arrange(&mut command);
        let mut running = Operator(command.spawn().expect("it starts"));
        for _ in 0..observed_seconds {
            sleep(Duration::from_secs(1));
            assert_ne!(holder(), name, "it took the lease of one that acts");
        }
        system.kubectl(&["scale", OPERATOR, "--replicas=0"]);
        system.wait_for("it to act", || holder() == name);
        place.kubectl(&["delete", "service/demo"]);
        place.wait_for("it to make a service again", || place.tries(&["get", "service/demo"], ""));
        system.kubectl(&["scale", OPERATOR, "--replicas=2"]);
        for _ in 0..observed_seconds {
            sleep(Duration::from_secs(1));
            assert_eq!(holder(), name, "another one took the lease although it acts");
        }
        let process = Pid::from_child(&running.0);
        kill_process(process, Signal::STOP).expect("it is frozen");
        place.kubectl(&["delete", "service/demo"]);
        system.wait_for("one in the cluster to act", || {
            // In this order: whoever has made it had the lease before.
            let (is_back, holder) = (place.tries(&["get", "service/demo"], ""), holder());
            assert!(!is_back || holder != name, "one without the lease has acted");
            is_back && !holder.is_empty()
        });
        kill_process(process, Signal::CONT).expect("it thaws");
        system.wait_for("the deposed one to end", || running.0.try_wait().expect("it is a child").is_some());
        assert_ne!(holder(), name);
    }
    assert_eq!(place.pods(), pods, "no node was restarted");
    recording.judge();
}

#[test]
fn everything_declared_is_reached_although_whoever_acts_is_killed_again_and_again() {
    let (place, system) = (Place::with_store("operator-killed-often"), Place::there("thermocline"));
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    let ends = AtomicBool::new(false);
    let killed = std::thread::scope(|scope| {
        let killing = scope.spawn(|| {
            let (mut last, mut killed) = (String::new(), 0_u64);
            while !ends.load(Ordering::Relaxed) {
                let holder = system.field("lease/thermocline", "{.spec.holderIdentity}");
                // Empty where the last one had time to give it up.
                if !holder.is_empty() && holder != last {
                    // In the middle of something else each time.
                    sleep(Duration::from_millis(500 + killed * 1700 % 6000));
                    system.kubectl(&["delete", "pod", &holder, "--grace-period=0", "--force", "--ignore-not-found"]);
                    (last, killed) = (holder, killed + 1);
                }
                sleep(Duration::from_millis(500));
            }
            killed
        });
        // Also where something below fails, or this would wait for it for ever.
        let _ends = Afterwards(|| ends.store(true, Ordering::Relaxed));
        let image = place.field("pod/main-0", "{.spec.containers[0].image}");
        place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
        place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
        place.move_leader("main-3", "32Mi");
        place.wait_for("the move to end", || place.field("migration/by-hand", "{.status.phase}") == "Completed");
        place.kubectl(&["delete", "pod", "main-2"]);
        place.set_image(Some(&format!("{image}-next")));
        place.declare("storagepool/main", r#"{"tiers":[{"name":"hot"},{"name":"cold"}]}"#);
        place.kubectl(&["patch", "storagenode/main-1", "--type=merge", "-p", r#"{"spec":{"offline":true}}"#]);
        place.wait_for("another node in the place of main-1", || {
            place.nodes() == ["main-0", "main-2", "main-3", "main-4"]
        });
        place.kubectl(&["scale", "storagepool/main", "--replicas=3"]);
        place.wait_for("the last node to go", || place.nodes() == ["main-0", "main-2", "main-3"]);
        place.wait_ready();
        ends.store(true, Ordering::Relaxed);
        killing.join().expect("it kills")
    });
    assert!(killed >= 3, "killed {killed} times");
    place.holds(&written);
    recording.judge();
}

#[test]
fn the_store_serves_while_the_api_server_is_away_and_the_operator_acts_again_when_it_is_back() {
    let (cluster, place) = (cluster(), Place::with_store("api-server"));
    let (written, recording) = (place.fill(2000), Recording::begin(&place));
    let restart = || {
        cluster.kill_api_server().expect("it ends");
        // Longer than the lease: nobody acts any more.
        sleep(Duration::from_secs(20));
        cluster.start_api_server().expect("it starts");
    };
    restart();
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    // Once more, in the middle of something, and the operator dies too.
    kill_operator_while_it_shrinks_to_three(&place, "main-3");
    restart();
    set_budget(&place, "null");
    place.wait_for("the fourth node to go", || place.nodes() == ["main-0", "main-1", "main-2"]);
    place.wait_ready();
    place.holds(&written);
    recording.judge();
}
