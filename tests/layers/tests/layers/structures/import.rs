//! `thermoctl import --from`.

use std::process::Command;

use anyhow::Result;
use bytes::Bytes;
use layers::{Cluster, Spec};
use serde_json::json;

use super::compare::Pair;
use super::connection::{Connection, command};
use super::generator::PREFIXES;
use super::sharded_cluster;
use super::valkey::Valkey;

const TTL_MS: i64 = 100_000_000;

/// Runs `command`, and checks its exit code and parts of its output.
#[track_caller]
fn expect(command: &mut Command, code: i32, parts: &[&str]) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    text
}

/// Writes every type in three sizes, and returns the keys. Every other key has a TTL.
fn fill(source: &mut Connection) -> Result<Vec<Bytes>> {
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

#[test]
#[ignore = "needs Valkey: make test-valkey"]
fn all_types_arrive_with_their_ttls_and_skipped_keys_are_reported() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    let mut pair = Pair { valkey: valkey.connect()?, ours: Connection::open(cluster.redis("main-1")?)? };
    let keys = fill(&mut pair.valkey)?;
    pair.ours.call("SET a:HSET another-type")?;
    let url = format!("redis://{}", valkey.address);
    let import = || cluster.thermoctl(&["import", "--from", &url, "--batch", "5", "--concurrency", "2"]);
    expect(&mut import(), 0, &[r#""records": 47,"#, r#""skipped": 0,"#]);

    let extras = ["XADD events * a 1", "SETRANGE huge 8388608 x", "SET  x", "SELECT 3", "SET k v", "SELECT 0"];
    pair.valkey.pipeline(&extras.map(command))?;
    expect(
        &mut import(),
        6,
        &[r#""records": 47,"#, r#""skipped": 3,"#, "type stream", "exceeds 8 MiB", "empty key", "database 3"],
    );
    assert_eq!(pair.ours.call("EXISTS events huge k")?.text, b"0");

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

#[test]
#[ignore = "needs Valkey: make test-valkey"]
fn both_sides_authenticate_and_permissions_apply() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, Cluster::start(Spec::default().redis().secured())?);
    valkey.connect()?.pipeline(&["SELECT 2", "SET k copied", "CONFIG SET requirepass sesame"].map(command))?;
    cluster.add_user("app", json!([{"prefix": "app/", "access": "ReadWrite"}]))?;
    let as_app = |arguments: &[&str]| {
        let mut command = cluster.thermoctl(arguments);
        command
            .args(["--user", "app"])
            .env("THERMOCLINE_PASSWORD", layers::password("app"))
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
