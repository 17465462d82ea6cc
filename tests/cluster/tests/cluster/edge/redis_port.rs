//! The Redis port of an edge.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::{sleep, spawn};

use serde_json::json;
use thermocline_faults::Flow;
use thermocline_harness::{ADMIN, Spec, password, until};

use super::*;
use crate::redis_port::{Connection, connect, plaintext, tls};

/// Repeats a read until the cache answers it, and returns that reply.
fn cached<S: Read + Write>(
    hits: impl Fn() -> Result<f64>,
    client: &mut Connection<S>,
    command: &str,
) -> Result<String> {
    until("the cache answers", || {
        let (before, reply) = (hits()?, client.call(command)?);
        ensure!(hits()? > before, "{command} was forwarded, and returned {reply}");
        Ok(reply)
    })
}

fn reads_match_those_of_an_active_node(edge: &Edge, active: &mut Connection<TcpStream>) -> Result<()> {
    let long = format!("RPUSH long{}", " x".repeat(500));
    active.pipeline(&format!("MSET a 1 z 2; HSET h f v; SADD s m; ZADD rank 1.5 m; RPUSH l 1 2; {long}"))?;
    let mut client = connect(edge.redis)?;
    let reads = "GET a; MGET a none z; HGETALL h; SMEMBERS s; ZSCORE rank m; LRANGE l 0 -1; LLEN long; GET h; TTL a";
    for hello in ["HELLO 3", "HELLO 2"] {
        client.call(hello)?;
        active.call(hello)?;
        for read in reads.split("; ") {
            assert_eq!(cached(|| edge.metric(HITS), &mut client, read)?, active.call(read)?, "{hello}: {read}");
        }
    }
    client.check(&[("LINDEX long 400", "x"), ("SELECT 3", "OK"), ("GET a", "nil"), ("HSET h f old", "1")])?;
    assert_eq!(cached(|| edge.metric(HITS), &mut client, "HGET h f")?, "old");
    active.pipeline("SELECT 3; HSET h f new; SELECT 0")?;
    until_caught_up(edge)?;
    assert_eq!(cached(|| edge.metric(HITS), &mut client, "HGET h f")?, "new");

    client.check(&[("SET brief 1 EX 5", "OK")])?;
    let ttl: u64 = cached(|| edge.metric(HITS), &mut client, "PTTL brief")?.parse()?;
    assert!(ttl <= 5000, "{ttl}");
    until("the key has expired", || {
        ensure!(active.pipeline("SELECT 3; EXISTS brief; SELECT 0")?[1] == "0", "it exists");
        Ok(())
    })?;
    client.check(&[("GET brief", "nil")])
}

fn a_connection_reads_its_own_writes(edge: &Edge) -> Result<()> {
    let mut client = connect(edge.redis)?;
    for (write, value) in [
        ("SET a 5", "5"),
        ("MULTI; INCR a; INCR z; EXEC", "6"),
        (r#"EVAL "return redis.call('incr', 'a')" 0"#, "7"),
        ("FLUSHDB", "nil"),
    ] {
        cached(|| edge.metric(HITS), &mut client, "GET a")?;
        client.pipeline(write)?;
        client.check(&[("GET a", value)])?;
    }
    let counts = Vec::from_iter((2..402).map(|position: u32| (position / 2).to_string()));
    assert_eq!(client.pipeline(&"INCR a; GET a; ".repeat(200))?, counts);
    let large = "v".repeat(1 << 20);
    client.check(&[(&format!("SET a {large}"), "OK"), ("GET a", &large)])
}

fn the_session_keeps_its_state(edge: &Edge, active: &mut Connection<TcpStream>) -> Result<()> {
    let mut client = connect(edge.redis)?;
    cached(|| edge.metric(HITS), &mut client, "GET w")?;
    client.check(&[("WATCH w", "OK")])?;
    active.check(&[("SET w 1", "OK")])?;
    let hits = edge.metric(HITS)?;
    client.check(&[("GET w", "1"), ("MULTI", "OK"), ("GET w", "QUEUED"), ("EXEC", "nil")])?;
    assert_eq!(edge.metric(HITS)?, hits);

    cached(|| edge.metric(HITS), &mut client, "GET w")?;
    client.0.write_all(b"CLIENT REPLY SKIP\r\nGET w\r\nBLPOP jobs 0\r\nGET w\r\n")?;
    active.check(&[("RPUSH jobs one", "1")])?;
    assert_eq!([client.receive()?, client.receive()?], ["jobs one", "1"]);

    client.check(&[("SUBSCRIBE news", "subscribe news 1"), ("GET w", "ERR")])?;
    active.check(&[("PUBLISH news hello", "1")])?;
    assert_eq!(client.receive()?, "message news hello");
    drop(client);
    until("the session has ended", || active.check(&[("PUBLISH news hello", "0")]))
}

/// Their input exceeds what the sessions read ahead by more than the window of their HTTP/2 connection.
fn blocked_pipelines_stall_nobody(cluster: &Cluster, edge: &Edge, active: &mut Connection<TcpStream>) -> Result<()> {
    let received = || cluster.total("thermocline_redis_received_bytes_total");
    let (before, address, filler) = (received()?, edge.redis, "x".repeat(10_000));
    let pipelines = vec![format!("BLPOP gate 0; {}", format!("ECHO {filler}; ").repeat(250)); 5];
    let blocked = Vec::from_iter(pipelines.into_iter().map(|all| spawn(move || connect(address)?.pipeline(&all))));
    until("the sessions have read ahead", || {
        let bytes = received()? - before;
        ensure!(bytes > 4e6, "they have read {bytes} bytes");
        Ok(())
    })?;
    connect(address)?.check(&[(&format!("SET other {}", filler.repeat(200)), "OK")])?;
    until_caught_up(edge)?;
    active.check(&[("RPUSH gate 1 2 3 4 5", "5")])?;
    for client in blocked {
        let Ok(replies) = client.join() else { anyhow::bail!("a client has panicked") };
        assert_eq!(replies?.iter().filter(|reply| **reply == filler).count(), 250);
    }
    Ok(())
}

fn a_failover_closes_connections_and_keeps_the_cache(network: &Network, edge: &Edge) -> Result<()> {
    for survivor in &network.0[..2] {
        let mut client = connect(edge.redis)?;
        cached(|| edge.metric(HITS), &mut client, "GET w")?;
        network.set(Rule::Refuse);
        assert_eq!(client.0.read(&mut [0])?, 0, "the connection is closed");
        let refusal = connect(edge.redis)?.receive()?;
        assert!(refusal.starts_with("TRYAGAIN the edge"), "{refusal}");
        survivor.set(Rule::PASS);
        until_caught_up(edge)?;
        until("a new connection works", || connect(edge.redis)?.check(&[("PING", "PONG")]))?;
    }
    assert_eq!(edge.metric("thermocline_edge_resyncs_total")?, 0.0);
    Ok(())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_distant_edge_serves_redis_within_its_bound() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().paused())?;
    cluster.until_features_are_enabled()?;
    cluster.split("m")?;
    let network = Network::to(&cluster).await?;
    network.set(Rule::both(Flow::Delay(Duration::from_millis(50))));
    let (edge, mut active) = (Edge::start(&cluster, &network.addresses(), "1Mi")?, plaintext(&cluster, "main-0")?);
    reads_match_those_of_an_active_node(&edge, &mut active)?;
    a_connection_reads_its_own_writes(&edge)?;
    the_session_keeps_its_state(&edge, &mut active)?;
    blocked_pipelines_stall_nobody(&cluster, &edge, &mut active)?;
    a_failover_closes_connections_and_keeps_the_cache(&network, &edge)?;

    let mut client = connect(edge.redis)?;
    cached(|| edge.metric(HITS), &mut client, "GET w")?;
    network.set(Rule::CUT);
    active.check(&[("SET w 2", "OK")])?;
    sleep(Duration::from_secs(1));
    assert_eq!(client.call("GET w").ok(), None, "an edge that is cut off answered beyond its bound");
    network.set(Rule::PASS);
    until("a new connection works", || connect(edge.redis)?.check(&[("GET w", "2")]))?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_cached_redis_read_needs_tls_a_login_and_a_permission() -> Result<()> {
    let pool = json!({"layer": "Edge", "region": "eu", "replicas": 1, "redisMaxStaleness": "1h"});
    let cluster = Cluster::start(Spec::default().redis().secured().object("StoragePool", "edge", pool))?;
    let (hits, status) = (|| cluster.metric("edge-3", HITS), cluster.run(&["local", "status"])?.to_string());
    assert!(status.contains(&cluster.redis("edge-3")?.to_string()), "{status}");
    cluster.add_user("app", json!([{"prefix": "app/", "access": "Read"}]))?;
    let login = format!("AUTH app {}", password("app"));
    let mut client = tls(&cluster, "edge-3")?;
    client.check(&[(&format!("AUTH {ADMIN} {}", password(ADMIN)), "OK"), ("MSET app/a 1 secret 2", "OK")])?;
    assert_eq!(cached(hits, &mut client, "MGET app/a secret")?, "1 2");

    plaintext(&cluster, "edge-3")?
        .check(&[(&login, "WRONGPASS the cluster requires TLS;"), ("GET app/a", "NOAUTH")])?;
    client.check(&[("RESET", "RESET"), ("GET app/a", "NOAUTH"), (&login, "OK")])?;
    assert_eq!(cached(hits, &mut client, "GET app/a")?, "1");
    client.check(&[("GET secret", "NOPERM"), ("MGET app/a secret", "NOPERM"), ("DEL app/a", "NOPERM")])?;

    cluster.apply("StorageUser", "app", json!({"permissions": [{"prefix": "other/", "access": "Read"}]}))?;
    assert_eq!(client.0.read(&mut [0])?, 0, "the connection is closed");
    cluster.finish()
}
