//! Large collections and values on nodes with 512 MiB of memory.

use std::collections::HashMap;

use anyhow::Result;
use serde_json::json;
use thermocline_harness::{Cluster, Spec};

use super::{Client, concurrently, start};

fn start_small_nodes() -> Result<Cluster> {
    start(Spec::default().pool(json!({"resources": {"limits": {"memory": "512Mi"}}})))
}

/// Adds the pairs `0 item:0`, `1 item:1` and so on.
fn fill(client: &mut Client, command: &str, key: &str, len: u32) -> Result<()> {
    let pairs: Vec<_> = (0..len).map(|number| (number, format!("item:{number}"))).collect();
    Ok(pairs.chunks(5000).try_for_each(|pairs| client.run((command, key, pairs)))?)
}

#[suite::long]
#[test]
fn a_hash_of_300000_fields_is_swapped_across_shards_and_read_whole() -> Result<()> {
    let cluster = start_small_nodes()?;
    let mut client = Client::connect(&cluster, 0)?;
    client.run(("HSET", "live", "old", 1))?;
    fill(&mut client, "HSET", "new", 300_000)?;
    assert_eq!(client.query::<HashMap<u32, String>>(("HGETALL", "new"))?.len(), 300_000);
    redis::pipe().atomic().del("live").rename("new", "live").exec(&mut client.0)?;
    for node in 0..3 {
        let fields: HashMap<u32, String> = Client::connect(&cluster, node)?.query(("HGETALL", "live"))?;
        assert_eq!(fields.iter().filter(|(field, value)| **value == format!("item:{field}")).count(), 300_000);
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn one_command_removes_150000_members() -> Result<()> {
    let cluster = start_small_nodes()?;
    let mut client = Client::connect(&cluster, 0)?;
    fill(&mut client, "ZADD", "leaderboard", 310_000)?;
    assert_eq!(client.query::<u32>(("ZREMRANGEBYSCORE", "leaderboard", 1, 150_000))?, 150_000);
    assert_eq!(client.query::<Vec<String>>(("ZRANGE", "leaderboard", 0, 1))?, ["item:0", "item:150001"]);
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_limit_discards_the_whole_block() -> Result<()> {
    let cluster = start_small_nodes()?;
    let mut client = Client::connect(&cluster, 0)?;
    client.run(("SET", "live", "kept"))?;
    // These keys are too long to have chunk records.
    for key in ["large", "new"].map(|start| format!("{start:k<4096}")) {
        redis::pipe().cmd("MULTI").del("live").setrange(key, 100 << 20, "x").exec(&mut client.0)?;
        let refusal = client.error("EXEC");
        assert!(refusal.contains("8 MiB"), "{refusal}");
        assert_eq!(client.query::<String>(("GET", "live"))?, "kept");
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn many_clients_with_large_values_are_not_refused() -> Result<()> {
    let cluster = start_small_nodes()?;
    concurrently(&cluster, 48, |number, mut client| {
        let (key, value) = (format!("{}:{number}", ["a", "n"][number % 2]), vec![number as u8; 2 << 20]);
        for _ in 0..2 {
            client.run(("SET", &key, &value))?;
            assert!(client.query::<Vec<u8>>(("GET", &key))? == value);
        }
        Ok(())
    })?;
    cluster.finish()
}
