//! `thermoctl stats` against a standalone node.

use serde_json::{Value, json};
use thermocline_harness::{Node, Programs};

#[test]
fn stats_prints_what_a_node_counted_as_a_table_and_as_json() {
    let (node, programs) = (Node::start(&[]), Programs::current().unwrap());
    let endpoints = format!("--endpoints={}:{}", node.ready.kv, node.ready.admin.port());
    let thermoctl =
        |arguments: &[&str]| programs.command("thermoctl").arg(&endpoints).args(arguments).output().unwrap();
    for command in [&["put", "a", "one"][..], &["put", "b", "two"], &["get", "a"]] {
        assert!(thermoctl(command).status.success(), "{command:?}");
    }
    for command in [&["stats", "--json"][..], &["stats", "-o", "json"]] {
        let output = thermoctl(command);
        assert!(output.status.success(), "{output:?}");
        let total = &serde_json::from_slice::<Value>(&output.stdout).unwrap()["total"];
        assert_eq!((&total["clientWrites"], &total["reads"]), (&json!(2), &json!(1)), "{total}");
        assert_eq!(total["tiers"][0]["tier"], "hot");
    }
    let table = String::from_utf8(thermoctl(&["stats"]).stdout).unwrap();
    assert!(table.starts_with("NODE") && table.contains("COMPACTIONS") && table.contains("hot"), "{table}");
}
