//! `thermoctl import` from a Redis server and from an RDB file.

use std::process::Command;

use anyhow::Result;
use bytes::Bytes;
use serde_json::json;
use thermocline_harness::{Cluster, Spec, Valkey};

use super::compare::Pair;
use super::connection::{Connection, command};
use super::generator::PREFIXES;
use super::sharded_cluster;

const TTL_MS: i64 = 100_000_000;
pub(super) const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
const STREAM_READS: [&str; 4] =
    ["XRANGE events - +", "XINFO GROUPS events", "XPENDING events workers", "XADD events 5000-0 a 1"];

/// Runs `command`, and checks its exit code and parts of its output.
#[track_caller]
pub(super) fn expect(command: &mut Command, code: i32, parts: &[&str]) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    text
}

/// Writes every type in three sizes, and returns the keys. Every other key has a TTL.
pub(super) fn fill(source: &mut Connection) -> Result<Vec<Bytes>> {
    let mut writes =
        vec![vec!["SET".into(), Bytes::from_static(b"\xff\0"), Bytes::from_static(b"\0\xfe")], command("SET empty ")];
    for (prefix, len) in PREFIXES.into_iter().zip([1, 512, 700]) {
        for (name, item) in [("HSET", " f# #"), ("SADD", " m#"), ("ZADD", " #e-25 m#"), ("RPUSH", " #")] {
            let items: String = (0..len).map(|n| item.replace('#', &n.to_string())).collect();
            writes.push(command(&format!("{name} {prefix}:{name}{items}")));
        }
        writes.extend((0..11).map(|n| command(&format!("SET {prefix}:{n} {n}"))));
    }
    let keys: Vec<_> = writes.iter().map(|write| write[1].clone()).collect();
    writes.extend(keys.iter().step_by(2).map(|key| vec!["PEXPIRE".into(), key.clone(), TTL_MS.to_string().into()]));
    assert!(source.pipeline(&writes)?.iter().all(|reply| reply.tag != '-'));
    Ok(keys)
}

/// Writes a stream that takes several requests. Its last entry and one of its pending entries are deleted.
pub(super) fn fill_stream(source: &mut Connection) -> Result<()> {
    let mut writes: Vec<_> = (1..=5000).map(|n| command(&format!("XADD events {n} f{} {n}", n % 3))).collect();
    let group = [
        "XGROUP CREATE events workers 0",
        "XREADGROUP GROUP workers ada COUNT 300 STREAMS events >",
        "XDEL events 7 5000",
    ];
    writes.extend(group.map(command));
    assert!(source.pipeline(&writes)?.iter().all(|reply| reply.tag != '-'));
    Ok(())
}

#[test]
fn an_rdb_file_is_verified_and_its_databases_survive_an_export() -> Result<()> {
    let (cluster, directory) = (sharded_cluster()?, tempfile::tempdir()?);
    let mut ours = Connection::open(cluster.redis("main-1")?)?;
    let path = |name: &str| directory.path().join(name);
    let saved = include_bytes!("../../../../fuzz/seeds/rdb/redis-7.4");

    std::fs::write(path("dump.rdb"), &saved[..saved.len() - 1])?;
    expect(cluster.thermoctl(&["import"]).arg(path("dump.rdb")), 6, &["truncated", "nothing was written"]);
    assert_eq!(ours.call("EXISTS text")?.text, b"0");
    std::fs::write(path("dump.rdb"), saved)?;
    expect(cluster.thermoctl(&["import"]).arg(path("dump.rdb")), 0, &[r#""records": 19,"#]);

    // A scan passes over the other databases, also when its limit ends among them.
    ours.pipeline(&[vec!["SET".into(), Bytes::from_static(b"\xff\xfe\xff\xff\xff"), "last".into()]])?;
    for (options, keys) in [(&[][..], 17), (&["--reverse"], 17), (&["--reverse", "--limit", "2"], 2)] {
        let listed = expect(cluster.thermoctl(&["scan", "--keys-only"]).args(options), 0, &["zset"]);
        assert_eq!((listed.lines().count(), listed.matches("keyBase64").count()), (keys, 1), "{listed}");
    }
    ours.pipeline(&[vec!["DEL".into(), Bytes::from_static(b"\xff\xfe\xff\xff\xff")]])?;
    expect(cluster.thermoctl(&["export"]).arg(path("all.csv")), 6, &["cannot hold database 3", "cannot hold a stream"]);

    expect(cluster.thermoctl(&["export"]).arg(path("all.jsonl")), 0, &[]);
    let stream = ours.call("XINFO STREAM stream FULL")?;
    ours.pipeline(&["FLUSHALL", "FUNCTION FLUSH"].map(command))?;
    expect(cluster.thermoctl(&["import", "--prefix", "p:"]).arg(path("all.jsonl")), 0, &[]);
    assert_eq!(ours.call("XINFO STREAM p:stream FULL")?, stream);
    for (line, reply) in [
        ("XLEN p:stream", "2"),
        ("PEXPIRETIME p:text", "4102444800000"),
        ("FCALL one 0", "1"),
        ("SELECT 3", "OK"),
        ("GET p:text", "other"),
    ] {
        assert_eq!(ours.call(line)?.text, reply.as_bytes(), "{line}");
    }
    assert_eq!(ours.call("HPEXPIRETIME p:ttls FIELDS 1 late")?.items[0].text, b"4000000000001");
    cluster.finish()
}

#[test]
fn a_restore_sees_the_keys_of_every_database() -> Result<()> {
    let (cluster, directory) = (Cluster::start(Spec::default().redis())?, tempfile::tempdir()?);
    let (mut ours, url) =
        (Connection::open(cluster.redis("main-1")?)?, format!("file://{}", directory.path().display()));
    ours.call("SELECT 3")?;
    ours.call(&format!("XADD events 1 large {}", "x".repeat(10_000)))?;
    cluster.run(&["backup", &url])?;
    assert!(format!("{:#}", cluster.run(&["restore", &url]).unwrap_err()).contains("not empty"));

    // Neither the elements of a deleted key nor a cached script are data.
    ours.pipeline(&["DEL events", "SCRIPT LOAD return"].map(command))?;
    cluster.run(&["restore", &url])?;
    assert_eq!(ours.call("XRANGE events - +")?.items.len(), 1);
    cluster.finish()
}

#[suite::slow]
#[test]
fn an_rdb_file_and_dump_payloads_carry_every_type() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    let mut pair =
        Pair { valkey: Connection::open(valkey.address)?, ours: Connection::open(cluster.redis("main-1")?)? };
    pair.compare(&[command("SELECT 15")])?;
    let (mut keys, long) = (fill(&mut pair.valkey)?, "long".repeat(1250));
    fill_stream(&mut pair.valkey)?;
    pair.valkey.call("HSETEX m:HSET PXAT 4102444800000 FIELDS 1 a 1")?;
    pair.valkey.pipeline(&[&format!("COPY events {long}"), "SET  x", "SAVE"].map(command))?;
    keys.extend(["events".into(), long.into(), Bytes::new()]);
    let file = format!("{}/dump.rdb", str::from_utf8(&pair.valkey.call("CONFIG GET dir")?.items[1].text)?);
    expect(&mut cluster.thermoctl(&["import", &file]), 0, &[r#""records": 50,"#]);
    pair.compare(&["DBSIZE", "KEYS long*"].map(command))?;
    pair.compare(&STREAM_READS.map(command))?;

    for key in &keys {
        pair.compare_key(key)?;
        // Each server restores the payload of the other.
        let dump = [vec!["DUMP".into(), key.clone()]];
        let payloads = [pair.ours.pipeline(&dump)?.remove(0).text, pair.valkey.pipeline(&dump)?.remove(0).text];
        for (server, payload) in [&mut pair.valkey, &mut pair.ours].into_iter().zip(payloads) {
            let restore = vec!["RESTORE".into(), key.clone(), "0".into(), payload.into(), "REPLACE".into()];
            assert_eq!(server.pipeline(&[restore])?[0].text, b"OK");
        }
        pair.compare_key(key)?;
    }
    pair.compare(&STREAM_READS.map(command))?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn all_types_arrive_with_their_ttls_and_skipped_keys_are_reported() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    let mut pair =
        Pair { valkey: Connection::open(valkey.address)?, ours: Connection::open(cluster.redis("main-1")?)? };
    let keys = fill(&mut pair.valkey)?;
    pair.ours.call("SET a:HSET another-type")?;
    let url = format!("redis://{}", valkey.address);
    let import = || cluster.thermoctl(&["import", "--from", &url, "--batch", "5", "--concurrency", "2"]);
    expect(&mut import(), 0, &[r#""records": 47,"#, r#""skipped": 0,"#]);

    let extras =
        ["SETRANGE huge 8388608 x", "HSETEX session EX 9999 FIELDS 1 a 1", "SET  x", "SELECT 3", "SET k v", "SELECT 0"];
    pair.valkey.pipeline(&extras.map(command))?;
    pair.valkey.pipeline(&[vec!["RPUSH".into(), "wide".into(), vec![b'x'; 8 << 20].into()]])?;
    fill_stream(&mut pair.valkey)?;
    pair.valkey.pipeline(&[vec!["FUNCTION".into(), "LOAD".into(), LIBRARY.into()]])?;
    expect(&mut import(), 6, &[r#""records": 52,"#, r#""skipped": 1,"#, "exceeds 8 MiB"]);
    let ttl: u64 = str::from_utf8(&pair.ours.call("HTTL session FIELDS 1 a")?.items[0].text)?.parse()?;
    assert!((9000..=9999).contains(&ttl), "{ttl}");
    assert_eq!(pair.ours.call("EXISTS wide k")?.text, b"0");
    pair.compare(&["STRLEN huge", "GETRANGE huge -2 -1"].map(command))?;
    pair.compare(&["GET ", "HGETALL session", "FCALL one 0", "SELECT 3", "GET k", "SELECT 0"].map(command))?;
    pair.compare(&STREAM_READS.map(command))?;

    let mut selected = cluster.thermoctl(&["import", "--from", &format!("{url}/3")]);
    expect(&mut selected, 0, &["database 0 also has keys", "--to-database 0"]);
    assert!(!expect(selected.args(["--to-database", "3"]), 0, &[]).contains("--to-database 0"));
    assert_eq!(pair.ours.call("EXISTS k")?.text, b"0");

    for (index, key) in keys.iter().enumerate() {
        if index % 2 == 0 {
            let ttl: i64 =
                str::from_utf8(&pair.ours.pipeline(&[vec!["PTTL".into(), key.clone()]])?[0].text)?.parse()?;
            assert!((TTL_MS - 600_000..=TTL_MS).contains(&ttl), "{key:?} has the TTL {ttl}");
            pair.compare(&[vec!["PERSIST".into(), key.clone()]])?;
        }
        pair.compare_key(key)?;
    }

    expect(import().args(["--to", &valkey.address.to_string()]), 2, &["not a Thermocline node"]);
    let itself = format!("redis://{}", cluster.redis("main-2")?);
    expect(&mut cluster.thermoctl(&["import", "--from", &itself]), 2, &["is a Thermocline node"]);
    cluster.finish()
}

#[suite::slow]
#[test]
fn both_sides_authenticate_and_permissions_apply() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, Cluster::start(Spec::default().redis().secured())?);
    Connection::open(valkey.address)?
        .pipeline(&["SELECT 2", "SET k copied", "CONFIG SET requirepass sesame"].map(command))?;
    cluster.add_user("app", json!([{"prefix": "app/", "access": "ReadWrite"}]))?;
    let as_app = |arguments: &[&str]| {
        let mut command = cluster.thermoctl(arguments);
        command
            .args(["--user", "app"])
            .env("THERMOCLINE_PASSWORD", thermocline_harness::password("app"))
            .env_remove("REDISCLI_AUTH");
        command
    };
    let import = |login: &str| as_app(&["import", "--from", &format!("redis://{login}{}/2", valkey.address)]);

    assert!(!expect(&mut import(":mistyped@"), 5, &["connecting to the source"]).contains("mistyped"));
    expect(&mut import(":sesame@"), 6, &["a request to the cluster failed"]);
    expect(import("").args(["--prefix", "app/"]).env("REDISCLI_AUTH", "sesame"), 0, &[r#""records": 1,"#]);
    expect(&mut as_app(&["get", "app/k"]), 0, &["copied"]);
    cluster.finish()
}
