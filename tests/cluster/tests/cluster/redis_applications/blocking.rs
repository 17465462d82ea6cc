use anyhow::{Result, ensure};
use redis::Value;
use thermocline_harness::{Cluster, NODES, Spec, until};

use super::{Client, concurrently, start};

fn until_blocked(cluster: &Cluster, per_node: usize) -> Result<()> {
    until("the clients are blocked", || {
        for node in 0..NODES.len() {
            let info: String = Client::connect(cluster, node)?.query(("INFO", "clients"))?;
            ensure!(info.contains(&format!("blocked_clients:{per_node}\r")), "{info}");
        }
        Ok(())
    })
}

#[suite::slow]
#[test]
fn waiters_on_all_nodes_get_one_element_each_after_a_split_and_a_leader_change() -> Result<()> {
    const WAITERS: usize = 9;
    let waits =
        ["BLPOP a:empty n:list 0", "BZPOPMIN n:zset 0", "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS n:stream >"];
    let cluster = start(Spec::default().paused())?;
    Client::connect(&cluster, 0)?.run(("XGROUP", "CREATE", "n:stream", "g", "$", "MKSTREAM"))?;
    let replies = concurrently(&cluster, WAITERS + 1, |number, mut client| {
        if let Some(wait) = waits.get(number / NODES.len()) {
            return Ok(format!("{:?}", client.query::<Value>(wait.split(' ').collect::<Vec<_>>())?));
        }
        until_blocked(&cluster, waits.len())?;
        cluster.split("n:m")?;
        cluster.move_leader("n:list")?;
        client.run(("RPUSH", "n:list", "job0", "job1", "job2"))?;
        client.run(("ZADD", "n:zset", 1, "job3", 2, "job4", 3, "job5"))?;
        for job in ["job6", "job7", "job8"] {
            client.run(("EVAL", "redis.call('XADD', 'n:stream', '*', 'name', ARGV[1])", 0, job))?;
        }
        Ok(String::new())
    })?;
    for job in 0..WAITERS {
        assert_eq!(replies.concat().matches(&format!("job{job}")).count(), 1, "{replies:?}");
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn keyspace_events_reach_a_subscriber_on_another_node() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let (mut listener, mut writer) = (Client::connect(&cluster, 0)?, Client::connect(&cluster, 1)?);
    listener.run(("CONFIG", "SET", "notify-keyspace-events", "KA"))?;
    let mut subscription = listener.0.as_pubsub();
    subscription.subscribe("__keyspace@2__:session")?;
    writer.run(("SELECT", 2))?;
    writer.run(("SET", "session", "value", "PX", 500))?;
    for event in ["set", "expire", "expired"] {
        assert_eq!(subscription.get_message()?.get_payload::<String>()?, event);
    }
    drop(subscription);
    cluster.finish()
}
