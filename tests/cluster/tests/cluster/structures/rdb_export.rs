//! `thermoctl export FILE.rdb`.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use thermocline_harness::{Cluster, Process, Spec, Valkey, seed, setting};

use super::compare::Pair;
use super::connection::{Command, Connection, Frame, command};
use super::generator::Generator;
use super::import::{LIBRARY, expect, fill, fill_stream};
use super::sharded_cluster;
use crate::batch_get::peak_mebibytes;

fn write_all(server: &mut Connection, commands: &[Command]) -> Result<()> {
    let replies = server.pipeline(commands)?;
    ensure!(replies.iter().all(|reply| reply.tag != '-'), "{replies:?}");
    Ok(())
}

/// All state of a stream, without the sizes of its radix tree.
fn stream_state(server: &mut Connection, key: &Bytes) -> Result<Vec<[Frame; 2]>> {
    let mut info = command("XINFO STREAM FULL COUNT 0");
    info.insert(2, key.clone());
    let reply = server.pipeline(&[info])?.remove(0);
    Ok(reply.items.as_chunks().0.iter().filter(|[name, _]| !name.text.starts_with(b"radix")).cloned().collect())
}

/// Has Valkey load the file, and compares every key of every database with the cluster's.
fn check_with_valkey(cluster: &Cluster, file: &Path) -> Result<()> {
    let valkey = Valkey::load(file)?;
    let mut pair =
        Pair { valkey: Connection::open(valkey.address)?, ours: Connection::open(cluster.redis("main-2")?)? };
    pair.compare(&[command("FCALL one 0")])?;
    for database in 0..16 {
        pair.compare(&[command(&format!("SELECT {database}")), command("DBSIZE")])?;
        for key in pair.ours.call("KEYS *")?.items.into_iter().map(|key| Bytes::from(key.text)) {
            pair.compare_key(&key)?;
            assert_eq!(stream_state(&mut pair.valkey, &key)?, stream_state(&mut pair.ours, &key)?, "{key:?}");
        }
    }
    Ok(())
}

#[test]
fn a_file_of_redis_8_comes_in_and_goes_out_again() -> Result<()> {
    let (cluster, directory) = (sharded_cluster()?, tempfile::tempdir()?);
    let (mut ours, file) = (Connection::open(cluster.redis("main-1")?)?, directory.path().join("dump.rdb"));
    let run = |arguments: &[&str], code, parts: &[&str]| expect(cluster.thermoctl(arguments).arg(&file), code, parts);
    std::fs::write(&file, b"REDIS0099\x63")?;
    run(&["import"], 6, &["opcode 99 is unknown", "--from", "nothing was written"]);
    std::fs::write(&file, include_bytes!("../../../../fuzz/seeds/rdb/redis-8.8"))?;
    run(&["import"], 6, &[r#""records": 3,"#, "arrays are not", "vectorset is not", "XADD IDMP"]);
    let long = "long".repeat(2000);
    write_all(&mut ours, &[&format!("COPY released {long} DB 7"), "PEXPIREAT text 4102444800000"].map(command))?;
    let stream = stream_state(&mut ours, &"released".into())?;

    run(&["export"], 2, &["pass --overwrite"]);
    run(&["export", "--resume"], 2, &["cannot be resumed"]);
    run(&["export", "--format", "csv", "--rdb-for", "valkey-9"], 2, &["only to an RDB file"]);
    run(&["export", "--overwrite"], 0, &[r#""records": 4,"#, r#""rdbVersion": 11,"#]);
    write_all(&mut ours, &[command("FLUSHALL")])?;
    run(&["import"], 0, &[r#""records": 4,"#]);
    assert_eq!(ours.call("PEXPIRETIME text")?.text, b"4102444800000");
    ours.call("SELECT 7")?;
    assert_eq!(stream_state(&mut ours, &long.into())?, stream);
    cluster.finish()
}

#[suite::slow]
#[test]
fn valkey_loads_every_kind_of_key() -> Result<()> {
    let (cluster, directory) = (sharded_cluster()?, tempfile::tempdir()?);
    let (mut ours, file) = (Connection::open(cluster.redis("main-1")?)?, directory.path().join("all.rdb"));
    let export = |options: &[&str], parts: &[&str]| {
        expect(cluster.thermoctl(&["export", "--overwrite"]).args(options).arg(&file), 0, parts)
    };
    fill(&mut ours)?;
    export(&[], &[r#""rdbVersion": 9,"#]);
    write_all(&mut ours, &[vec!["FUNCTION".into(), "LOAD".into(), LIBRARY.into()]])?;
    export(&[], &[r#""rdbVersion": 10,"#]);
    check_with_valkey(&cluster, &file)?;

    let expiring = ["HSETEX m:HSET PXAT 4102444800000 FIELDS 1 a 1", "HSETEX session PXAT 4102444800000 FIELDS 1 b 2"];
    write_all(&mut ours, &expiring.map(command))?;
    export(&[], &[r#""rdbVersion": 80,"#]);

    fill_stream(&mut ours)?;
    let separator = [&[0; 32][..], b"\x01TCE"].concat();
    for name in [&b""[..], b"\xff\xff", b"\xff\xfe\xff\xff\xff", &separator, &[b'n'; 60_000]] {
        for database in ["0", "15"] {
            let copy = ["COPY".into(), "m:ZADD".into(), Bytes::copy_from_slice(name), "DB".into(), database.into()];
            write_all(&mut ours, &[copy.into()])?;
        }
    }
    let wide = format!("XADD wide 1 f {}", "x".repeat(16_378));
    write_all(&mut ours, &[&wide, "PFADD sketch a b c", "XGROUP CREATE idle g $ MKSTREAM"].map(command))?;
    for database in 1..=4 {
        let mut generator = Generator::new(seed(0) + database, database % 2 == 0);
        ours.call(&format!("SELECT {database}"))?;
        (0..150).try_for_each(|_| ours.pipeline(&generator.request()).map(drop))?;
    }
    for options in [&[][..], &["--consistent"]] {
        export(options, &[r#""rdbVersion": 80,"#]);
        check_with_valkey(&cluster, &file)?;
    }
    for options in [["--format", "rdb"], ["--rdb-for", "valkey-9"]] {
        let piped = cluster.thermoctl(&["export"]).args(options).output()?;
        assert!(piped.status.success() && piped.stdout == std::fs::read(&file)?, "{options:?}");
    }
    expect(cluster.thermoctl(&["export", "--overwrite", "--rdb-for", "redis-7.4"]).arg(&file), 6, &["skipped", "wide"]);
    cluster.finish()
}

/// All entries of the stream are pending, and ten consumers take turns at them.
const FILL_LARGE: &str = "
    local padding = string.rep('.', 100)
    redis.call('XGROUP', 'CREATE', 'stream', 'g', '$', 'MKSTREAM')
    for n = 1, tonumber(ARGV[1]) do
        redis.call('RPUSH', 'list', n .. padding)
        redis.call('SADD', 'set', n)
        redis.call('HSET', 'hash', n, padding)
        redis.call('ZADD', 'zset', n / 7, n)
        redis.call('XADD', 'stream', n, 'n', n .. padding)
        redis.call('XREADGROUP', 'GROUP', 'g', n % 10, 'STREAMS', 'stream', '>')
    end";

#[suite::long]
#[test]
fn collections_of_millions_of_elements_reach_valkey_in_bounded_memory() -> Result<()> {
    let (elements, source) = (setting("RDB_ELEMENTS", 2_000_000_u64), Valkey::start()?);
    let mut original = Connection::open(source.address)?;
    let fill = vec!["EVAL".into(), FILL_LARGE.into(), "0".into(), elements.to_string().into()];
    write_all(&mut original, &[fill, command("SAVE")])?;
    let saved = format!("{}/dump.rdb", str::from_utf8(&original.call("CONFIG GET dir")?.items[1].text)?);
    let cluster = Cluster::start(Spec::default())?;
    cluster.split("m")?;
    cluster.run(&["import", &saved])?;

    let file = cluster.directory().join("large.rdb");
    let (mut export, mut peak) = (Process::spawn(cluster.thermoctl(&["export"]).arg(&file).stdout(Stdio::null()))?, 0);
    while export.try_wait()?.is_none() {
        peak = peak_mebibytes(export.id()).unwrap_or(peak);
        std::thread::sleep(Duration::from_millis(10));
    }
    ensure!(export.wait()?.success(), "the export failed");
    println!("exported {} MiB in {peak} MiB of memory", file.metadata()?.len() >> 20);
    assert!((1..128).contains(&peak), "{peak} MiB");

    let target = Valkey::load(&file)?;
    let mut loaded = Connection::open(target.address)?;
    for line in ["DEBUG DIGEST", "XPENDING stream g", "XREADGROUP GROUP g 7 STREAMS stream 0"] {
        let expected = original.call(line)?;
        assert!(expected.tag != '-' && loaded.call(line)? == expected, "{line}");
    }
    cluster.finish()
}
