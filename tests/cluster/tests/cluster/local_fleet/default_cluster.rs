//! `local up` without manifests.

use std::net::TcpListener;

use serde_json::Value;
use thermocline_fleet::local::{HomeSettings, Purpose};
use thermocline_harness::{Cluster, Programs, Site, until};

use super::quickstart::*;

fn connect(address: &str) -> redis::Connection {
    redis::Client::open(format!("redis://{address}")).unwrap().get_connection().unwrap()
}

#[test]
fn the_default_cluster_avoids_a_taken_redis_port_and_keeps_its_port_and_data() {
    let fleet = Fleet::new();
    let taken = TcpListener::bind(format!("{}:6379", fleet.address)).unwrap();
    let output = fleet.output(&["local", "up", "--address", &fleet.address]);
    assert!(output.status.success(), "{output:?}\n{}", fleet.log());
    assert!(text(&output.stderr).contains("port 6379 is in use"), "{output:?}");
    let hint = format!("redis-cli -h {} -p 6380", fleet.address);
    assert!(text(&output.stdout).contains(&hint), "{output:?}");
    let address = format!("{}:6380", fleet.address);
    fleet.ok(&["put", "greeting", "hello"]);

    let pids = fleet.pids();
    let again = fleet.ok(&["local", "up", "--address", &fleet.address]);
    assert!(again.contains(&hint), "{again}");
    assert_eq!(fleet.pids(), pids, "a running cluster is left alone");

    fleet.ok(&["local", "down"]);
    let status = fleet.output(&["local", "status"]);
    assert!(text(&status.stdout).contains("`thermoctl local up --home "), "{status:?}");
    drop(taken);
    let restarted = fleet.ok(&["local", "up", "--address", &fleet.address]);
    assert!(restarted.contains(&hint), "{restarted}");
    let value: String = until("the Redis port serves the record", || {
        let reply = redis::cmd("GET").arg("greeting").query::<String>(&mut connect(&address));
        reply.inspect_err(|error| eprintln!("GET: {error}")).ok()
    });
    assert_eq!(value, "hello");
}

#[test]
fn the_only_cluster_is_restarted_with_its_own_objects_and_an_old_version_is_not_degraded() {
    let state_home = tempfile::tempdir().unwrap();
    let directory = state_home.path().join("thermocline");
    std::fs::create_dir(&directory).unwrap();
    let fleet = Fleet::of(Cluster::at(Site::free(&directory).unwrap(), Programs::current().unwrap()));
    let manifests = fleet.manifests("cluster.yaml", env!("CARGO_PKG_VERSION"), "0.1.0");
    fleet.up_from(&manifests).unwrap();
    fleet.ok(&["local", "down"]);

    let mut command = fleet.command();
    command.env_remove("THERMOCLINE_HOME").env("XDG_STATE_HOME", state_home.path());
    let output = command.args(["local", "up", "-o", "json", "--address", &fleet.address]).output().unwrap();
    assert!(output.status.success(), "{output:?}\n{}", fleet.log());
    let started: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(started["home"].as_str().unwrap().ends_with("/state"), "{started}");

    let cluster = fleet.get(&["tc", "demo"]);
    assert_eq!(cluster["spec"]["version"], "0.1.0");
    assert!(!condition(&cluster, "Degraded").to_string().contains("spec.version"), "{cluster}");
}

#[test]
fn the_default_cluster_never_takes_over_an_existing_state_directory() {
    for (purpose, expected) in [(Purpose::Demonstration, "thermoctl demo"), (Purpose::Fleet, "no StorageCluster")] {
        let fleet = Fleet::new();
        fleet.layout().create(HomeSettings { first_address: fleet.address.parse().unwrap(), purpose }).unwrap();
        let error = fleet.refused(&["local", "up"], 2);
        assert!(error.contains(expected), "{error}");
    }
}
