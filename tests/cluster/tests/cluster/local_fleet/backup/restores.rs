//! The checks of a restore, and the placement of its records.

use object_store::ObjectStoreExt;
use thermocline_proto::v1::{self, backups_client::BackupsClient};

use super::super::replicated::statuses;
use super::*;

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_or_missing_object_fails_the_restore_by_name_and_the_restore_resumes_after_its_repair() {
    let source = cluster(1, json!({}), &[]);
    let (s3, client) = (S3::start().unwrap(), source.client().await);
    fill(&client, 0..600, 0).await;
    migrate(&source, "split", &format!("kind: SplitShard, shard: 1, at: {}", key(10))).await;
    on_repository(&s3, &source, &["backup", "--name", "one"]);
    assert_fails(&s3, &source, &["backup", "--name", "one"], "already has a backup one");
    assert_fails(&s3, &source, &["restore"], "the cluster is not empty");

    let (bucket, path) =
        (bucket(&s3), objects(&s3).await.into_iter().max_by_key(|object| object.size).unwrap().location);
    let intact = bucket.get(&path).await.unwrap().bytes().await.unwrap();
    let mut flipped = intact.to_vec();
    flipped[intact.len() / 2] ^= 1;
    bucket.put(&path, flipped.into()).await.unwrap();
    let target = Fleet::new();
    let output = up(&target, 1, json!({"restoreFrom": s3.destination()}), &[s3.secret()]);
    assert!(text(&output.stderr).contains(&format!("{path} is damaged")), "{output:?}");
    assert_eq!(condition(&target.get(&["tc", "demo"]), "Ready")["status"], "False");
    bucket.delete(&path).await.unwrap();
    assert_fails(&s3, &target, &["restore"], &format!("{path} is missing"));
    assert_fails(&s3, &target, &["backup"], "is unfinished");

    let refusal = target.client().await.put(key(599), "written during the restore").await.unwrap_err();
    assert!(format!("{refusal:?}").contains("is unfinished"), "{refusal:?}");
    target.ok(&["local", "down"]);
    bucket.put(&path, intact.into()).await.unwrap();
    let output = up(&target, 1, json!({"restoreFrom": s3.destination()}), &[s3.secret()]);
    assert!(output.status.success(), "{output:?}");
    assert!(contents(&target.client().await, "").await == contents(&client, "").await);
}

fn header(fleet: &Fleet) -> v1::BackupHeader {
    let cluster_id = fleet.get(&["tc", "demo"])["status"]["clusterId"].as_str().unwrap().to_owned();
    v1::BackupHeader { cluster_id, forwarded: false }
}

/// The sketch's count of a key, and the read rate of its range.
async fn heat(fleet: &Fleet, key: &str) -> (u32, f64) {
    let mut backups = BackupsClient::new(fleet.client().await.admin_channel(0).unwrap());
    let request =
        v1::ExportShardRequest { header: Some(header(fleet)), start: key.to_owned().into(), ..Default::default() };
    let exported = backups.export_shard(request).await.unwrap().into_inner().message().await.unwrap().unwrap();
    let explained: Value = serde_json::from_str(&fleet.ok(&["explain", key, "-o", "json"])).unwrap();
    (exported.records[0].reads, explained["range"]["readsPerDay"].as_f64().unwrap())
}

async fn invalid_loads_are_refused(fleet: &Fleet, client: &Client) {
    let cases: [(&[&'static [u8]], u64); 5] =
        [(&[], 0), (&[b"b", b"a"], 0), (&[b""], 0), (&[b"\xff\xffnext"], 0), (&[b"a"], u64::MAX)];
    for (keys, version_floor) in cases {
        let records =
            keys.iter().map(|key| v1::TieredRecord { key: Bytes::from_static(key), ..Default::default() }).collect();
        let request =
            v1::LoadRecordsRequest { header: Some(header(fleet)), records, version_floor, ..Default::default() };
        let refusal = BackupsClient::new(client.admin_channel(0).unwrap()).load_records(request).await.unwrap_err();
        assert_eq!(refusal.code(), tonic::Code::InvalidArgument, "{keys:?}");
    }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn records_keep_their_tier_and_heat_on_every_replica_of_a_larger_cluster() {
    let source = cluster(1, json!({}), &[]);
    let (client, url) = (source.client().await, format!("file://{}/repository", source.directory().display()));
    fill(&client, 0..2100, 0).await;
    let newest = client.put("data/00000-largest", vec![7; thermocline_proto::MAX_VALUE_BYTES]).await.unwrap();
    source.ok(&["move", "--prefix", "data/00", "--to", "cold"]);
    source.ok(&["move", "--prefix", "data/01", "--to", "warm"]);
    for _ in 0..500 {
        client.get(key(2050)).await.unwrap();
    }
    source.ok(&["backup", &url]);

    let target = cluster(3, json!({}), &[]);
    let restored = target.client().await;
    invalid_loads_are_refused(&target, &restored).await;
    migrate(&target, "split", &format!("kind: SplitShard, shard: 1, at: {}", key(1500))).await;
    target.ok(&["restore", &url]);
    let (reads, reads_per_day) = heat(&target, &key(2050)).await;
    assert!(reads > 1 && reads_per_day > 0.0, "{reads}, {reads_per_day}");
    for (number, tier) in [(2050, "hot"), (1999, "warm"), (1000, "warm"), (0, "cold")] {
        let copies = async || {
            let mut tiers = Vec::new();
            for node in 0..3 {
                let explained = restored.admin(node)?.explain(v1::ExplainRequest { key: key(number).into() }).await;
                tiers.extend(explained.into_iter().flat_map(|found| found.into_inner().copies).map(|copy| copy.tier));
            }
            (tiers.len() >= 2).then_some(tiers)
        };
        assert_eq!(eventually("both replicas have it", copies).await, [tier, tier], "{number}");
    }
    for status in statuses(&restored).await {
        assert!(status.operations.unwrap().writes < 500, "only hot records pass through the fastest tier");
    }
    assert!(restored.get(key(0)).await.unwrap().unwrap().version > newest, "no version is used twice");
    target.pids().into_iter().for_each(|(_, pid)| kill(pid));
    until("the nodes serve again", || target.output(&["get", &key(0)]).status.success());
    assert!(contents(&restored, "").await == contents(&client, "").await);
}

#[suite::slow]
#[test]
fn clusters_with_tls_and_logins_use_an_https_bucket_and_never_show_its_credentials() {
    let password = secret("root", &json!({"password": "sesame"}));
    let root = object("StorageUser", "root", json!({"passwordSecretRef": {"name": "root"}, "admin": true}));
    let mut spec = json!({"tls": {"mode": "Generated"}, "auth": {"required": true}});
    let source = cluster(3, spec.clone(), &[password.clone(), root.clone()]);
    let (s3, file) = (S3::start_https().unwrap(), source.directory().join("password"));
    std::fs::write(&file, "sesame").unwrap();
    let login = ["--user", "root", "--password-file", file.to_str().unwrap()];
    source.ok(&[&["put", "greeting", "hello"], &login[..]].concat());

    let wrong = s3.secret().replace(S3::SECRET_KEY, &format!("{}-wrong", S3::SECRET_KEY));
    apply(&source, &[wrong, object("Backup", "refused", json!({"destination": s3.destination()}))]);
    until_backup(&source, "refused", |status| status["phase"] == "Failed");
    let shown = source.ok(&["describe", "tcb", "refused"]) + &source.log();
    assert!(shown.contains("HTTP 403 SignatureDoesNotMatch"), "{shown}");
    assert!(!shown.contains(S3::KEY_ID) && !shown.contains(S3::SECRET_KEY), "{shown}");
    apply(&source, &[s3.secret(), object("Backup", "good", json!({"destination": s3.destination()}))]);
    until_backup(&source, "good", is_completed);

    // Two of the nodes forward the export.
    let ca = source.layout().secrets().join("demo-client-ca/ca.crt");
    for node in source.endpoints().unwrap().nodes() {
        let arguments =
            ["backup", "--endpoints", node.kv.split_once(':').unwrap().0, "--ca-file", ca.to_str().unwrap()];
        assert_eq!(on_repository(&s3, &source, &[&arguments[..], &login].concat())["records"], 1);
    }
    spec["restoreFrom"] = s3.destination();
    spec["restoreFrom"]["backup"] = json!("good");
    let target = cluster(1, spec, &[password, root, s3.secret()]);
    assert!(target.ok(&[&["get", "greeting"], &login[..]].concat()).contains("hello"));
}
