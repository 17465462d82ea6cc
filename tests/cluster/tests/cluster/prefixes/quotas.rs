//! A tenant exceeds its quota beside one that does not.

use std::time::Duration;

use redis::Connection;
use thermocline_client::{Error, Expiry};
use thermocline_harness::NODES;

use super::*;
use crate::transfer::{command, fill};

const REFUSAL: &str = "rule tenant is over its quota";
const RECORDS: usize = 8 * MIB;

/// One pipeline, with whether each command is refused. `a`, `t/` and `t/0` are in the first shard, and `t/list` and `z` in the second.
const COMMANDS: &[(&str, bool)] = &[
    ("SET t/new 1", true),
    ("SET z 1", false),
    ("RPUSH t/list e", true),
    ("SET t/vip/key 1", false),
    ("LPOP t/list", false),
    ("MSET a 1 z 1", false),
    ("MSET a 2 t/new 2", true),
    ("COPY a t/new", true),
    ("COPY t/0 c REPLACE", false),
    ("EXPIRE t/list 9000", false),
    ("DEL t/0 t/new", false),
    ("EVAL return(redis.call(unpack(ARGV))) 1 z SET t/new 1", true),
    ("EVAL return(redis.call(unpack(ARGV))) 1 z SET z 1", false),
    ("EVAL return(redis.call(unpack(ARGV))) 1 t/list LPOP t/list", false),
    ("MULTI", false),
    ("INCR a", false),
    ("INCR t/new", false),
    ("EXEC", true),
    ("MULTI", false),
    ("DEL t/0", false),
    ("INCR d", false),
    ("EXEC", false),
    ("SELECT 15", false),
    ("HSET t/new f v", true),
    ("HSET z f v", false),
    ("SELECT 0", false),
];

fn redis_refuses_only_the_tenant(redis: &mut Connection) -> Result<()> {
    let packed: Vec<u8> = COMMANDS.iter().flat_map(|(line, _)| command(line).get_packed_command()).collect();
    redis.send_packed_command(&packed)?;
    for (line, is_refused) in COMMANDS {
        let reply = redis.recv_response()?;
        let is_expected = match &reply {
            redis::Value::ServerError(error) => {
                *is_refused && error.code() == "OOM" && format!("{error:?}").contains(REFUSAL)
            }
            _ => !is_refused,
        };
        ensure!(is_expected, "{line} got {reply:?}");
    }
    assert_eq!(command("MGET a t/new").query::<(u8, Option<u8>)>(redis)?, (1, None));
    Ok(())
}

async fn grpc_refuses_the_tenant(cluster: &Cluster, client: &Client) -> Result<()> {
    let put = client.put("t/new", "1").await;
    let expiring = client.put_expiring("t/new", "1", Expiry::After(Duration::from_secs(9000))).await;
    let across_shards = client.write(Batch::new().put("b", "1").put("t/new", "1")).await;
    for result in [put, expiring, across_shards] {
        let is_refused = matches!(&result, Err(error @ Error::Refused { .. }) if error.to_string().contains(REFUSAL));
        ensure!(is_refused, "{result:?}");
    }
    ensure!(client.get("b").await?.is_none(), "a part of a refused batch was written");

    let file = cluster.directory().join("records.csv");
    std::fs::write(&file, "key,value\nt/new,1\n")?;
    let output = cluster.thermoctl(&["import"]).arg(file).output()?;
    ensure!(!output.status.success() && format!("{output:?}").contains(REFUSAL), "{output:?}");
    Ok(())
}

/// Waits until both shards refuse the tenant, or both accept it.
fn until_refused(cluster: &Cluster, is_refused: bool) -> Result<()> {
    until(if is_refused { "the tenant is refused" } else { "the tenant is accepted" }, || {
        for line in ["SET t/0 1", "SET t/probe 1"] {
            match command(line).exec(&mut cluster.connect(NODES[0])?) {
                Ok(()) => ensure!(!is_refused, "{line} is accepted"),
                Err(error) => ensure!(is_refused && error.to_string().contains(REFUSAL), "{line} got {error}"),
            }
        }
        Ok(())
    })
}

/// The engine's regular reclaim waits for a pause in the writes.
async fn keep_writing(client: Client) -> Result<()> {
    loop {
        client.put("neighbour", "1").await?;
        client.put("zone", "1").await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_over_its_quota_is_refused_by_name_while_others_write_and_recovers_by_deleting() -> Result<()> {
    let cluster = Cluster::start(spec().redis())?;
    cluster.split(&key("t/", RECORDS / 2))?;
    let client = cluster.client().await?;
    let neighbour = tokio::spawn(keep_writing(client.clone()));
    fill(&mut cluster.connect(NODES[0])?, "RPUSH t/list", "e#", 300)?;
    write(&client, "t/", 0..RECORDS).await?;
    // The flood evicts the tenant's records. Neither shard's part exceeds the quota alone.
    write(&client, "flood/", 0..48 * MIB).await?;
    let rules = json!([{"name": "tenant", "prefix": "t/", "maxSize": "6Mi"}, {"name": "vip", "prefix": "t/vip/"}]);
    set_rules(&cluster, &rules)?;
    until_condition(&cluster, "QuotaExceeded", &["tenant"])?;
    until_refused(&cluster, true)?;
    for node in NODES {
        redis_refuses_only_the_tenant(&mut cluster.connect(node)?).context(node)?;
    }
    Box::pin(grpc_refuses_the_tenant(&cluster, &client)).await?;

    for first in (0..RECORDS).step_by(MIB) {
        let even = (first..first + MIB).step_by(2);
        client.write(even.fold(Batch::new(), |batch, number| batch.delete(key("t/", number)))).await?;
    }
    until_rule(&cluster, "tenant", "has shrunk", |rule| rule["usedBytes"].as_u64().is_some_and(|used| used < 5 << 20))?;
    until_condition(&cluster, "WithinLimits", &[])?;
    until_refused(&cluster, false)?;
    verify(&client, "t/", (1..RECORDS).step_by(62)).await?;

    // The quota is soft, so one write can take the tenant far over it.
    client.write((0..4 * MIB).fold(Batch::new(), |batch, number| batch.put(key("t/x", number), value(number)))).await?;
    until_refused(&cluster, true)?;
    set_rules(&cluster, &json!([]))?;
    until_refused(&cluster, false)?;
    neighbour.abort();
    let ended = neighbour.await;
    ensure!(ended.as_ref().is_err_and(tokio::task::JoinError::is_cancelled), "the neighbour failed: {ended:?}");
    cluster.finish()
}
