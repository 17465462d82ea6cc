//! `thermoctl export` and `import`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use redis::{Connection, cmd};
use serde_json::{Value, json};
use thermocline_harness::{Cluster, Edge, NODES, Spec, password};
use thermocline_proto::v1::{self, transfer_client::TransferClient};

use super::{assert_same, command, contents, fill, run};

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(name).display().to_string()
}

pub(crate) fn store_every_kind(redis: &mut Connection) -> Result<()> {
    for line in ["SET a/plain text", "SET a/session x EX 86400", "ZADD a/scores inf top -inf bottom 0.1 tenth"] {
        command(line).exec(redis)?;
    }
    for (prefix, count) in [("a/small", 3), ("n/large", 5000)] {
        fill(redis, &format!("HSET {prefix}-hash"), "f# v#", count)?;
        fill(redis, &format!("SADD {prefix}-set"), "m#", count)?;
        fill(redis, &format!("RPUSH {prefix}-list"), "e# same", count)?;
        command(&format!("EXPIRE {prefix}-list 86400")).exec(redis)?;
    }
    fill(redis, "ZADD n/board", "#.1 player#", 50_000)?;
    let (binary, long) = (&b"\xff\0\"\n"[..], vec![0xfe_u8; 300_000]);
    for key in ["a/scores", "n/board"] {
        cmd("ZADD").arg(key).arg("inf").arg(binary).arg("5e-324").arg("").exec(redis)?;
    }
    cmd("ZADD").arg("n/board").arg("-inf").arg(&long).exec(redis)?;
    cmd("HSET").arg(&b"n/\xff"[..]).arg(binary).arg(&long).arg("").arg("").exec(redis)?;
    // This key lies between the head of n/board and its elements.
    fill(redis, "SADD n/board\0", "m#", 200)?;
    // Its elements stay until the sweep.
    fill(redis, "SADD n/replaced", "old#", 300)?;
    command("DEL n/replaced").exec(redis)?;
    fill(redis, "SADD n/replaced", "new#", 200)
}

#[tokio::test(flavor = "multi_thread")]
async fn json_lines_keep_every_kind_of_record() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let (mut redis, file) = (cluster.connect("main-1")?, path(&cluster, "all.jsonl"));
    store_every_kind(&mut redis)?;
    let before = contents(&mut redis)?;
    let exported = cluster.run(&["export", &file])?;
    assert_eq!(exported["records"], before.len());
    assert!(fs::read_to_string(&file)?.starts_with("{\"key\":\"a/plain\",\"value\":\"text\"}\n"));

    // The import replaces keys of any type.
    for line in ["FLUSHDB", "SET n/board string EX 1000", "SADD n/large-set other", "RPUSH a/session 1"] {
        command(line).exec(&mut redis)?;
    }
    let imported = run(&mut cluster.thermoctl(&["import", &file]))?;
    assert_eq!((imported.code, imported.stderr.as_str()), (Some(0), ""));
    assert_same(&contents(&mut redis)?, &before);

    csv_names_what_it_cannot_hold(&cluster)?;
    listings_show_the_type(&cluster)?;
    every_node_serves_an_export(&cluster).await?;
    cluster.finish()
}

fn csv_names_what_it_cannot_hold(cluster: &Cluster) -> Result<()> {
    for (options, code) in [(&[][..], 6), (&["--spreadsheet"], 6), (&["--allow-loss"], 0)] {
        let ran = run(cluster.thermoctl(&["export", "--format", "csv"]).args(options))?;
        assert_eq!((ran.code, ran.stdout.lines().count()), (Some(code), 3), "{ran:?}");
        for warning in [r#""a/session" without its TTL"#, r#""n/board": CSV cannot hold a zset"#, "a/small-hash"] {
            assert!(ran.stderr.contains(warning), "{ran:?}");
        }
    }
    let plain = run(&mut cluster.thermoctl(&["export", "--format", "csv", "--prefix", "a/plain"]))?;
    assert_eq!((plain.code, plain.stderr.as_str()), (Some(0), ""));
    Ok(())
}

fn listings_show_the_type(cluster: &Cluster) -> Result<()> {
    let file = path(cluster, "listing.jsonl");
    for arguments in [&["scan", "--prefix", "n/large-hash"][..], &["get", "n/large-hash"]] {
        let listed = cluster.run(arguments)?;
        assert_eq!((&listed["thermoclineType"], &listed["length"]), (&json!("hash"), &json!(5000)));
        fs::write(&file, listed.to_string())?;
        let refused = run(&mut cluster.thermoctl(&["import", &file]))?;
        assert!(refused.code == Some(6) && refused.stderr.contains("thermoctl export"), "{refused:?}");
    }
    Ok(())
}

/// Two of the nodes relay the stream, and it ends with the first shard.
async fn every_node_serves_an_export(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        let mut client = TransferClient::new(cluster.channel(cluster.kv(node)?)?);
        let mut responses = client.export(v1::ExportRequest::default()).await?.into_inner();
        let (mut records, mut next_key) = (0, None);
        while let Some(response) = responses.message().await? {
            (records, next_key) = (records + response.records.len(), response.next_key);
        }
        assert_eq!((records, next_key), (6, Some("m".into())), "{node}");
    }
    Ok(())
}

#[test]
fn a_collection_is_never_torn_or_imported_in_part() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let (mut redis, file) = (cluster.connect("main-0")?, path(&cluster, "queue.jsonl"));
    command("SET first 1").exec(&mut redis)?;
    fill(&mut redis, "RPUSH queue", "#", 6000)?;

    // Whenever it is read, the list is a rotation of the same numbers.
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let rotating = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                command("LMOVE queue queue LEFT RIGHT").exec(&mut redis)?;
            }
            anyhow::Ok(())
        });
        let exported = cluster.run(&["export", &file]);
        is_done.store(true, Ordering::Relaxed);
        rotating.join().unwrap().and(exported)
    })?;
    let whole = fs::read_to_string(&file)?;
    assert_is_rotation(&whole)?;

    let cut: String = whole.split_inclusive('\n').take(5).collect();
    fs::write(&file, &cut)?;
    command("SET queue untouched").exec(&mut redis)?;
    let refused = run(&mut cluster.thermoctl(&["import", &file]))?;
    assert!(refused.code == Some(6) && refused.stderr.contains(r#""queue" ends after 4000"#), "{refused:?}");
    assert_eq!(command("GET queue").query::<String>(&mut redis)?, "untouched");
    fs::write(&file, &whole)?;
    assert_eq!(cluster.run(&["import", &file, "--resume"])?["records"], 2);
    assert_eq!(command("TTL queue").query::<i64>(&mut redis)?, -1);

    // A resumed export reads the collection again from its start.
    command("LMOVE queue queue LEFT RIGHT").exec(&mut redis)?;
    fs::write(&file, &cut)?;
    cluster.run(&["export", &file, "--resume"])?;
    assert_is_rotation(&fs::read_to_string(&file)?)?;
    cluster.finish()
}

fn assert_is_rotation(export: &str) -> Result<()> {
    let mut numbers = Vec::new();
    for line in export.lines().skip(1) {
        let line: Value = serde_json::from_str(line)?;
        for element in line["elements"].as_array().context("the list has no elements")? {
            numbers.push(element.as_str().context("the element is no text")?.parse::<usize>()?);
        }
    }
    assert!(numbers.iter().copied().eq((0..6000).map(|index| (numbers[0] + index) % 6000)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_one_prefix_needs_no_redis_listener() -> Result<()> {
    let cluster = Cluster::start(Spec::default().secured())?;
    cluster.add_user("app", json!([{"prefix": "app/", "access": "ReadWrite"}]))?;
    let edge = Edge::start(&cluster, &[cluster.kv("main-0")?], "16Mi")?;
    let (file, password_file) = (path(&cluster, "app.jsonl"), path(&cluster, "password"));
    fs::write(&password_file, password("app"))?;
    let as_app = |arguments: &[&str]| {
        let mut command = cluster.thermoctl(&["--user", "app", "--password-file", &password_file]);
        run(command.env_remove("THERMOCLINE_SECURITY_DIR").args(arguments))
    };
    let elements: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    let lines = [
        json!({"key": "app/list", "thermoclineType": "list", "length": 500, "elements": elements}),
        json!({"key": "app/ttl", "value": "x", "thermoclineType": "string", "expiresAtMs": 99_999_999_999_999_u64}),
    ];
    fs::write(&file, lines.iter().map(|line| format!("{line}\n")).collect::<String>())?;

    let (at_edge, ca) = (format!("{}:1", edge.kv), cluster.ca_file().display().to_string());
    for route in [&["--endpoints", &at_edge, "--ca-file", &ca, "--tls-server-name", "localhost"][..], &[]] {
        let imported = as_app(&[route, &["import", &file]].concat())?;
        assert_eq!(imported.code, Some(0), "{imported:?}");
        let exported = as_app(&[route, &["export", "--prefix", "app/"]].concat())?;
        assert_eq!(exported.stdout.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?, lines);
        for denied in [&["export"][..], &["import", &file, "--restart", "--prefix", "other/"]] {
            let denied = as_app(&[route, denied].concat())?;
            assert!(denied.code == Some(6) && denied.stdout.is_empty(), "{denied:?}");
        }
        cluster.run(&["del", "--prefix", "app/"])?;
        fs::remove_file(format!("{file}.progress"))?;
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn an_export_has_the_values_and_ttls_of_archived_keys() -> Result<()> {
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "cold"}]});
    let spec = Spec::default().redis().object("StoragePool", "ledger", cell);
    let cluster = Cluster::start(spec.pool(json!({"archive": {"pool": "ledger", "coldAfter": "10s"}})))?;
    let (mut redis, mut expected) = (cluster.connect("main-0")?, Vec::new());
    for number in 100..400 {
        // Every seventh value is too small to be archived, and three are too large for one response of the archive.
        let repeats = if (200..203).contains(&number) { 800_000 } else { (number % 7).min(1) * 2000 };
        let (key, value) = (format!("k{number}"), number.to_string().repeat(repeats));
        cmd("SET").arg(&key).arg(&value).arg("PXAT").arg(9_000_000_000_000_u64).exec(&mut redis)?;
        expected.push(
            json!({"key": key, "value": value, "thermoclineType": "string", "expiresAtMs": 9_000_000_000_000_u64}),
        );
    }
    thermocline_harness::until("the values are archived", || {
        anyhow::ensure!(cluster.total(r#"thermocline_archive_values_total{action="archived"}"#)? >= 200.0);
        Ok(())
    })?;
    let exported = run(&mut cluster.thermoctl(&["export"]))?;
    assert!(exported.stdout.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()? == expected);
    cluster.finish()
}
