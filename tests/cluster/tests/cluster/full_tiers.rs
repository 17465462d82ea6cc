//! With all tiers full, the commands that free space work, and the others get `OOM`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use redis::{Connection, ConnectionLike, Value, cmd};
use serde_json::json;
use thermocline_client::{Batch, Expiry};
use thermocline_harness::{Cluster, NODES, Spec, until};

use crate::transfer::{command, fill};

/// Each has an effect, so no reply is 0 or null. `a` and `z` are in different shards.
const FREEING: &[&str] = &[
    "LPOP a/list",
    "RPOP z/list 2",
    "LMPOP 2 a/list z/list LEFT",
    "LREM a/list 1 e150",
    "LTRIM z/list 1 -2",
    "HDEL a/hash f1",
    "HGETDEL a/hash FIELDS 1 f2",
    "HEXPIRE a/hash 9000 FIELDS 1 f3",
    "HPERSIST a/hash FIELDS 1 f3",
    "HPEXPIRE a/hash 9000000 FIELDS 1 f4",
    "HEXPIREAT z/hash 9000000000 FIELDS 1 f4",
    "HPEXPIREAT z/hash 9000000000000 FIELDS 1 f5",
    "HGETEX z/hash EX 9000 FIELDS 1 f6",
    "SREM a/set m1",
    "SMOVE a/set z/set m299",
    "SPOP z/set",
    "ZREM a/zset m100",
    "ZPOPMIN a/zset",
    "ZPOPMAX z/zset",
    "ZMPOP 2 z/zset a/zset MIN",
    "ZREMRANGEBYSCORE a/zset 10 20",
    "ZREMRANGEBYRANK z/zset 0 3",
    "ZREMRANGEBYLEX a/words [m10 [m11",
    "EXPIRE a/hash 9000",
    "PERSIST a/hash",
    "PEXPIRE a/s1 9000000",
    "EXPIREAT z/s1 9000000000",
    "PEXPIREAT z/list 9000000000000",
    "GETEX a/s2 EX 9000",
    "GETDEL a/s3",
    "DEL a/s4 z/s4",
    "UNLINK z/s5",
    "BLPOP a/list 1",
    "BRPOP a/missing z/list 1",
    "BLMPOP 1 2 a/list z/list LEFT",
    "BZPOPMIN a/zset 1",
    "BZPOPMAX z/zset 1",
    "BZMPOP 1 2 z/zset a/zset MIN",
    "XREADGROUP GROUP g first STREAMS a/stream >",
    "XCLAIM a/stream g second 0 1",
    "XAUTOCLAIM a/stream g third 0 0",
    "XACK a/stream g 1",
    "XDEL a/stream 1",
    "XTRIM a/stream MAXLEN 0",
    "XSETID a/stream 9",
];
const ADDING: [&str; 5] = ["SET a/new 1", "HSET a/hash f v", "RPUSH z/list e", "MSET a/s9 1 z/s9 1", "COPY a/s9 z/new"];

/// The replies to a pipeline. An error is its code.
fn send(redis: &mut Connection, lines: &[&str]) -> Result<Vec<String>> {
    let packed: Vec<u8> = lines.iter().flat_map(|line| command(line).get_packed_command()).collect();
    redis.send_packed_command(&packed)?;
    let text = |reply| match reply {
        Value::ServerError(error) => error.code().to_owned(),
        Value::Int(0) | Value::Nil => "nothing".to_owned(),
        _ => "done".to_owned(),
    };
    lines.iter().map(|_| Ok(text(redis.recv_response()?))).collect()
}

/// Writes to both shards until they have refused for a while, because a flush or a tier move can still make room.
fn fill_tiers(redis: &mut Connection) -> Result<()> {
    let (mut random, mut value, mut refusals) = (ChaCha8Rng::seed_from_u64(0), vec![0_u8; 1 << 20], 0);
    let unique = command("DBSIZE").query::<usize>(redis)? * 2000;
    for number in 0..2000 {
        random.fill(&mut value[..]);
        let key = format!("{}/filler{}", ["a", "z"][number % 2], unique + number);
        match redis.req_command(cmd("SET").arg(key).arg(&value))? {
            Value::ServerError(_) if refusals == 30 => return Ok(()),
            Value::ServerError(_) => {
                refusals += 1;
                std::thread::sleep(Duration::from_millis(100));
            }
            _ => refusals = 0,
        }
    }
    anyhow::bail!("the tiers do not fill up")
}

#[suite::slow]
#[test]
fn the_commands_of_the_test_are_all_that_free_space() {
    let name = |line: &&str| line.split(' ').next().unwrap().to_lowercase();
    let freeing = thermocline_structures::commands().filter(|command| !command.is_read_only() && !command.adds_data());
    assert_eq!(
        freeing.map(|command| command.name.to_owned()).collect::<BTreeSet<_>>(),
        FREEING.iter().map(name).collect()
    );
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn commands_that_free_space_work_and_the_others_get_oom() -> Result<()> {
    let shrink = |spec: Spec, tier| spec.object("StorageTier", tier, json!({"size": "8Mi", "reserve": "1Mi"}));
    let cluster = Cluster::start(["hot", "warm", "cold"].into_iter().fold(Spec::default().paused().redis(), shrink))?;
    cluster.split("m")?;
    let mut nodes = NODES.iter().map(|node| cluster.connect(node)).collect::<Result<Vec<_>>>()?;
    for shard in ["a", "z"] {
        let collections = [
            ("RPUSH", "list", "e#"),
            ("HSET", "hash", "f# long-enough-for-element-records"),
            ("SADD", "set", "m#"),
            ("ZADD", "zset", "# m#"),
        ];
        for (adding, key, element) in collections.into_iter().chain([("ZADD", "words", "0 m#")]) {
            fill(&mut nodes[0], &format!("{adding} {shard}/{key}"), element, 300)?;
        }
        fill(&mut nodes[0], "MSET", &format!("{shard}/s# value"), 10)?;
    }
    send(&mut nodes[0], &["XADD a/stream 1 f v", "XADD a/stream 2 f v", "XGROUP CREATE a/stream g 0"])?;
    fill_tiers(&mut nodes[0])?;

    for (line, node) in FREEING.iter().zip((0..NODES.len()).cycle()) {
        assert_eq!(send(&mut nodes[node], &[*line])?, ["done"], "{line}");
    }
    for redis in &mut nodes {
        // The commands of a pipeline run together, within a shard and across shards, yet each gets its own answer.
        let popping = ["LPOP a/list", "RPOP z/list"].into_iter().cycle();
        let mixed: Vec<&str> = ADDING.into_iter().cycle().zip(popping).take(12).flat_map(<[_; 2]>::from).collect();
        when_full(redis, &mixed, &["OOM", "done"].repeat(12))?;
        when_full(redis, &["LPOP a/list", "SET a/new 1", "LPOP a/list"], &["done", "OOM", "done"])?;
        when_full(redis, &["MULTI", "LRANGE a/list 0 0", "LTRIM a/list 1 -1", "EXEC"], &["done"; 4])?;
        when_full(redis, &["MULTI", "LPOP a/list", "ZPOPMIN z/zset", "EXPIRE z/s2 9000", "EXEC"], &["done"; 5])?;
        when_full(redis, &["MULTI", "LPOP a/list", "SET z/new 1", "EXEC"], &["done", "done", "done", "OOM"])?;
        let scripts =
            ["LPOP a/list", "SET a/new 1"].map(|call| format!("EVAL return(redis.call(unpack(ARGV))) 1 a/list {call}"));
        when_full(redis, &[&scripts[0], &scripts[1]], &["done", "OOM"])?;
    }

    let client = cluster.client().await?;
    assert!(client.set_expiry("a/s7", Expiry::After(Duration::from_secs(9000))).await?.is_some());
    client.write(Batch::new().delete("a/s8").delete("z/s8")).await?;

    // Freeing space makes room again.
    command("FLUSHDB").exec(&mut nodes[0])?;
    until("writes are accepted", || {
        ensure!(send(&mut nodes[0], &["SET a/new 1"])? == ["done"]);
        Ok(())
    })?;
    cluster.finish()
}

/// A compaction can make room at any time, so the tiers are filled again if a command that adds data got through.
fn when_full(redis: &mut Connection, lines: &[&str], expected: &[&str]) -> Result<()> {
    for _ in 0..5 {
        let replies = send(redis, lines)?;
        if replies == expected {
            return Ok(());
        }
        let has_room = |(reply, expected): (&String, &&str)| {
            reply == expected || (*expected == "OOM" && !reply.starts_with("ERR"))
        };
        ensure!(replies.iter().zip(expected).all(has_room), "{lines:?} got {replies:?}");
        fill_tiers(redis)?;
    }
    anyhow::bail!("{lines:?} were never refused")
}
