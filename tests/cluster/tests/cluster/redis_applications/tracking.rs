//! Client-side caching.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use redis::{Parser, PushKind, Value, from_redis_value};
use thermocline_client::KeyRange;
use thermocline_harness::{Cluster, Edge, NODES, Spec, until};

use super::{Client, start};
use crate::redis_port::plaintext;

/// A RESP3 connection with a cache of strings.
struct Caching {
    stream: TcpStream,
    parser: Parser,
    cache: BTreeMap<String, Option<String>>,
    flushes: usize,
}

impl Caching {
    fn connect(address: SocketAddr, options: &str) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut client = Self { stream, parser: Parser::new(), cache: BTreeMap::new(), flushes: 0 };
        client.call("HELLO 3")?;
        ensure!(client.call(&format!("CLIENT TRACKING ON {options}"))? == Value::Okay, "tracking is refused");
        Ok(client)
    }

    /// Applies the invalidations that precede the reply.
    fn call(&mut self, command: &str) -> Result<Value> {
        self.stream.write_all(format!("{command}\r\n").as_bytes())?;
        loop {
            match self.parser.parse_value(&mut self.stream)? {
                Value::Push { kind: PushKind::Invalidate, mut data } => match data.remove(0) {
                    Value::Nil => (self.flushes, self.cache) = (self.flushes + 1, BTreeMap::new()),
                    names => {
                        let names: Vec<String> = from_redis_value(names)?;
                        self.cache.retain(|name, _| !names.contains(name));
                    }
                },
                reply => return Ok(reply),
            }
        }
    }

    fn get(&mut self, name: &str) -> Result<Option<String>> {
        self.call("PING")?;
        if !self.cache.contains_key(name) {
            let value = from_redis_value(self.call(&format!("GET {name}"))?.extract_error()?)?;
            self.cache.insert(name.to_owned(), value);
        }
        Ok(self.cache[name].clone())
    }

    fn until_value(&mut self, name: &str, expected: Option<&str>) -> Result<()> {
        until(&format!("{name} is {expected:?}"), || match self.get(name)? {
            value if value.as_deref() == expected => Ok(()),
            value => bail!("the cache has {value:?}"),
        })
    }
}

fn on_every_node(cluster: &Cluster, options: &[&str]) -> Result<Vec<Caching>> {
    let connect = |(node, options): (&&str, &&str)| Caching::connect(cluster.redis(node)?, options);
    NODES.iter().flat_map(|node| options.iter().map(move |options| (node, options))).map(connect).collect()
}

fn until_all(clients: &mut [Caching], name: &str, expected: Option<&str>) -> Result<()> {
    clients.iter_mut().try_for_each(|client| client.until_value(name, expected))
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_through_every_node_and_api_invalidate_the_caches_of_all_nodes() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let (grpc, mut clients) = (cluster.client().await?, on_every_node(&cluster, &["", "BCAST PREFIX a PREFIX n"])?);
    until_all(&mut clients, "a", None)?;
    for (number, value) in ["0", "1", "2"].into_iter().enumerate() {
        Client::connect(&cluster, number)?.run(("MSET", "a", value, "n", value))?;
        until_all(&mut clients, "a", Some(value))?;
        until_all(&mut clients, "n", Some(value))?;
    }
    let mut writer = Client::connect(&cluster, 0)?;
    writer.run(("EVAL", "redis.call('INCR', 'a') redis.call('INCR', 'n')", 0))?;
    until_all(&mut clients, "n", Some("3"))?;
    grpc.put("a", "grpc").await?;
    until_all(&mut clients, "a", Some("grpc"))?;
    writer.run(("SET", "a", "brief", "PX", 1500))?;
    until_all(&mut clients, "a", None)?;
    grpc.delete_range(&KeyRange::prefix("n")).await?;
    until_all(&mut clients, "n", None)?;

    let file = cluster.directory().join("records.jsonl");
    std::fs::write(&file, r#"{"key": "n", "value": "imported"}"#)?;
    cluster.run(&["import", &file.display().to_string()])?;
    until_all(&mut clients, "n", Some("imported"))?;
    writer.run("FLUSHALL")?;
    until_all(&mut clients, "n", None)?;

    // Flushes alone would pass all of the above.
    for client in &mut clients {
        until("a write invalidates only its own key", || {
            writer.run(("DEL", "a"))?;
            client.until_value("a", None)?;
            client.get("n")?;
            let flushes = client.flushes;
            writer.run(("SET", "a", "last"))?;
            client.until_value("a", Some("last"))?;
            ensure!(client.cache.contains_key("n") && client.flushes == flushes, "n is invalidated");
            Ok(())
        })?;
    }

    let id = plaintext(&cluster, NODES[1])?.call("CLIENT ID")?;
    assert_ne!(id.parse::<u64>()? >> 32, writer.query::<u64>(("CLIENT", "ID"))? >> 32);
    drop(clients);
    until("no node follows the feed", || {
        ensure!(cluster.total("thermocline_watch_streams")? == 0.0, "a watch is open");
        Ok(())
    })?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn no_cache_stays_stale_through_splits_failovers_and_a_restore() -> Result<()> {
    const NAMES: [&str; 4] = ["a", "i", "n", "x"];
    let cluster = start(Spec::default().paused())?;
    let leader = cluster.shard_of("n")?.leader;
    let survivors = || NODES.into_iter().filter(|node| *node != leader);
    let mut clients = survivors().map(|node| Caching::connect(cluster.redis(node)?, "")).collect::<Result<Vec<_>>>()?;
    let mut writer = Client(cluster.connect(survivors().next().unwrap())?);
    let faults: [&dyn Fn() -> Result<()>; 3] = [&|| cluster.split("p"), &|| cluster.move_leader("a"), &|| {
        cluster.kill(&leader)?;
        cluster.settled_shards().map(drop)
    }];
    for fault in faults {
        let is_over = &AtomicBool::new(false);
        let running = || NAMES.into_iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        std::thread::scope(|scope| {
            // A command may fail during the fault.
            scope.spawn(|| running().for_each(|name| drop(writer.run(("INCR", name)))));
            for client in &mut clients {
                scope.spawn(move || running().for_each(|name| drop(client.get(name))));
            }
            let result = fault();
            is_over.store(true, Ordering::Relaxed);
            result
        })?;
        for name in NAMES {
            let value: Option<String> = writer.query(("GET", name))?;
            until_all(&mut clients, name, value.as_deref())?;
        }
    }

    writer.run(("SET", "n", "saved"))?;
    cluster.run(&["backup", &cluster.repository()])?;
    writer.run(("DEL", "n"))?;
    until_all(&mut clients, "n", None)?;
    cluster.run(&["restore", &cluster.repository(), "--replace", "--yes"])?;
    until_all(&mut clients, "n", Some("saved"))?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_node_that_is_cut_off_flushes_the_caches_of_its_clients() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let mut client = Caching::connect(cluster.redis(NODES[0])?, "")?;
    client.get("a")?;
    NODES[1..].iter().try_for_each(|node| cluster.pause(node))?;
    until("the cache is empty", || {
        client.call("PING")?;
        ensure!(client.cache.is_empty(), "it has its key");
        Ok(())
    })?;
    NODES[1..].iter().try_for_each(|node| cluster.resume(node))?;
    client.until_value("a", None)?;
    Client::connect(&cluster, 1)?.run(("SET", "a", 1))?;
    client.until_value("a", Some("1"))?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_tracking_client_of_an_edge_bypasses_its_cache() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let edge = Edge::start(&cluster, &[cluster.kv(NODES[0])?], "1Mi")?;
    let (mut client, mut writer) = (Caching::connect(edge.redis, "")?, Client::connect(&cluster, 1)?);
    let mut other = crate::redis_port::connect(edge.redis)?;
    for value in ["1", "2", "3"] {
        writer.run(("SET", "a", value))?;
        until("the edge has the value", || other.check(&[("GET a", value)]))?;
        client.until_value("a", Some(value))?;
    }
    let redirect = format!("CLIENT TRACKING ON REDIRECT {}", other.call("CLIENT ID")?);
    assert!(format!("{:?}", client.call(&redirect)?).contains("must subscribe"));
    other.check(&[("SUBSCRIBE __redis__:invalidate", "subscribe")])?;
    assert_eq!(client.call(&redirect)?, Value::Okay);
    client.call("GET n")?;
    writer.run(("SET", "n", 1))?;
    assert!(other.receive()?.starts_with("message __redis__:invalidate"));
    cluster.finish()
}
