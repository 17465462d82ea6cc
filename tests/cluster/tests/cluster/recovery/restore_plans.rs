//! What a restore chooses, checks, protects and reports before it changes a cluster.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, until};

use super::point_in_time::restorable_from;
use super::restore_fence::ship_changes;
use super::restores::{asking, get, noise, refused};
use crate::transfer::{command, fill};

/// The start time of each backup, oldest first.
fn backups(cluster: &Cluster) -> Result<Vec<Timestamp>> {
    let listed = cluster.run(&["backup", &cluster.repository(), "--list"])?;
    let backups = listed.as_array().into_iter().flatten();
    backups.map(|backup| Ok(backup["startedAt"].as_str().context("no start time")?.parse()?)).collect()
}

#[suite::slow]
#[test]
fn retention_keeps_the_source_of_a_restore_until_it_is_done() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let (url, mut redis) = (cluster.repository(), cluster.connect(NODES[0])?);
    fill(&mut redis, "MSET", "users/# old#", 3000)?;
    let spec = json!({"schedule": "* * * * * *", "destination": {"url": url}, "retention": {"keepLast": 1}});
    cluster.apply("BackupSchedule", "often", spec)?;
    let (mut restore, mut input) =
        until("there is a backup", || asking(&cluster, &["restore", &url, "--prefix", "users/"]))?;
    fill(&mut redis, "MSET", "users/# damaged#", 3000)?;
    let damaged = Timestamp::now();
    let later = until("the damage is backed up", || {
        backups(&cluster)?.pop().filter(|time| *time > damaged).context("not yet")
    })?;
    until("that backup has expired", || (!backups(&cluster)?.contains(&later)).then_some(()).context("not yet"))?;

    writeln!(input, "y")?;
    ensure!(restore.wait()?.success(), "the restore lost its source");
    assert_eq!(command("KEYS users/*").query::<Vec<String>>(&mut redis)?.len(), 3000);
    assert_eq!(get(&mut redis, "users/999")?.as_deref(), Some("old999"));
    until("the source has expired", || (backups(&cluster)?.first() > Some(&damaged)).then_some(()).context("not yet"))?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_restore_names_what_it_leaves_out_and_latest_has_every_shipped_write() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let (url, mut redis) = (cluster.repository(), cluster.connect(NODES[0])?);
    fill(&mut redis, "MSET", "key# value", 100)?;
    ship_changes(&cluster)?;
    fill(&mut redis, "MSET", "key# value", 1000)?;
    restorable_from(&cluster, Timestamp::now() + Duration::from_secs(1))?;
    cluster.run(&["delete", "tcbs", "always"])?;

    let tomorrow = (Timestamp::now() + Duration::from_hours(24)).to_string();
    for (source, keys, warning) in [
        (&[][..], 100, "--at latest restores them"),
        (&["--at", "latest"], 1000, "cannot be restored"),
        (&["--before", &tomorrow], 1000, "cannot be restored"),
    ] {
        let restored = cluster.run(&[&["restore", &url, "--replace", "--yes"], source].concat())?;
        ensure!(restored["records"] == keys && restored["warnings"].to_string().contains(warning), "{restored}");
        assert_eq!(command("KEYS *").query::<Vec<String>>(&mut redis)?.len(), keys);
    }

    let brief = until("a key is backed up before it expires", || {
        command("SET brief value PX 1500").exec(&mut redis)?;
        cluster.run(&["backup", &url])?;
        get(&mut redis, "brief")?.context("too late").map(|_| ["restore", &url, "--prefix", "brief"])
    })?;
    until("it has expired", || get(&mut redis, "brief")?.is_none().then_some(()).context("not yet"))?;
    let output = cluster.thermoctl(&brief).output()?;
    ensure!(output.status.success() && format!("{output:?}").contains("1 of the records had expired"), "{output:?}");
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_range_is_restored_exactly_and_has_other_databases_only_as_stored_keys() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let (url, long) = (cluster.repository(), "x".repeat(5000));
    let (mut first, mut third) = (cluster.connect(NODES[0])?, cluster.connect(NODES[1])?);
    command("SELECT 3").exec(&mut third)?;
    let keys: [&[u8]; 6] = [b"b", b"b\x80", b"n", b"n\xfe", b"z", long.as_bytes()];
    for value in ["o", "n"] {
        for redis in [&mut first, &mut third] {
            command("MSET").arg(&keys.map(|key| (key, value))[..]).exec(redis)?;
            fill(redis, "HSET hash", &format!("f# {value}"), 500)?;
        }
        let library = format!("#!lua name=library\nredis.register_function('age', function() return '{value}' end)");
        command("FUNCTION LOAD REPLACE").arg(library).exec(&mut first)?;
        cluster.run(&["backup", &url, "--name", value])?;
    }
    let restore = |flags: &'static str| [vec!["restore", &url, "--name", "o"], flags.split(' ').collect()].concat();
    refused(&cluster, &restore("--start b"), 1, "--replace")?;
    refused(&cluster, &restore("--start= --replace --yes"), 2, "must have 1 to")?;
    refused(&cluster, &restore("--start z --end b"), 2, "before its end")?;
    refused(&cluster, &restore("--start c --end d --replace --yes"), 3, "has no keys")?;

    // The keys and the hash of each database, and the function: `o` is old, and `n` is new.
    for (flags, expected) in [
        ("--base64 --start YoA= --end bv4= --replace --yes", "noonnno nnnnnnn n"),
        ("--start z --replace --yes", "noonono nnnnnnn n"),
        ("--start m --stored-keys --replace --yes", "noooooo ooooooo o"),
    ] {
        cluster.run(&restore(flags))?;
        let mut found = Vec::new();
        for redis in [&mut first, &mut third] {
            let fields: Vec<String> = command("HVALS hash").query(redis)?;
            assert_eq!(fields, vec![fields[0].clone(); 500]);
            found.push(command("MGET").arg(&keys[..]).query::<Vec<String>>(redis)?.concat() + &fields[0]);
        }
        found.push(command("FCALL age 0").query(&mut first)?);
        assert_eq!(found.join(" "), expected, "{flags}");
    }
    cluster.finish()
}

/// Three nodes of 24 MiB hold two copies of 36 MiB.
#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_replace_that_cannot_fit_deletes_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let url = format!("file://{}", directory.path().display());
    let source = Cluster::start(Spec::default().single_node())?;
    let client = source.client().await?;
    for number in 0..60 {
        client.put(format!("data/{number:02}"), (number * 16..).take(16).flat_map(noise).collect::<Vec<u8>>()).await?;
    }
    source.run(&["backup", &url])?;
    source.finish()?;

    let small = |spec: Spec, tier| spec.object("StorageTier", tier, json!({"size": "8Mi"}));
    let cluster = Cluster::start(["hot", "warm", "cold"].into_iter().fold(Spec::default(), small))?;
    let client = cluster.client().await?;
    client.put("data/live", "value").await?;
    let replace = ["restore", &url, "--replace", "--yes", "--retry-for", "20s"];
    for keys in [&[][..], &["--prefix", "data/"]] {
        refused(&cluster, &[&replace, keys].concat(), 1, "does not fit")?;
        assert!(client.get("data/live").await?.is_some());
    }
    cluster.run(&[&replace[..], &["--end", "data/05"]].concat())?;
    assert!(client.get("data/04").await?.is_some());
    cluster.finish()
}
