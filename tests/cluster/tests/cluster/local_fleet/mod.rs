//! A fleet of real processes, driven by the command line as a person drives it.
//!
//! Each test has its own state folder and its own addresses under 127/8, so that tests run beside each other and beside a fleet
//! that somebody uses.

mod backup;
mod balance;
mod default_cluster;
mod discovery;
mod effects;
mod gates;
mod heat;
mod migrations;
mod objects;
mod quickstart;
mod readers;
mod replicated;
mod security;
mod starts;
mod tiering;

use quickstart::*;
use serde_json::Value;
use thermocline_fleet::local::{SupervisorRecord, process};
use thermocline_harness::until;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_is_started_again_with_its_data() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    client.put("zebra", "striped").await.unwrap();
    let before = fleet.pids();
    let (name, pid) = before[2].clone();
    kill(pid);
    until("the node is started again and told so", || {
        let node = fleet.get(&["tcn", &name]);
        let again = fleet.pids().iter().any(|(of, new)| *of == name && *new != pid);
        again && node["status"]["restarts"] == 1 && node["status"]["state"] == "Ready"
    });
    assert_eq!(client.get("zebra").await.unwrap().unwrap().value, "striped");
    assert_eq!(fleet.pids()[..2], before[..2], "the others were left alone");
    let described = fleet.ok(&["describe", "tcn", &name]);
    assert!(described.contains("Ended") && described.contains("signal 9"), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_outlive_their_supervisor_and_the_next_one_takes_them_up() {
    let fleet = Fleet::new().started(3);
    let manifests = fleet.quickstart();
    let up = ["local", "up", "-f", manifests.to_str().unwrap()];
    let said = fleet.refused(&up, 2);
    assert!(said.contains("a supervisor is already running"), "{said}");
    let said = fleet.refused(&["local", "supervise"], 2);
    assert!(said.contains("a supervisor is already running"), "the lock itself: {said}");
    let pids = fleet.pids();
    kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
    let client = fleet.client().await;
    client.put("grape", "green").await.unwrap();
    assert!(fleet.ok(&["local", "status"]).contains("Unsupervised"));
    fleet.ok(&up);
    assert_eq!(fleet.pids(), pids, "the same processes go on");
    kill(pids[0].1);
    until("a node that was taken up is kept too", || {
        let now = fleet.pids();
        now.len() == 3 && now[0].1 != pids[0].1
    });
    kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
    fleet.ok(&["local", "down"]);
    assert_eq!(fleet.pids(), [], "nodes without a supervisor are stopped too");
    fleet.ok(&up);
    assert_eq!(fleet.client().await.get("grape").await.unwrap().unwrap().value, "green", "data stays over a stop");
    assert!(fleet.refused(&["local", "down", "--destroy"], 2).contains("--yes"));
    fleet.ok(&["local", "down", "--destroy", "--yes"]);
    assert!(!fleet.site.state().exists());
}

#[test]
fn a_node_whose_start_was_not_recorded_is_found_and_not_run_twice() {
    let fleet = Fleet::new().started(3);
    let manifests = fleet.quickstart();
    let up = ["local", "up", "-f", manifests.to_str().unwrap()];
    let pids = fleet.pids();
    // As a supervisor leaves it that is killed between the start of a process and its record.
    kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
    std::fs::remove_file(fleet.layout().runs().join("main-1.json")).unwrap();
    assert_eq!(fleet.pids(), pids, "it is found without a record");
    fleet.ok(&up);
    let now = until("it runs with what is declared, from a start of its own", || {
        let now = fleet.pids();
        (now.len() == 3 && now[1].1 != pids[1].1).then_some(now)
    });
    assert_eq!((&now[0], &now[2]), (&pids[0], &pids[2]), "the others were left alone");
    kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
    std::fs::remove_file(fleet.layout().runs().join("main-1.json")).unwrap();
    let unrecorded = process::started(now[1].1).unwrap();
    fleet.ok(&["local", "down"]);
    assert!(!process::is_alive(&unrecorded), "and it is stopped with the others");
}

#[suite::long]
#[test]
fn a_supervisor_whose_log_cannot_be_written_goes_on() {
    let fleet = Fleet::new().started(3);
    fleet.ok(&["local", "down"]);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut supervisor = fleet.command().args(["--verbose", "local", "supervise"]).stderr(full).spawn().unwrap();
    until("the fleet is ready", || {
        assert_eq!(supervisor.try_wait().unwrap(), None, "it goes on");
        condition(&fleet.get(&["tc", "demo"]), "Ready")["status"] == "True"
    });
    fleet.ok(&["local", "down"]);
    assert_eq!(supervisor.wait().unwrap().code(), Some(0));
}

#[test]
fn the_log_of_the_supervisor_is_bounded() {
    let fleet = Fleet::new().started(3);
    fleet.ok(&["local", "down"]);
    let log = fleet.layout().supervisor_log();
    std::fs::write(&log, vec![b'.'; 17 << 20]).unwrap();
    let manifests = fleet.quickstart();
    fleet.ok(&["local", "up", "-f", manifests.to_str().unwrap()]);
    until("it is cut", || std::fs::metadata(&log).unwrap().len() < 1 << 20);
    fleet.ok(&["local", "down", "--destroy", "--yes"]);
    assert!(!fleet.site.state().exists(), "what was cut off is removed too");
}

#[suite::timed]
#[test]
fn the_demonstration_ends_well_and_leaves_nothing() {
    let fleet = Fleet::new();
    let data = fleet.directory().join("data.txt");
    // Large records that compress little: few of them fill a tier, and a short load reads each hot one several times.
    let line =
        |number| balance::value(number).iter().map(|byte| char::from(b'0' + byte % 64)).collect::<String>() + "\n";
    std::fs::write(&data, (0..1000).map(line).collect::<String>()).unwrap();
    let (manifests, data) = (fleet.directory().join("manifests"), data.to_str().unwrap().to_owned());
    // The manifests of `make run` at a sixth of their size; the size of the data follows the hot tier's.
    std::fs::create_dir(&manifests).unwrap();
    for entry in std::fs::read_dir(examples("make-run")).unwrap() {
        let path = entry.unwrap().path();
        let smaller =
            [("size: 48Mi", "size: 8Mi"), ("size: 64Mi", "size: 12Mi"), ("shardSize: 16Mi", "shardSize: 4Mi")];
        let text = std::fs::read_to_string(&path).unwrap().replace("writeBuffer: 4Mi", "writeBuffer: 1Mi");
        // The row caches together must be smaller than the hot set, so that its reads reach the hot tier.
        let text = text.replace("memory: 256Mi", "memory: 80Mi");
        let text = smaller.iter().fold(text, |text, (from, to)| text.replace(from, to));
        std::fs::write(manifests.join(path.file_name().unwrap()), text).unwrap();
    }
    let page = fleet.directory().join("heat.html");
    let run = |data: &str| {
        let mut demo = fleet.command();
        demo.args(["demo", "--data", data, "--seconds", "8", "--seed", "7", "--address", &fleet.address, "-o", "json"]);
        demo.arg("--html").arg(&page).arg("-f").arg(&manifests).output().unwrap()
    };
    let output = run("/nowhere/data.txt");
    assert!(!output.status.success() && text(&output.stderr).contains("/nowhere/data.txt"));
    let output = run(&data);
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    let answer: Value = serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"));
    let tiers: Vec<&str> =
        answer["summary"]["tiers"].as_array().unwrap().iter().map(|tier| tier["tier"].as_str().unwrap()).collect();
    assert_eq!(tiers, ["hot", "warm", "cold"]);
    assert!(std::fs::read_to_string(&page).unwrap().contains(r#""sources":["memory","hot","warm","cold""#));
    let moved = answer["summary"]["moves"].as_array().unwrap().iter().map(|line| line["records"].as_u64().unwrap());
    assert!(moved.sum::<u64>() > 0, "nothing moved between tiers: {answer:#}");
    let hot_share = |phase: &str| answer["tiering"][phase]["tiers"][0]["share"].as_f64().unwrap();
    assert!(hot_share("last") > hot_share("before"), "reads did not move to the hot tier: {answer:#}");
    let resident = |time: &str| answer["tiering"]["residency"][time].as_f64().unwrap();
    assert!(resident("after") > resident("before"), "the hot set did not move to the hot tier: {answer:#}");
    assert_eq!((&answer["proof"]["missing"], &answer["proof"]["different"]), (&0.into(), &0.into()));
    // So little data is even: `make balance` shows that uneven nodes are balanced.
    assert!(answer["balance"]["imbalancePercent"].as_f64().unwrap() <= 20.0, "{answer:#}");
    assert_eq!(answer["load"]["errors"], 0);
    assert!(answer["load"]["operations"].as_u64().unwrap() > 0);
    assert!(answer["summary"]["costPerMonth"].as_f64().unwrap() > 0.0);
    assert!(!fleet.site.state().exists(), "the folder is removed");
}
