//! A cell of validator processes under the local operator. The tests ship to it directly, in place of the Active layer.

mod throughput;

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::json;
use thermocline_authority_client::{
    Change, ChangeKind, Client, Error, ExportPage, KeyVersion, ScanQuery, Shipment, Shipped,
};
use thermocline_client::Credentials;
use thermocline_harness::{Cluster, Spec, until};
use tonic::Code;

const VALIDATORS: [&str; 4] = ["ledger-3", "ledger-4", "ledger-5", "ledger-6"];

fn spec() -> Spec {
    let (tiers, resources) = (json!([{"name": "warm"}, {"name": "cold"}]), json!({"limits": {"memory": "512Mi"}}));
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": tiers, "resources": resources});
    Spec::default().object("StorageTier", "cold", json!({"size": "4Gi"})).object("StoragePool", "ledger", cell)
}

fn client(cluster: &Cluster, credentials: &Credentials) -> Result<Client> {
    let addresses = VALIDATORS.iter().map(|node| Ok(cluster.kv(node)?.to_string())).collect::<Result<Vec<_>>>()?;
    Ok(Client::new("", &addresses, &credentials.dialer(&addresses[0])?)?.with_timeout(Duration::from_secs(90)))
}

fn until_active(cluster: &Cluster, epoch: u64) -> Result<()> {
    until("all validators are active", || {
        let status = cluster.run(&["authority", "status"])?;
        let validators = status["validators"].as_array().into_iter().flatten();
        ensure!(validators.filter(|one| one["phase"] == "Active" && one["epoch"] == epoch).count() == 4, "{status}");
        Ok(())
    })
}

fn lose_disk(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.pause(node)?;
    for entry in std::fs::read_dir(cluster.node_directory(node))? {
        let path = entry?.path();
        if path.is_dir() {
            std::fs::remove_dir_all(path)?;
        }
    }
    cluster.kill(node)
}

fn put(key: impl Into<Bytes>, version: u64, value: impl Into<Bytes>) -> Change {
    Change { key: key.into(), version, value: value.into(), ..Change::default() }
}

async fn ship(client: &Client, change: Change) -> Result<Shipped, Error> {
    let (after, through) = (change.version - 1, change.version);
    client.ship(Shipment { end: "z".into(), after, through, changes: vec![change], ..Shipment::default() }).await
}

fn refusal<T>(result: Result<T, Error>) -> Option<Code> {
    if let Err(Error::Refused { code, .. }) = result { Some(code) } else { None }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_cell_heals_after_a_disk_loss_and_survives_a_crash_of_all_validators() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    until_active(&cluster, 1)?;
    let (client, largest) = (client(&cluster, &cluster.credentials()?)?, put("large", 1, vec![7; 8 << 20]));
    for change in [largest.clone(), put("k", 2, "old")] {
        assert_eq!(ship(&client, change).await?, Shipped::Applied);
    }
    lose_disk(&cluster, VALIDATORS[0])?;
    assert_eq!(ship(&client, put("k", 3, "new")).await?, Shipped::Applied);
    until_active(&cluster, 2)?;
    assert!(cluster.metric(VALIDATORS[0], "thermocline_authority_transferred_bytes_total")? > 8e6);

    assert_eq!(ship(&client, Change { kind: ChangeKind::Delete.into(), ..put("k", 4, "") }).await?, Shipped::Applied);
    VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    VALIDATORS.iter().try_for_each(|node| cluster.kill(node))?;
    until_active(&cluster, 2)?;

    // From here on, every answer needs the rebuilt validator.
    cluster.pause(VALIDATORS[1])?;
    assert!(client.get("large".into(), None).await? == Some(largest));
    let versions = json!([
        {"version": 4, "change": "delete"},
        {"version": 3, "change": "put", "value": "new"},
        {"version": 2, "change": "put", "value": "old"},
    ]);
    assert_eq!(cluster.run(&["authority", "history", "k"])?["versions"], versions);
    assert_eq!(cluster.run(&["authority", "get", "k", "--at", "2"])?, versions[2]);
    assert!(format!("{:#}", cluster.run(&["authority", "get", "k"]).unwrap_err()).contains("does not exist"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_write_and_users_read_only_their_prefixes() -> Result<()> {
    let cluster = Cluster::start(spec().secured())?;
    let alice = client(&cluster, &cluster.add_user("alice", json!([{"prefix": "alice/", "access": "ReadWrite"}]))?)?;
    until_active(&cluster, 1)?;
    let anonymous = Credentials::default().with_ca_file(cluster.ca_file()).with_server_name("localhost");
    let [certificate, key] = ["tls.crt", "tls.key"].map(|file| cluster.security_directory().join(file));
    let node = client(&cluster, &anonymous.clone().with_certificate(certificate, key))?;
    let record = put("alice/k", 1, "hers");
    assert_eq!(ship(&node, record.clone()).await?, Shipped::Applied);
    let range =
        |end: &'static str| ScanQuery { start: "alice/".into(), end: end.into(), limit: 9, ..ScanQuery::default() };
    assert_eq!(alice.scan(range("alice0")).await?.records, std::slice::from_ref(&record));
    assert_eq!(alice.get(record.key.clone(), None).await?, Some(record));

    let versions = ["alice/k", "bob/k"].map(|key| KeyVersion { key: key.into(), version: 1 });
    let refusals = [
        refusal(alice.get("bob/k".into(), None).await),
        refusal(alice.fetch(versions.into()).await),
        refusal(alice.scan(range("")).await),
        refusal(alice.export(None).await),
        refusal(alice.restore(ExportPage::default(), 0).await),
        refusal(alice.positions("a".into(), "b".into()).await),
        refusal(ship(&alice, put("alice/k", 2, "")).await),
        refusal(ship(&client(&cluster, &cluster.credentials()?)?, put("k", 2, "")).await),
    ];
    assert_eq!(refusals, [Some(Code::PermissionDenied); 8]);
    for stranger in [anonymous, Credentials::default()] {
        assert_eq!(
            refusal(client(&cluster, &stranger)?.get("alice/k".into(), None).await),
            Some(Code::Unauthenticated)
        );
    }
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_stays_at_its_height_until_retention_prunes_it() -> Result<()> {
    let cluster = Cluster::start(spec().object("StoragePool", "ledger", json!({"historyRetention": "1m"})))?;
    until_active(&cluster, 1)?;
    let client = client(&cluster, &cluster.credentials()?)?;
    for change in [put("a", 1, "only"), put("b", 2, "old")] {
        assert_eq!(ship(&client, change).await?, Shipped::Applied);
    }
    let first = cluster.run(&["authority", "scan", "--limit", "1"])?;
    assert_eq!(first["records"], json!([{"key": "a", "version": 1, "change": "put", "value": "only"}]));
    assert_eq!(ship(&client, put("b", 3, "new")).await?, Shipped::Applied);
    let (height, cursor) = (first["height"].to_string(), first["cursor"].as_str().unwrap());
    let resume = ["authority", "scan", "--height", &height, "--cursor", cursor];
    assert_eq!(cluster.run(&resume)?["records"], json!([{"key": "b", "version": 2, "change": "put", "value": "old"}]));

    let fails_with = |arguments: &[&str], reason: &str| -> Result<()> {
        let outcome = cluster.run(arguments).map_err(|error| format!("{error:#}"));
        ensure!(outcome.as_ref().is_err_and(|error| error.contains(reason)), "{outcome:?}");
        Ok(())
    };
    fails_with(&["authority", "scan", "--height", "999999999"], "only reached")?;
    until("the old version is pruned", || fails_with(&["authority", "get", "b", "--at", "2"], "was pruned"))?;
    fails_with(&resume, "was pruned")?;
    assert_eq!(cluster.run(&["authority", "history", "b"])?["prunedBelow"], 3);
    assert_eq!(client.fetch(vec![KeyVersion { key: "a".into(), version: 1 }]).await?, [Some(Bytes::from("only"))]);
    cluster.finish()
}
