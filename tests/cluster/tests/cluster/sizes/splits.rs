//! Automatic splits keep together the keys that scripts use together.

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand_chacha::ChaCha8Rng;
use redis::{Connection, cmd};
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1::StatusRequest;
use thermocline_proto::v1::admin_client::AdminClient;

/// As BullMQ does, it builds the key of a job from a prefix. Only the counter is declared.
const ADD_JOB: &str = "local id = redis.call('INCR', KEYS[1])
    redis.call('HSET', ARGV[1] .. id, 'data', ARGV[2])
    redis.call('LPUSH', ARGV[1] .. 'wait', id)";
const VALUE_BYTES: usize = 64 << 10;

fn add_job(redis: &mut Connection, prefix: &str, data: &str) -> Result<()> {
    Ok(cmd("EVAL").arg(ADD_JOB).arg(1).arg(format!("{prefix}id")).arg(prefix).arg(data).exec(redis)?)
}

/// Overfills a shard with three parts of 20, 60 and 20 %, of which `add` writes the second. Its prefix must stay in one shard.
fn a_split_by_size_spares(prefix: &str, add: impl Fn(&mut Connection, usize, &str) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().pool(json!({"replication": {"shardSize": "4Mi"}})))?;
    let (mut redis, mut random) = (cluster.connect(NODES[2])?, ChaCha8Rng::seed_from_u64(1));
    let shards = cluster.settled_shards()?.len();
    for number in 0..180 {
        let value = Alphanumeric.sample_string(&mut random, VALUE_BYTES);
        match number % 5 {
            0 => cmd("SET").arg(format!("app{number}")).arg(value).exec(&mut redis)?,
            1 => cmd("SET").arg(format!("user{number}")).arg(value).exec(&mut redis)?,
            _ => add(&mut redis, number, &value)?,
        }
    }
    until("the shard has split", || {
        ensure!(cluster.settled_shards()?.len() > shards, "it has not");
        Ok(())
    })?;
    assert_eq!(cluster.shard_of(&format!("{prefix}0"))?.id, cluster.shard_of(&format!("{prefix}z"))?.id);
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_split_by_size_spares_a_queue_in_the_middle_of_the_shard() -> Result<()> {
    a_split_by_size_spares("bull:mail:", |redis, _, data| add_job(redis, "bull:mail:", data))
}

#[suite::long]
#[test]
fn a_split_by_size_spares_a_hash_tag_in_the_middle_of_the_shard() -> Result<()> {
    a_split_by_size_spares("cart:{7}:", |redis, number, data| {
        Ok(cmd("SET").arg(format!("cart:{{7}}:{number}")).arg(data).exec(redis)?)
    })
}

/// A split by load takes minutes of thousands of requests a second, so this checks what the planner is told.
#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_keys_for_a_split_by_load_lie_between_busy_queues() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let mut redis = cluster.connect(NODES[2])?;
    for number in 0..600 {
        add_job(&mut redis, if number % 10 == 0 { "bull:sms:" } else { "bull:mail:" }, "data")?;
    }
    eventually("the leader reports the load of the queue", async || {
        let mut admin = AdminClient::new(cluster.channel(cluster.admin(&cluster.shard_of("bull")?.leader)?)?);
        let status =
            admin.status(StatusRequest::default()).await?.into_inner().message().await?.context("no status")?;
        let keys: Vec<_> = status.shards.into_iter().flat_map(|shard| shard.split_keys).collect();
        let load_at = |key: &str| keys.iter().find(|found| found.key == key).map(|found| found.divided_load);
        let divided = load_at("bull:mail:id").flatten().with_context(|| format!("{keys:?}"))?;
        ensure!(divided > 0.8 && load_at("bull:mail;") == Some(None), "{keys:?}");
        Ok(())
    })
    .await?;
    cluster.finish()
}
