//! Commands that are given the address of one node.

use std::collections::BTreeSet;

use serde_json::Value;
use thermocline_fleet::local::SupervisorRecord;
use thermocline_harness::{eventually, until};

use super::quickstart::*;
use super::replicated::{all_whole, statuses};

/// The distinct `node` fields of a JSON array.
fn nodes(rows: &Value) -> BTreeSet<&str> {
    rows.as_array().unwrap().iter().map(|row| row["node"].as_str().unwrap()).collect()
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_leads_to_every_node_and_a_node_that_is_down_blocks_changes() {
    let fleet = Fleet::new().started(4);
    all_whole(&fleet).await;
    let client = fleet.client().await;
    client.put("key", "value").await.unwrap();
    let all: BTreeSet<&str> = client.nodes().iter().map(|node| node.name.as_str()).collect();
    let at =
        |node: usize, command: &[&str]| fleet.output(&[&["--endpoints", &client.nodes()[node].kv], command].concat());

    for node in 0..4 {
        let tiers = until("the nodes know each other", || {
            let tiers = json(&at(node, &["tiers", "-o", "json"]).stdout);
            (tiers["partial"] == false && nodes(&tiers["tiers"]) == all).then_some(tiers)
        });
        assert_eq!(tiers["tiers"].as_array().unwrap().len(), 4 * tiers["total"].as_array().unwrap().len());
        // The witness and the empty node do not store the key.
        until("a data replica explains the key", || at(node, &["explain", "key"]).status.success());
    }
    let alone = at(0, &["tiers", "--no-discovery", "-o", "json"]);
    let tiers = json(&alone.stdout);
    assert!(alone.status.success() && nodes(&tiers["tiers"]).len() == 1 && tiers["partial"] == true, "{alone:?}");
    let moved = at(0, &["move", "--prefix", "key", "--to", "cold", "-o", "json"]);
    assert_eq!(nodes(&json(&moved.stdout)), all, "{moved:?}");

    // The supervisor would restart nodes and restore the policy.
    kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
    let policy = examples("quickstart").join("policy.yaml");
    let set_policy = || at(0, &["policy", "set", "-f", policy.to_str().unwrap(), "-o", "json"]);
    let generation = json(&set_policy().stdout)["generation"].as_u64().unwrap();
    let before = statuses(&client).await;
    assert_eq!(before.iter().map(|status| status.policy_generation).collect::<Vec<_>>(), [generation; 4]);

    let victim = &before.iter().skip(1).find(|status| !status.shards.is_empty()).unwrap().node;
    let address = &client.nodes().iter().find(|node| node.name == *victim).unwrap().admin;
    kill(fleet.pids().into_iter().find(|(name, _)| name == victim).unwrap().1);
    let partial = at(0, &["tiers"]);
    assert_eq!(partial.status.code(), Some(5), "{partial:?}");
    assert!(text(&partial.stdout).contains("total (partial)"), "{partial:?}");
    assert!(text(&partial.stderr).contains(&format!("{victim} at {address}: Connection refused")), "{partial:?}");
    for command in [&["tiers"][..], &["heat"], &["shards"], &["policy", "show"]] {
        let shown = json(&at(0, &[command, &["-o", "json"]].concat()).stdout);
        assert!(shown["partial"] == true && shown["silent"][0] == **victim, "{shown}");
        assert_eq!(shown["unreachable"][0]["address"], **address);
    }
    for refused in [set_policy(), at(0, &["move", "--prefix", "key", "--to", "hot"])] {
        assert!(refused.status.code() == Some(5) && text(&refused.stderr).contains(address), "{refused:?}");
    }
    assert!(statuses(&client).await.iter().all(|status| status.policy_generation == generation));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_count_reads_under_the_zone_of_the_command() {
    let fleet = Fleet::new().started(3);
    fleet.ok(&["put", "key", "value"]);
    assert!(fleet.refused(&["get", "key", "--zone", &"z".repeat(65)], 2).contains("at most 64"));
    let client = fleet.client().await;
    eventually("a node counts a read from the zone", async || {
        fleet.ok(&["get", "key", "--zone", "east"]);
        let statuses = statuses(&client).await;
        let mut zones = statuses.iter().flat_map(|status| &status.shards).flat_map(|shard| &shard.clients);
        zones.any(|zone| zone.zone == "east")
    })
    .await;
}
