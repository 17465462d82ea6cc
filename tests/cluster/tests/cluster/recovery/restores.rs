//! Restores of a prefix, over existing keys and of more than a node holds, and `verify`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::{fs::PermissionsExt, process::CommandExt};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};

use anyhow::{Context, Result, ensure};
use redis::Connection;
use serde_json::json;
use thermocline_client::Batch;
use thermocline_harness::{Cluster, S3, Spec, eventually};
use thermocline_proto::v1::{
    self, StatusRequest, admin_client::AdminClient, backups_client::BackupsClient, restores_client::RestoresClient,
};

use crate::transfer::{command, fill};

pub(super) fn refused(cluster: &Cluster, arguments: &[&str], code: i32, cause: &str) -> Result<()> {
    let output = cluster.thermoctl(arguments).output()?;
    let names_cause = String::from_utf8_lossy(&output.stderr).contains(cause);
    ensure!(output.status.code() == Some(code) && names_cause, "{arguments:?}: {output:?}");
    Ok(())
}

pub(super) fn get(redis: &mut Connection, key: &str) -> Result<Option<String>> {
    Ok(command(&format!("GET {key}")).query(redis)?)
}

pub(super) fn largest_object(cluster: &Cluster) -> Result<PathBuf> {
    let mut objects = Vec::new();
    for directory in fs::read_dir(cluster.directory().join("repository/objects"))? {
        for file in fs::read_dir(directory?.path())? {
            let file = file?;
            objects.push((file.metadata()?.len(), file.path()));
        }
    }
    Ok(objects.into_iter().max().context("the repository is empty")?.1)
}

#[suite::slow]
#[test]
fn a_prefix_is_restored_beside_or_over_live_keys_in_every_database() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("app/m")?;
    let (url, long) = (cluster.repository(), "x".repeat(5000));
    let mut databases = [cluster.connect("main-0")?, cluster.connect("main-1")?];
    command("SELECT 3").exec(&mut databases[1])?;
    for redis in &mut databases {
        fill(redis, "HSET app/hash", "f# old", 550)?;
        command(&format!("MSET app/{long} old other old")).exec(redis)?;
        command("SET app/ttl old EX 100000").exec(redis)?;
    }
    cluster.run(&["backup", &url])?;
    for redis in &mut databases {
        fill(redis, "HSET app/hash", "f# new", 600)?;
        command(&format!("MSET app/{long} new app/ttl new app/added new other new other{long} new")).exec(redis)?;
    }

    refused(&cluster, &["restore", &url, "--prefix", "app/"], 1, "has keys with the prefix")?;
    refused(&cluster, &["restore", &url, "--prefix", "app/", "--replace"], 2, "--yes")?;
    refused(&cluster, &["restore", &url, "--prefix", "", "--replace", "--yes"], 2, "a prefix must have")?;
    refused(&cluster, &["restore", &url, "--prefix", "app/added", "--replace", "--yes"], 3, "has no key")?;
    cluster.run(&["restore", &url, "--prefix", "app/", "--as", "copy/"])?;
    assert_eq!(get(&mut databases[0], "app/added")?.as_deref(), Some("new"));
    cluster.run(&["restore", &url, "--prefix", "app/", "--replace", "--yes"])?;
    for redis in &mut databases {
        for prefix in ["app/", "copy/"] {
            assert_eq!(command(&format!("KEYS {prefix}*")).query::<Vec<String>>(redis)?.len(), 3, "{prefix}");
            assert_eq!(command(&format!("HVALS {prefix}hash")).query::<Vec<String>>(redis)?, vec!["old"; 550]);
            assert_eq!(get(redis, &format!("{prefix}{long}"))?.as_deref(), Some("old"));
            assert!(command(&format!("TTL {prefix}ttl")).query::<i64>(redis)? > 0);
        }
        assert_eq!(command(&format!("MGET other other{long}")).query::<Vec<String>>(redis)?, ["new", "new"]);
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn only_an_intact_backup_replaces_a_cluster() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().single_node())?;
    let (url, mut redis) = (cluster.repository(), cluster.connect("main-0")?);
    fill(&mut redis, "MSET", "key# value#", 5000)?;
    cluster.run(&["backup", &url])?;
    command("FLUSHALL").exec(&mut redis)?;
    let object = largest_object(&cluster)?;
    let intact = fs::read(&object)?;
    fs::write(&object, vec![0; intact.len()])?;
    refused(&cluster, &["verify", &url], 1, "is damaged")?;

    let elsewhere = format!("{url}-2");
    refused(&cluster, &["restore", &url], 1, "is damaged")?;
    refused(&cluster, &["backup", &elsewhere], 1, "is unfinished")?;
    cluster.run(&["restore", &url, "--abandon"])?;
    cluster.run(&["backup", &elsewhere])?;

    command("SET added new").exec(&mut redis)?;
    refused(&cluster, &["restore", &url, "--replace", "--yes"], 1, "is damaged")?;
    assert!(get(&mut redis, "added")?.is_some());
    fs::write(&object, intact)?;
    refused(&cluster, &["restore", &url], 1, "--replace")?;
    cluster.run(&["restore", &url, "--replace", "--yes"])?;
    assert_eq!(get(&mut redis, "added")?, None);
    assert_eq!(command("KEYS *").query::<Vec<String>>(&mut redis)?.len(), 5000);

    cluster.down()?;
    cluster.run(&["verify", &url])?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_replace_fences_earlier_loads_and_a_prefix_yields_to_a_whole_restore() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node())?;
    let (url, client) = (cluster.repository(), cluster.client().await?);
    client.put("a/key", "value").await?;
    cluster.run(&["backup", &url])?;
    let channel = cluster.channel(cluster.admin("main-0")?)?;
    let mut backups = BackupsClient::new(channel.clone());
    let v1::ClusterDescription { cluster_id, fencing_token, .. } =
        backups.describe_cluster(v1::DescribeClusterRequest {}).await?.into_inner();
    let header = Some(v1::BackupHeader { cluster_id, forwarded: false });
    let replace = ["restore", &url, "--prefix", "a/", "--replace", "--yes"];
    cluster.run(&replace)?;

    let records = vec![v1::TieredRecord { key: "a/late".into(), ..v1::TieredRecord::default() }];
    let late = v1::LoadRecordsRequest { header: header.clone(), records, fencing_token, ..Default::default() };
    let refusal = backups.load_records(late).await.err().context("the late load was accepted")?;
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition, "{refusal}");

    let state = Some(v1::RestoreState { backup_id: "running".into(), ..v1::RestoreState::default() });
    let running = v1::SetRestoreStateRequest { header: header.clone(), state: state.clone(), ..Default::default() };
    RestoresClient::new(channel).set_restore_state(running).await?;
    let late = v1::RestoreRequest { header, state, fencing_token };
    let refusal = backups.advance_restore(late).await.err().context("the late checkpoint was accepted")?;
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition, "{refusal}");
    refused(&cluster, &replace, 1, "is unfinished")?;
    assert!(client.get("a/key").await?.is_some());
    cluster.finish()
}

/// Logs its arguments, and runs the command of `exec` without the caller's environment, as a pod does.
const KUBECTL: &str = r#"#!/bin/sh
echo "$@" >> "$0.log"
[ "$1" = get ] && echo "$OBJECTS" && exit
shift 6
exec /usr/bin/env -i "$THERMOCTL" "$@"
"#;

#[suite::slow]
#[test]
fn the_kubectl_plugin_takes_the_users_s3_settings_into_the_pod() -> Result<()> {
    let s3 = S3::start()?;
    let cluster = Cluster::start(Spec::default().redis().single_node())?;
    let (kubectl, thermoctl) = (cluster.directory().join("kubectl"), cluster.thermoctl(&[]).get_program().to_owned());
    fs::write(&kubectl, KUBECTL)?;
    fs::set_permissions(&kubectl, fs::Permissions::from_mode(0o755))?;
    // It stands for the StorageCluster, the pod and the StorageNode.
    let objects = json!({"items": [{"metadata": {"name": "demo"}, "spec": {"cluster": "demo"}, "status": {
        "conditions": [{"type": "Ready", "status": "True"}],
        "kvAddress": cluster.kv("main-0")?,
        "adminAddress": cluster.admin("main-0")?,
    }}]});
    let mut redis = cluster.connect("main-0")?;
    command("SET a/key value").exec(&mut redis)?;
    for (line, code) in [
        ("backup URL", 0),
        ("verify URL", 0),
        ("verify URL --name missing", 3),
        ("verify file:///backups", 2),
        ("restore URL --replace", 2),
        ("restore URL --prefix a/ --as b/", 0),
        ("restore URL --at latest --base64 --start=YQ== --end=Yf8= --stored-keys --replace --yes", 0),
        ("scrub --status", 0),
    ] {
        let mut plugin = Command::new(&thermoctl);
        plugin.arg0("kubectl-thermocline").args(line.replace("URL", S3::URL).split(' '));
        plugin.env_clear().envs(s3.environment()).env("PATH", cluster.directory());
        let output = plugin.env("THERMOCTL", &thermoctl).env("OBJECTS", objects.to_string()).output()?;
        ensure!(output.status.code() == Some(code), "{line}: {output:?}");
    }
    assert_eq!(get(&mut redis, "b/key")?.as_deref(), Some("value"));
    let log = fs::read_to_string(kubectl.with_extension("log"))?;
    ensure!(s3.environment().iter().all(|(name, value)| !name.contains("SECRET") || !log.contains(value)), "{log}");
    cluster.finish()
}

/// 64 KiB that do not compress.
pub(super) fn noise(seed: u64) -> Vec<u8> {
    let mut state = seed;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state ^ (state >> 32)).to_le_bytes()
    };
    std::iter::repeat_with(next).take(8192).collect::<Vec<_>>().into_flattened()
}

/// Starts a restore as the plugin does for a user at a terminal, and waits for its question.
pub(super) fn asking(cluster: &Cluster, restore: &[&str]) -> Result<(Child, ChildStdin)> {
    let mut thermoctl = cluster.thermoctl(restore);
    let mut process =
        thermoctl.args(["--replace", "--relayed"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (mut input, mut question) = (process.stdin.take().context("no stdin")?, Vec::new());
    writeln!(input, "{}", json!({"is_interactive": true}))?;
    BufReader::new(process.stderr.as_mut().context("no stderr")?).read_until(b'?', &mut question)?;
    ensure!(question.ends_with(b"Continue?"), "{}", question.escape_ascii());
    Ok((process, input))
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_prefix_restore_resumes_its_own_backup_at_the_checkpoint() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    let (url, client) = (cluster.repository(), cluster.client().await?);
    // An index page ends with its shard, so the first load reaches a checkpoint.
    cluster.split("a/010")?;
    for number in 0..128 {
        client.put(format!("a/{number:03}"), noise(number)).await?;
    }
    let last: Vec<u8> = (200..256).flat_map(noise).collect();
    client.put("a/last", last.clone()).await?;
    client.put("b/live", "value").await?;
    cluster.run(&["backup", &url, "--name", "first"])?;
    // A newer backup, which appears once the restore is unfinished.
    client.put("a/000", "newer").await?;
    cluster.run(&["backup", &url, "--name", "second"])?;
    let (manifest, hidden) =
        (cluster.directory().join("repository/backups/second.json"), cluster.directory().join("hidden"));
    fs::rename(&manifest, &hidden)?;
    let restore = ["restore", &url, "--prefix", "a/", "--as", "b/"];

    let (mut disconnected, _) = asking(&cluster, &restore)?;
    assert_eq!(disconnected.wait()?.code(), Some(130));
    let (mut declined, mut input) = asking(&cluster, &restore)?;
    writeln!(input, "n")?;
    assert_eq!(declined.wait()?.code(), Some(2));
    assert!(client.get("b/live").await?.is_some());

    let (mut interrupted, mut input) = asking(&cluster, &restore)?;
    let (last_chunk, aside) = (largest_object(&cluster)?, cluster.directory().join("aside"));
    fs::rename(&last_chunk, &aside)?;
    writeln!(input, "y")?;
    assert_eq!(interrupted.wait()?.code(), Some(1));
    fs::rename(aside, last_chunk)?;

    fs::rename(hidden, manifest)?;
    refused(&cluster, &[&restore[..], &["--name", "second"]].concat(), 1, "has keys with the prefix")?;
    let mut backups = BackupsClient::new(cluster.channel(cluster.admin("main-0")?)?);
    let begun = backups
        .describe_cluster(v1::DescribeClusterRequest {})
        .await?
        .into_inner()
        .prefix_restore
        .context("no state")?;
    cluster.run(&restore)?;
    let ended = backups
        .describe_cluster(v1::DescribeClusterRequest {})
        .await?
        .into_inner()
        .prefix_restore
        .context("no state")?;
    assert!(begun.pages > 0 && ended.generation == begun.generation, "the restore started over: {begun:?}, {ended:?}");
    for number in 0..128 {
        let record = client.get(format!("b/{number:03}")).await?;
        ensure!(record.is_some_and(|record| record.value == noise(number)), "record {number} differs");
    }
    assert!(client.get("b/last").await?.is_some_and(|record| record.value == last));
    refused(&cluster, &restore, 1, "has keys with the prefix")?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_skips_a_shard_that_was_loaded_beside_the_failed_one() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    let (url, client) = (cluster.repository(), cluster.client().await?);
    cluster.split("m")?;
    cluster.split("z")?;
    let records: [(&str, Vec<u8>); 3] =
        [("a", 0..8), ("m", 8..9), ("z", 9..13)].map(|(key, seeds)| (key, seeds.flat_map(noise).collect()));
    for (key, value) in &records {
        client.put(*key, value.clone()).await?;
    }
    cluster.run(&["backup", &url])?;
    for (key, _) in &records {
        client.delete(*key).await?;
    }

    let (first_chunk, aside) = (largest_object(&cluster)?, cluster.directory().join("aside"));
    fs::rename(&first_chunk, &aside)?;
    refused(&cluster, &["restore", &url], 1, "is missing")?;
    let last_chunk = largest_object(&cluster)?;
    fs::remove_file(last_chunk)?;
    fs::rename(aside, first_chunk)?;
    cluster.run(&["restore", &url])?;
    for (key, value) in records {
        ensure!(client.get(key).await?.is_some_and(|record| record.value == value), "{key} differs");
    }
    cluster.finish()
}

/// 250 MiB go to six nodes of 192 MiB.
#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_larger_than_a_node_is_restored_under_the_default_policy() -> Result<()> {
    const RECORDS: u64 = 4000;
    let directory = tempfile::tempdir()?;
    let url = format!("file://{}", directory.path().display());
    let source = Cluster::start(Spec::default().single_node())?;
    let client = source.client().await?;
    for first in (0..RECORDS).step_by(16) {
        let batch =
            (first..first + 16).fold(Batch::new(), |batch, number| batch.put(format!("{number:04}"), noise(number)));
        client.write(batch).await?;
    }
    source.run(&["backup", &url])?;
    source.finish()?;

    let mut spec = Spec::default().secured().pool(json!({"replicas": 6}));
    for tier in ["hot", "warm", "cold"] {
        spec = spec.object("StorageTier", tier, json!({"size": "64Mi"}));
    }
    let target = Cluster::start(spec)?;
    let output = target.thermoctl(&["restore", &url]).output()?;
    let has_stalled = String::from_utf8_lossy(&output.stderr).contains("cannot spread the shards");
    ensure!(output.status.success() && !has_stalled, "{output:?}");
    let client = target.client().await?;
    for number in 0..RECORDS {
        let record = client.get(format!("{number:04}")).await?;
        ensure!(record.is_some_and(|record| record.value == noise(number)), "record {number} differs");
    }

    // A further restore would avoid a draining node.
    let mut admin = AdminClient::new(target.channel(target.kv("main-5")?)?);
    let mut statuses = admin.status(StatusRequest { interval_ms: 100, once: false }).await?.into_inner();
    target.apply("StoragePool", "main", json!({"replicas": 5}))?;
    eventually("main-5 reports its drain", async || {
        ensure!(statuses.message().await?.is_some_and(|status| status.leaving), "it is not leaving");
        Ok(())
    })
    .await?;
    target.finish()
}
