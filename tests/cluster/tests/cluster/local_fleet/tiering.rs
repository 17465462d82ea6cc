//! What the controller does about tiers: it archives cold shards, and reports the tiers' shares of the reads.

use std::time::Duration;

use serde_json::Value;
use thermocline_client::Client;
use thermocline_harness::{eventually_within, until};

use super::balance::{key, load, value};
use super::migrations::{apply, tiers_of, until_phase};
use super::quickstart::*;

/// 4 MiB, a quarter of the hot tier: between its watermarks, where a node has no reason to demote.
const RECORDS: u64 = 1024;

/// A cluster that counts an idle shard as cold within seconds. Its nodes classify by age only once an hour.
fn up(fleet: &Fleet) {
    let objects = [
        ("StorageCluster", "demo", "version: 0.1.0"),
        (
            "StorageTier",
            "hot",
            "cluster: demo, rank: 0, medium: NVMe, size: 16Mi, watermarks: {lowPercent: 5, highPercent: 85}, profile: {writeBuffer: 256Ki}",
        ),
        ("StorageTier", "cold", "cluster: demo, rank: 20, medium: HDD, size: 1Gi"),
        ("StoragePool", "main", "cluster: demo, replicas: 3, tiers: [{name: hot}, {name: cold}]"),
        (
            "MigrationPolicy",
            "archive",
            "cluster: demo, minResidency: 2s, temperatures: {hot: {reads: 1000, per: 1s, readWithin: 1s}}, triggers: {coldKeys: 500}",
        ),
    ];
    let documents = objects.map(|(kind, name, spec)| {
        format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
        )
    });
    let file = fleet.directory().join("cluster.yaml");
    std::fs::write(&file, documents.join("---\n")).unwrap();
    fleet.ok(&["local", "up", "-f", file.to_str().unwrap(), "--address", &fleet.address]);
}

async fn is_stored_in(client: &Client, record: u64, tier: &str) -> bool {
    let found = tiers_of(client, &key(record)).await;
    found.len() == 2 && found.iter().all(|(_, tiers)| *tiers == [tier])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cold_shard_over_the_low_watermark_is_archived_once_that_is_approved() {
    let fleet = Fleet::new();
    up(&fleet);
    let client = fleet.client().await;
    load(&client, 0..RECORDS).await;
    let proposal = until("the planner proposes a tier change", || {
        let is_it = |one: &&Value| one["spec"]["kind"] == "ChangeTier" && one["status"]["phase"] == "Proposed";
        fleet.get(&["tcm"]).as_array().unwrap().iter().find(is_it).cloned()
    });
    assert_eq!((&proposal["spec"]["reason"], &proposal["spec"]["toTier"]), (&"ColdDataArchive".into(), &"cold".into()));
    assert!(is_stored_in(&client, 7, "hot").await, "nothing moves before the approval");
    let name = proposal["metadata"]["name"].as_str().unwrap();
    let text = fleet.ok(&["get", "tcm", name, "-o", "yaml"]);
    fleet.apply_manifests(&text.replace("approved: false", "approved: true")).unwrap();
    let done = until_phase(&fleet, name, "Completed").await;
    assert!(done["status"]["bytesMoved"].as_u64().unwrap() >= 2 * RECORDS * 4096, "on both replicas: {done:#}");
    assert!(done["status"]["endedAt"].is_string(), "{done:#}");
    for record in [0, 7, RECORDS - 1] {
        assert!(is_stored_in(&client, record, "cold").await, "{record}");
        assert_eq!(client.get(key(record)).await.unwrap().unwrap().value, value(record));
    }
}

/// The read shares of the hot and the cold tier in percent, where two looks agree: the objects are not written atomically.
fn shares(fleet: &Fleet) -> Option<[f64; 2]> {
    let look = || {
        let tiers = fleet.get(&["storagetiers"]);
        ["hot", "cold"].map(|name| {
            let tier = tiers.as_array().unwrap().iter().find(|tier| tier["metadata"]["name"] == name).unwrap();
            tier["status"]["pools"][0]["readSharePercent"].as_f64().unwrap_or(0.0)
        })
    };
    let first = look();
    std::thread::sleep(Duration::from_millis(500));
    (first == look()).then_some(first)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_read_shares_of_the_tiers_add_up_to_a_hundred() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    let key = |prefix: &str, number: u32| format!("{prefix}{number:03}");
    for number in 0..200 {
        client.put(key("hot", number), "value").await.unwrap();
        client.put(key("old", number), "value").await.unwrap();
    }
    apply(&fleet, "archive", "kind: ChangeTier, range: {prefix: old}, toTier: cold");
    until_phase(&fleet, "archive", "Completed").await;
    // The second step changes the hot tier's share by less than the 5 % that would have its status written for its own sake.
    for (prefix, reads, cold_share) in [("hot", 192, 0.0..=0.0), ("old", 4, 0.4..=4.0)] {
        for number in 0..reads {
            client.get(key(prefix, number)).await.unwrap().unwrap();
        }
        let is_expected = |[hot, cold]: [f64; 2]| cold_share.contains(&cold) && (hot + cold - 100.0).abs() < 0.2;
        eventually_within(Duration::from_secs(60), prefix, async || shares(&fleet).is_some_and(is_expected)).await;
    }
}
