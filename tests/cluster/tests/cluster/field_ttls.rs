//! TTLs on hash fields, through the Redis port of every node. `structures` compares the commands' replies with Valkey's.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use thermocline_client::Expiry;
use thermocline_harness::{Cluster, NODES, Spec, Valkey, setting, until};

use crate::contents::now_ms;
use crate::structures::connection::{Connection, Frame, command};

/// The start of the year 2999.
const FAR_MS: u64 = 32_472_144_000_000;
/// An inline hash and one with element records, in different shards.
const HASHES: [(&str, usize); 2] = [("a/small", 6), ("z/large", 600)];
const RECLAIMED: &str = "thermocline_sweep_expired_fields_total";

fn start() -> Result<(Cluster, Vec<Connection>)> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let nodes = NODES.iter().map(|node| Connection::open(cluster.redis(node)?)).collect::<Result<_>>()?;
    Ok((cluster, nodes))
}

/// The scalars of a reply, separated by spaces. An error fails the test.
fn text(reply: &Frame) -> String {
    match reply.tag {
        '*' => reply.items.iter().map(text).collect::<Vec<_>>().join(" "),
        '-' => panic!("{reply:?}"),
        _ if reply.is_null => "nil".to_owned(),
        _ => String::from_utf8_lossy(&reply.text).into_owned(),
    }
}

/// The reply to the last of the commands that `; ` separates.
fn call(redis: &mut Connection, script: &str) -> Result<String> {
    let replies = redis.pipeline(&script.split("; ").map(command).collect::<Vec<_>>())?;
    Ok(replies.iter().map(text).collect::<Vec<_>>().pop().unwrap())
}

/// Writes the fields `f0`, `f1` and so on.
fn set(redis: &mut Connection, key: &str, options: &str, numbers: Range<usize>) -> Result<()> {
    for first in numbers.clone().step_by(5000) {
        let part = first..numbers.end.min(first + 5000);
        let pairs: String = part.clone().map(|number| format!(" f{number} {number}")).collect();
        ensure!(call(redis, &format!("HSETEX {key} {options} FIELDS {}{pairs}", part.len()))? == "1");
    }
    Ok(())
}

fn await_reply(redis: &mut Connection, script: &str, expected: &str) -> Result<()> {
    until(&format!("{script} returns {expected}"), || {
        let reply = call(redis, script)?;
        ensure!(reply == expected, "{reply}");
        Ok(())
    })
}

fn await_reclaimed(cluster: &Cluster, fields: usize) -> Result<()> {
    let mut reclaimed = 0.0;
    while reclaimed < fields as f64 {
        reclaimed = until("the sweeper reclaims more fields", || {
            let total = cluster.total(RECLAIMED)?;
            ensure!(total > reclaimed, "{total} of {fields}");
            Ok(total)
        })?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_expire_on_every_node_and_are_reclaimed_without_a_client() -> Result<()> {
    let (cluster, mut nodes) = start()?;
    call(&mut nodes[0], "CONFIG SET notify-keyspace-events Egx")?;
    let mut subscriber = redis::Client::open(format!("redis://{}", cluster.redis(NODES[2])?))?.get_connection()?;
    let mut events = subscriber.as_pubsub();
    events.set_read_timeout(Some(Duration::from_secs(120)))?;
    events.subscribe(&["__keyevent@0__:hexpired", "__keyevent@0__:del", "__keyevent@0__:expired"])?;
    for (key, len) in HASHES {
        set(&mut nodes[0], key, "KEEPTTL", 0..1)?;
        set(&mut nodes[1], key, &format!("PXAT {FAR_MS}"), 1..2)?;
        set(&mut nodes[2], key, "PX 300", 2..len)?;
        set(&mut nodes[0], &format!("{key}/whole"), "PX 300", 0..len)?;
    }
    let mut expected: Vec<_> = HASHES
        .iter()
        .flat_map(|(key, _)| [format!("hexpired {key}"), format!("hexpired {key}/whole"), format!("del {key}/whole")])
        .collect();
    while !expected.is_empty() {
        let message = events.get_message()?;
        let event =
            format!("{} {}", message.get_channel_name().rsplit(':').next().unwrap(), message.get_payload::<String>()?);
        assert!(expected.contains(&event) || event.starts_with("hexpired"), "{event}");
        expected.retain(|awaited| *awaited != event);
    }
    await_reclaimed(&cluster, 4 + 598 + 6 + 600)?;

    for (redis, (key, _)) in nodes.iter_mut().zip(HASHES.into_iter().cycle()) {
        for (script, reply) in [
            (format!("HLEN {key}"), "2".to_owned()),
            (format!("HMGET {key} f0 f1 f2"), "0 1 nil".to_owned()),
            (format!("HINCRBY {key} f1 0; HPEXPIRETIME {key} FIELDS 3 f0 f1 f2"), format!("-1 {FAR_MS} -2")),
            (
                format!("MULTI; EXISTS {key}/whole; TYPE {key}/whole; HLEN a/small; HLEN z/large; EXEC"),
                "0 none 2 2".to_owned(),
            ),
            ("DBSIZE".to_owned(), "2".to_owned()),
            ("KEYS *".to_owned(), "a/small z/large".to_owned()),
        ] {
            assert_eq!(call(redis, &script)?, reply, "{script}");
        }
    }

    // Across shards and databases, and with an expiry of the key through gRPC.
    let redis = &mut nodes[1];
    call(redis, "HDEL z/large f0; RENAME z/large b; COPY b y; MOVE y 3")?;
    let client = cluster.client().await?;
    client.set_expiry("b", Expiry::Never).await?;
    assert!(client.inspect("b").await?.unwrap().expires_at.is_some());
    assert_eq!(call(redis, "MULTI; TTL b; SELECT 3; HPEXPIRETIME y FIELDS 1 f1; EXEC")?, format!("-1 OK {FAR_MS}"));
    cluster.finish()
}

#[test]
fn deadlines_pass_through_an_export_and_a_backup() -> Result<()> {
    let (cluster, mut nodes) = start()?;
    let redis = &mut nodes[1];
    // The last one takes several lines of a file, and several requests.
    let hashes = [HASHES[0], HASHES[1], ("z/parts", 5000)];
    for (key, len) in hashes {
        set(redis, key, &format!("PXAT {FAR_MS}"), 0..len)?;
        call(redis, &format!("PEXPIREAT {key} {}; HPEXPIRE {key} 1 FIELDS 2 f0 f1", FAR_MS + 7))?;
    }
    call(redis, "HPERSIST z/large FIELDS 1 f2")?;
    await_reply(redis, "HEXISTS z/parts f0", "0")?;
    let check = |redis: &mut Connection| {
        for (key, len) in hashes {
            let read = format!("MULTI; HLEN {key}; PEXPIRETIME {key}; HPEXPIRETIME {key} FIELDS 3 f1 f2 f3; EXEC");
            let second = if key == "z/large" { "-1".to_owned() } else { FAR_MS.to_string() };
            assert_eq!(call(redis, &read)?, format!("{} {} -2 {second} {FAR_MS}", len - 2, FAR_MS + 7), "{key}");
        }
        call(redis, "FLUSHALL")
    };
    let files = ["live.jsonl", "cut.jsonl"].map(|name| cluster.directory().join(name).display().to_string());
    cluster.run(&["export", &files[0]])?;
    cluster.run(&["export", "--consistent", &files[1]])?;
    cluster.run(&["backup", &cluster.repository()])?;
    check(redis)?;
    let exported = std::fs::read_to_string(&files[0])?;
    assert!(exported == std::fs::read_to_string(&files[1])? && !exported.contains(r#""f1","#));
    cluster.run(&["import", &files[0]])?;
    check(redis)?;
    cluster.run(&["restore", &cluster.repository()])?;
    check(redis)?;

    // The fields of the first parts expire before the last part arrives.
    let field = |number| format!(r#"["f{number}","v",{}]"#, if number < 4990 { 1_000_000_000_000 } else { FAR_MS });
    let line = |key, len| {
        let elements: Vec<_> = (0..len).map(field).collect();
        format!(r#"{{"key":"{key}","thermoclineType":"hash","elements":[{}]}}"#, elements.join(","))
    };
    std::fs::write(&files[0], [line("late", 5000), line("gone", 3)].join("\n"))?;
    call(redis, "SET gone old")?;
    cluster.run(&["import", &files[0]])?;
    assert_eq!(call(redis, "MULTI; HLEN late; TTL late; EXISTS gone; EXEC")?, "10 -1 0");
    await_reclaimed(&cluster, 4990)?;
    cluster.finish()
}

#[test]
fn an_export_omits_what_has_expired_in_an_idle_shard() -> Result<()> {
    let (cluster, mut nodes) = start()?;
    // No record of the first shard has an expiry, because the hash outlives its field.
    call(&mut nodes[0], "HSET a kept 1 brief 2; SET z brief PX 1; HPEXPIRE a 1 FIELDS 1 brief")?;
    std::thread::sleep(Duration::from_millis(5));
    let file = cluster.directory().join("export.jsonl").display().to_string();
    cluster.run(&["export", &file])?;
    let exported = std::fs::read_to_string(&file)?;
    assert!(exported.contains("kept") && !exported.contains("brief"), "{exported}");
    cluster.finish()
}

#[suite::slow]
#[test]
fn an_import_from_a_server_keeps_the_ttls_of_fields() -> Result<()> {
    let (valkey, (cluster, mut nodes)) = (Valkey::start()?, start()?);
    let mut source = Connection::open(valkey.address)?;
    for (key, len) in HASHES {
        set(&mut source, key, "EX 5000", 0..len)?;
        call(&mut source, &format!("HPERSIST {key} FIELDS 1 f0; HEXPIRE {key} 9000 FIELDS 1 f1"))?;
    }
    cluster.run(&["import", "--from", &format!("redis://{}", valkey.address)])?;
    for (key, len) in HASHES {
        let fields: String = (0..len).map(|number| format!(" f{number}")).collect();
        let read = format!("HEXPIRETIME {key} FIELDS {len}{fields}");
        let (theirs, ours) = (call(&mut source, &read)?, call(&mut nodes[0], &read)?);
        for (theirs, ours) in theirs.split(' ').zip(ours.split(' ')) {
            let (theirs, ours): (i64, i64) = (theirs.parse()?, ours.parse()?);
            assert!(theirs.abs_diff(ours) <= if theirs < 0 { 0 } else { 120 }, "{key}: {theirs} became {ours}");
        }
    }
    cluster.finish()
}

/// `FIELDS` sets the size. `FIELDS_SLOWDOWN` is the time that the writes may take, in milliseconds per ten fields.
#[suite::long]
#[test]
fn a_million_fields_that_expire_at_once_make_no_command_fail() -> Result<()> {
    let (len, (cluster, mut nodes)) = (setting("FIELDS", 1_000_000_usize), start()?);
    let deadline_ms = now_ms() + 5000 + len as u64 / 10 * setting("FIELDS_SLOWDOWN", 2_u64);
    set(&mut nodes[0], "z", "KEEPTTL", 0..10)?;
    set(&mut nodes[0], "z", &format!("PXAT {FAR_MS}"), 10..20)?;
    set(&mut nodes[0], "z", &format!("PXAT {deadline_ms}"), 20..20 + len)?;
    ensure!(
        call(&mut nodes[1], "HLEN z")? == (20 + len).to_string(),
        "the writes were too slow; raise FIELDS_SLOWDOWN"
    );
    std::thread::sleep(Duration::from_millis(deadline_ms.saturating_sub(now_ms())));
    await_reply(&mut nodes[1], "HLEN z", "20")?;
    for redis in &mut nodes {
        for (script, words) in [
            ("HGETALL z", 40),
            ("HRANDFIELD z 15", 15),
            ("HRANDFIELD z -30 WITHVALUES", 60),
            ("COPY z a REPLACE; HVALS a", 20),
            ("MULTI; HKEYS z; HKEYS a; EXEC", 40),
        ] {
            assert_eq!(call(redis, script)?.split(' ').count(), words, "{script}");
        }
        call(redis, "HSCAN z 0 COUNT 10000; DUMP z; MEMORY USAGE z")?;
        assert_eq!(call(redis, "MULTI; HSET z f20 v; HLEN z; HDEL z f20 f21; HLEN z; EXEC")?, "1 21 1 20");
    }
    println!("{} of {len} fields were reclaimed while the commands ran", cluster.total(RECLAIMED)?);
    let file = cluster.directory().join("all.jsonl").display().to_string();
    cluster.run(&["export", &file])?;
    assert_eq!(std::fs::read_to_string(file)?.matches(r#"["f"#).count(), 40);
    // A client has replaced one field.
    await_reclaimed(&cluster, len - 1)?;
    println!("all were reclaimed {} ms after their deadline", now_ms() - deadline_ms);
    assert_eq!(call(&mut nodes[0], "HLEN z")?, "20");
    cluster.finish()
}
