//! `thermoctl import --follow` from a real Valkey. `CUTOVER_MIB` sets the size of the source in the first test.

pub mod follower;
mod workload;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Signal, Spec, Valkey, password, seed, setting, stdout_of, until};

use self::follower::Follower;
use self::workload::{PREFIXES, Writer, assert_equal, fill, keys, load_library, run};
use crate::structures::connection::{Connection, command};

const EQUAL: &str = r#""equal": true"#;

fn sharded_cluster() -> Result<Cluster> {
    sharded_cluster_for(0)
}

fn sharded_cluster_for(mebibytes: usize) -> Result<Cluster> {
    let spec = Spec::default().redis().pool(json!({"resources": {"limits": {"memory": "512Mi"}}}));
    let cluster =
        Cluster::start(spec.object("StorageTier", "cold", json!({"size": format!("{}Mi", 256 + 4 * mebibytes)})))?;
    PREFIXES[1..].iter().try_for_each(|prefix| cluster.split(prefix))?;
    cluster.until_features_are_enabled()?;
    Ok(cluster)
}

/// A server, a connection to it, and its URL.
fn source() -> Result<(Valkey, Connection, String)> {
    let valkey = Valkey::start()?;
    let (mut connection, url) = (Connection::open(valkey.address)?, format!("redis://{}", valkey.address));
    run(&mut connection, &["CONFIG SET repl-diskless-sync-delay 0"])?;
    Ok((valkey, connection, url))
}

fn statistic(source: &mut Connection, name: &str) -> Result<u64> {
    let info = String::from_utf8(source.call("INFO stats")?.text)?;
    Ok(info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).context("no such field")?.parse()?)
}

fn names(server: &mut Connection) -> Result<Vec<String>> {
    Ok(keys(server)?.iter().map(|key| key.escape_ascii().to_string()).collect())
}

fn kill(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.kill(node)?;
    until("the node serves again", || Connection::open(cluster.redis(node)?)?.call("PING"))?;
    cluster.shards_within(u64::MAX).map(drop)
}

#[suite::slow]
#[test]
fn a_source_under_writes_equals_the_cluster_after_leaders_and_the_link_have_failed() -> Result<()> {
    let (mebibytes, seed) = (setting("CUTOVER_MIB", 8), seed(0));
    let ((valkey, mut source, url), cluster) = (source()?, sharded_cluster_for(mebibytes)?);
    let start = Instant::now();
    let done = |step: &str| println!("{step} after {:.0?}", start.elapsed());
    fill(&mut source, mebibytes, seed)?;
    run(&mut source, &["SETRANGE a:large 9000000 end", "CONFIG SET repl-backlog-size 256mb"])?;
    done("filled");
    let (writer, leader) = (Writer::random(valkey.address, seed)?, cluster.shard_of("a")?.leader);
    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.until_it_prints(" lag ")?;
    kill(&cluster, &leader)?;

    follower.catch_up(&mut source)?;
    done("caught up");
    run(&mut source, &["APPEND a:large more", "SETBIT m:large 80000000 1", "CLIENT KILL TYPE replica"])?;
    // The import writes through one of them at a time.
    for node in NODES {
        kill(&cluster, node)?;
        follower.catch_up(&mut source)?;
    }
    let writes = writer.stop()?;
    let output = follower.cut_over(0, &[EQUAL, "reconnecting"])?;
    assert_eq!(["sync_full", "sync_partial_ok"].map(|name| statistic(&mut source, name).unwrap()), [1, 1], "{output}");
    done("cut over");
    let keys = assert_equal(valkey.address, cluster.redis("main-2")?)?;
    done("compared");
    let directory = tempfile::tempdir()?;
    let export = directory.path().join("export.rdb");
    stdout_of(cluster.thermoctl(&["export"]).arg(&export))?;
    done("exported");
    let loaded = Valkey::load(&export)?;
    assert_equal(valkey.address, loaded.address).context("the export")?;
    println!("{output}\n{keys} keys are equal after {writes} requests");
    cluster.finish()
}

#[suite::slow]
#[test]
fn keys_outlive_their_deadlines_until_the_stream_has_passed_them() -> Result<()> {
    let ((valkey, mut source, url), cluster) = (source()?, sharded_cluster()?);
    let mut ours = Connection::open(cluster.redis("main-1")?)?;
    run(&mut source, &["SET loaded 1 PX 8000", "HSETEX hash PX 8000 FIELDS 2 loaded 1 gone 1", "SET far 1 EX 600"])?;
    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.catch_up(&mut source)?;
    assert_eq!(ours.call("PEXPIRETIME far")?, source.call("PEXPIRETIME far")?);
    run(&mut source, &["SET kept 1 PX 3000", "SET extended 1 PX 3000", "SET renamed 1 PX 3000", "SET gone 1 PX 3000"])?;
    run(&mut source, &["HSETEX hash PX 3000 FIELDS 2 f0 1 f1 1"])?;
    follower.catch_up(&mut source)?;

    follower.process.signal(Signal::STOP)?;
    let renewals =
        ["PERSIST loaded", "INCR kept", "PERSIST kept", "EXPIRE extended 900", "RENAME renamed new", "PERSIST new"];
    // On a slow host, a key may be gone by now.
    source.pipeline(&renewals.map(command))?;
    source.pipeline(&["HPERSIST hash FIELDS 1 loaded", "HEXPIRE hash 900 GT FIELDS 2 f0 f1"].map(command))?;
    run(&mut source, &["SET late 1 PX 500", "INCR late", "PERSIST late", "SET clock 1 PX 8000"])?;
    until("all first deadlines have passed", || source.call("EXISTS clock").is_ok_and(|reply| reply.text == b"0"));
    // It is held at the cutover.
    run(&mut source, &["SET near 1 EX 59"])?;
    follower.process.signal(Signal::CONT)?;
    follower.cut_over(0, &[EQUAL])?;
    assert_equal(valkey.address, cluster.redis("main-1")?)?;
    assert_eq!(statistic(&mut source, "sync_full")?, 1);
    cluster.finish()
}

#[suite::slow]
#[test]
fn fields_that_have_expired_and_are_not_reclaimed_do_not_return() -> Result<()> {
    let ((valkey, mut source, url), cluster) = (source()?, sharded_cluster()?);
    run(&mut source, &["DEBUG SET-ACTIVE-EXPIRE 0", "SELECT 1"])?;
    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.catch_up(&mut source)?;
    for key in ["h", "refilled", "hollow", "persisted", "extended"] {
        run(
            &mut source,
            &[&format!("HSETEX {key} EX 900 FIELDS 1 f1 5"), &format!("HSETEX {key} PX 50 FIELDS 1 f0 5")],
        )?;
    }
    until("f0 has expired", || source.call("HEXISTS extended f0").is_ok_and(|reply| reply.text == b"0"));
    for lines in [
        "COPY h set|HSETEX set KEEPTTL FIELDS 1 f0 0",
        "COPY h sum|HPERSIST sum FIELDS 1 f1|HINCRBY sum f0 1|RENAME sum renamed",
        "COPY h emptied|HDEL emptied f1",
        "COPY h string|HDEL string f1|SETNX string 1",
        "EXPIRE refilled 900|HDEL refilled f0 f1|HSET refilled f2 1",
        "HSET replaced f3 1|HDEL hollow f0 f1|COPY hollow replaced REPLACE|HSET replaced f2 1|DEL hollow",
        "RPUSH names h h|SORT names BY nosort GET *->f0 STORE sorted|LMOVE sorted moved LEFT LEFT",
        "HPERSIST persisted FIELDS 2 f0 f1",
        "HEXPIRE extended 2000 GT FIELDS 2 f0 f1|COPY extended copy DB 2",
    ] {
        run(&mut source, &lines.split('|').collect::<Vec<_>>())?;
    }
    follower.cut_over(0, &[EQUAL])?;
    assert_equal(valkey.address, cluster.redis("main-1")?)?;
    assert_eq!(statistic(&mut source, "sync_full")?, 1);

    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.catch_up(&mut source)?;
    run(&mut source, &["COPY h list", "HDEL list f1", "RPUSH list 1"])?;
    follower.cut_over(0, &[EQUAL, "loading a new snapshot"])?;
    assert_equal(valkey.address, cluster.redis("main-1")?)?;
    cluster.finish()
}

#[suite::long]
#[test]
fn the_commands_of_redis_8_have_the_same_effects() -> Result<()> {
    let (redis, cluster) = (Valkey::start_redis()?, sharded_cluster()?);
    let mut source = Connection::open(redis.address)?;
    run(&mut source, &["MSET a:1 abc m:1 xy z:1 12345", "SADD a:2 x y", "ZADD z:2 5 y 6 z"])?;
    let mut follower = Follower::start(&cluster, &format!("redis://{}", redis.address), &[])?;
    follower.catch_up(&mut source)?;
    let on_streams = [
        "XDELEX @ IDS 4 1 2 3 11 %",
        "XACKDEL @ g % IDS 4 1 2 3 11",
        "XTRIM @ MAXLEN 1 %",
        "XTRIM @ % MINID 10",
        "XTRIM @ MINID ~ 10 %",
        "XADD @ % MAXLEN 10 * f v",
        // The cluster keeps released entries for a consumer with the empty name.
        "XGROUP CREATECONSUMER @ g |XNACK @ g FAIL IDS 2 2 3|XNACK @ g FATAL IDS 1 1 FORCE|XAUTOCLAIM @ g bob 900000 0",
    ];
    for (index, line) in on_streams.into_iter().enumerate() {
        for policy in ["KEEPREF", "DELREF", "ACKED"] {
            let entries: String = (1..13).map(|id| format!("XADD @ {id} f v|")).collect();
            let groups =
                "XGROUP CREATE @ g 0|XREADGROUP GROUP g ada COUNT 10 STREAMS @ >|XACK @ g 1 4 9|XGROUP CREATE @ h 9";
            let lines = format!("{entries}{groups}|XCLAIM @ h ada 0 3 FORCE|{line}|XGROUP SETID @ g $");
            let lines = lines.replace('@', &format!("{policy}{index}")).replace('%', policy);
            run(&mut source, &lines.split('|').collect::<Vec<_>>())?;
        }
    }
    for operator in ["DIFF", "DIFF1", "ANDOR", "ONE"] {
        run(&mut source, &[&format!("BITOP {operator} {operator} a:1 m:1 z:1")])?;
    }
    run(
        &mut source,
        &["ZUNIONSTORE u 2 a:2 z:2 AGGREGATE COUNT", "ZINTERSTORE z:2 2 a:2 z:2 WEIGHTS 2 0.1 AGGREGATE COUNT"],
    )?;
    run(
        &mut source,
        &["DELEX a:1", "INCREX n EX 900", "HSETEX h FIELDS 2 f0 1 f1 1 EX 900", "HEXPIRE h 999 FIELDS 1 f0 GT"],
    )?;
    let output = follower.cut_over(0, &[EQUAL])?;
    assert_equal(redis.address, cluster.redis("main-1")?)?;
    assert_eq!(statistic(&mut source, "sync_full")?, 1, "{output}");
    cluster.finish()
}

#[suite::slow]
#[test]
fn flushes_and_new_snapshots_delete_only_imported_keys() -> Result<()> {
    let ((_valkey, mut source, url), cluster) = (source()?, sharded_cluster()?);
    let mut ours = Connection::open(cluster.redis("main-1")?)?;
    run(&mut ours, &["SET outside 1", "SET p*:own 1", "SET p*:counter 70"])?;
    run(&mut source, &["CONFIG SET repl-diskless-sync no repl-backlog-size 16384", "MSET kept 1 stale 1"])?;
    load_library(&mut source)?;
    let mut follower = Follower::start(&cluster, &url, &["--prefix", "p*:", "--spool-limit", "1Mi"])?;
    follower.catch_up(&mut source)?;
    run(&mut source, &["INCR counter", &format!("SET larger-than-the-spool {}", "x".repeat(3 << 20))])?;
    follower.catch_up(&mut source)?;
    assert_eq!(ours.call("GET p*:counter")?.text, b"1");
    assert_eq!(ours.call("FCALL bump 1 p*:counter")?.text, b"2");

    follower.process.signal(Signal::STOP)?;
    run(&mut source, &["CLIENT KILL TYPE replica", "DEL stale larger-than-the-spool", "FUNCTION FLUSH"])?;
    (0..100).try_for_each(|_| run(&mut source, &[&format!("SET kept {}", "x".repeat(10_000))]))?;
    follower.process.signal(Signal::CONT)?;
    follower.catch_up(&mut source)?;
    assert_eq!(names(&mut ours)?, ["outside", "p*:counter", "p*:kept", "p*:own"]);
    assert!(ours.call("FUNCTION LIST")?.items.is_empty());

    run(&mut source, &["SELECT 1", "SET swapped 1", "SWAPDB 0 1"])?;
    follower.catch_up(&mut source)?;
    assert_eq!(names(&mut ours)?, ["outside", "p*:own", "p*:swapped"]);
    run(&mut source, &["MULTI", "SET before 1", "FLUSHALL", "SELECT 0", "SET after 1", "EXEC"])?;
    let warnings =
        ["already has keys", r#"replaced the cluster's key "p*:counter""#, "does not have: 2", "source lacks: 1"];
    follower.cut_over(6, &warnings)?;
    assert_eq!(names(&mut ours)?, ["outside", "p*:after", "p*:own"]);

    let mut follower = Follower::start(&cluster, &url, &["--prefix", "p*:", "--delete-extra"])?;
    follower.catch_up(&mut source)?;
    follower.cut_over(0, &[EQUAL, "does not have: 1"])?;
    assert_eq!(names(&mut ours)?, ["outside", "p*:after"]);
    cluster.finish()
}

#[suite::slow]
#[test]
fn an_import_that_may_have_lost_writes_says_so() -> Result<()> {
    let ((valkey, mut source, url), cluster) = (source()?, sharded_cluster()?);
    let copy = || Follower::spawn(&mut cluster.thermoctl(&["import", "--from", &url]));
    source.pipeline(&(0..2000).map(|number| command(&format!("INCR {number}"))).collect::<Vec<_>>())?;
    assert!(!copy()?.exits(0, &[])?.contains("warning"));
    let writer = Writer::start(valkey.address, Duration::from_micros(100), || vec![command("INCR 7")])?;
    copy()?.exits(0, &["took writes during the copy", "--follow"])?;
    writer.stop()?;

    let writer = Writer::start(valkey.address, Duration::from_millis(10), || vec![command("INCR 7")])?;
    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.catch_up(&mut source)?;
    follower.cut_over(6, &["still takes writes", r#""equal": false"#])?;
    writer.stop()?;

    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.catch_up(&mut source)?;
    run(&mut source, &[&format!("XGROUP CREATE events {} $ MKSTREAM", "g".repeat(2000))])?;
    follower.exits(6, &[r#"cannot apply "XGROUP""#, "1015 bytes"])?;

    run(&mut source, &["DEL events"])?;
    let mut follower =
        Follower::spawn(cluster.command().args(["import", "--follow", "--timeout", "3s", "--from", &url]))?;
    follower.catch_up(&mut source)?;
    drop(valkey);
    follower.cut_over(6, &["stopped following the source"])?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn both_sides_authenticate_and_a_refusal_names_the_alternative() -> Result<()> {
    let ((valkey, mut source, _), cluster) = (source()?, Cluster::start(Spec::default().redis().secured())?);
    cluster.add_user("app", json!([{"prefix": "app/", "access": "ReadWrite"}]))?;
    let users =
        ["ACL SETUSER reader on >sesame ~* +@all -psync", "ACL SETUSER replica on >sesame +psync +replconf +info"];
    run(&mut source, &users)?;
    run(&mut source, &["SET left-out 1", "SELECT 2", "SET k 1 EX 900", "CONFIG SET requirepass other"])?;
    let follow = |user: &str| {
        let url = format!("redis://{user}:sesame@{}/2", valkey.address);
        let mut command = Follower::command(&cluster, &url, &["--prefix", "app/", "--user", "app"]);
        Follower::spawn(command.env("THERMOCLINE_PASSWORD", password("app")))
    };
    follow("reader")?.exits(2, &["NOPERM", "import without --follow"])?;
    let mut follower = follow("replica")?;
    follower.catch_up(&mut source)?;
    run(&mut source, &["INCR k", "SELECT 0", "INCR k"])?;
    follower.cut_over(0, &[EQUAL])?;
    assert_eq!(cluster.run(&["get", "app/k"])?["value"], "2");
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_replica_is_followed_through_its_promotion() -> Result<()> {
    let ((primary, mut writes, _), (replica, mut source, url), cluster) = (source()?, source()?, sharded_cluster()?);
    run(&mut source, &[&format!("REPLICAOF 127.0.0.1 {}", primary.address.port())])?;
    until("the replica is in sync", || {
        run(&mut writes, &["SELECT 3", "INCR before"])
            .and_then(|()| writes.call("WAIT 1 100"))
            .is_ok_and(|reply| reply.text == b"1")
    });
    run(&mut writes, &["INCR before", "WAIT 1 0"])?;
    let mut follower = Follower::start(&cluster, &url, &[])?;
    follower.until_it_prints("following: lag")?;
    // The stream does not select its database again.
    run(&mut writes, &["INCR during", "WAIT 1 0"])?;
    run(&mut source, &["REPLICAOF NO ONE", "INCR after"])?;
    follower.cut_over(0, &[EQUAL])?;
    assert_equal(replica.address, cluster.redis("main-1")?)?;
    assert_eq!(statistic(&mut source, "sync_full")?, 1);
    cluster.finish()
}
