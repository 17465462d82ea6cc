//! The Redis listener of a cluster: what spans nodes or shards, and its security.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use redis::Value;
use serde_json::json;
use thermocline_harness::{ADMIN, CLUSTER, Cluster, Spec, password, until};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, crypto};

const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];

pub(crate) struct Connection<S>(pub(crate) S, redis::Parser);

pub(crate) fn plaintext(cluster: &Cluster, node: &str) -> Result<Connection<TcpStream>> {
    connect(cluster.redis(node)?)
}

pub(crate) fn connect(address: SocketAddr) -> Result<Connection<TcpStream>> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    Ok(Connection(stream, redis::Parser::new()))
}

pub(crate) fn tls(cluster: &Cluster, node: &str) -> Result<Connection<StreamOwned<ClientConnection, TcpStream>>> {
    tls_named(cluster, node, "localhost")
}

#[allow(deprecated, reason = "ring is the only TLS provider in the build")]
pub(crate) fn tls_named(
    cluster: &Cluster,
    node: &str,
    name: &'static str,
) -> Result<Connection<StreamOwned<ClientConnection, TcpStream>>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(cluster.ca_file())? {
        roots.add(certificate?)?;
    }
    let config = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    let Connection(stream, parser) = plaintext(cluster, node)?;
    Ok(Connection(StreamOwned::new(ClientConnection::new(Arc::new(config), name.try_into()?)?, stream), parser))
}

impl<S: Read + Write> Connection<S> {
    pub(crate) fn call(&mut self, command: &str) -> Result<String> {
        self.0.write_all(&redis::Cmd::new().arg(command.split(' ').collect::<Vec<_>>()).get_packed_command())?;
        self.receive()
    }

    /// Sends commands that are separated by `; ` in one write.
    pub(crate) fn pipeline(&mut self, commands: &str) -> Result<Vec<String>> {
        let commands = commands.split_terminator("; ");
        self.0.write_all(commands.clone().flat_map(|command| [command, "\r\n"]).collect::<String>().as_bytes())?;
        commands.map(|_| self.receive()).collect()
    }

    pub(crate) fn receive(&mut self) -> Result<String> {
        Ok(words(&self.1.parse_value(&mut self.0)?))
    }

    /// Checks that each reply starts with these words.
    pub(crate) fn check(&mut self, exchanges: &[(&str, &str)]) -> Result<()> {
        for (command, expected) in exchanges {
            let reply = self.call(command)? + " ";
            ensure!(reply.starts_with(&format!("{expected} ")), "{command:.80} returned {reply:.200}");
        }
        Ok(())
    }
}

fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::SimpleString(text) => text.clone(),
        Value::Int(number) => number.to_string(),
        Value::Okay => "OK".to_owned(),
        Value::ServerError(error) => format!("{} {}", error.code(), error.details().unwrap_or_default()),
        other => format!("{other:?}"),
    }
}

#[test]
fn the_cluster_command_announces_the_configured_host_or_is_disabled() -> Result<()> {
    let spec = Spec::default().single_node().redis();
    let cluster = Cluster::start(spec.cluster(json!({"redisCluster": {"announcedHost": "cache.test"}})))?;
    let (mut node, port) = (plaintext(&cluster, NODES[0])?, cluster.redis(NODES[0])?.port());
    node.check(&[("CLUSTER SLOTS", &format!("0 16383 cache.test {port}")), ("SET a 1", "OK")])?;
    ensure!(node.call("CLUSTER NODES")?.contains(&format!(" cache.test:{port}@")));
    ensure!(node.call("CLUSTER SHARDS")?.contains("endpoint cache.test"));

    cluster.apply("StorageCluster", CLUSTER, json!({"redisCluster": {"enabled": false}}))?;
    until("CLUSTER is disabled", || {
        let disabled = "ERR This instance has cluster support disabled";
        plaintext(&cluster, NODES[0])?.check(&[("CLUSTER INFO", disabled), ("CLUSTER SLOTS", disabled), ("GET a", "1")])
    })?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hot_counter_gives_each_number_to_one_client() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    let count = |mut connection: Connection<TcpStream>| -> Result<Vec<usize>> {
        (0..40).map(|_| Ok(connection.call("INCR hot")?.parse()?)).collect()
    };
    let mut clients = Vec::new();
    for node in NODES.iter().cycle().take(24) {
        let connection = plaintext(&cluster, node)?;
        clients.push(tokio::task::spawn_blocking(move || count(connection)));
    }
    let mut numbers = Vec::new();
    for client in clients {
        numbers.extend(client.await??);
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=960).collect::<Vec<_>>());
    cluster.move_leader("hot")?;
    plaintext(&cluster, NODES[0])?.check(&[("INCR hot", "961")])?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_a_sharded_cluster_act_as_one_server() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let mut nodes = NODES.iter().map(|node| plaintext(&cluster, node)).collect::<Result<Vec<_>>>()?;

    let client = cluster.client().await?;
    client.put("a", "41").await?;
    nodes[0].check(&[("MULTI", "OK"), ("INCR a", "QUEUED"), ("SET z 1 EX 1000", "QUEUED"), ("EXEC", "42 OK")])?;
    assert_eq!(client.get("z").await?.map(|record| record.value), Some("1".into()));
    nodes[1].check(&[("MGET a z", "42 1"), ("PERSIST z", "1"), ("WATCH z", "OK")])?;
    client.put("z", "2").await?;
    nodes[1].check(&[("MULTI", "OK"), ("INCR a", "QUEUED"), ("EXEC", "nil")])?;

    let (members, largest) = ((0..300).map(|member| format!(" {member}")).collect::<String>(), "v".repeat(8 << 20));
    nodes[2].check(&[(&format!("SADD b{members}"), "300"), ("RENAME b n", "OK"), ("SISMEMBER n 299", "1")])?;
    nodes[2]
        .check(&[(&format!("SET c {largest}"), "OK"), (&format!("RPUSH d {largest}v"), "ERR an argument exceeds")])?;
    nodes.iter_mut().try_for_each(|node| node.check(&[("GET c", &largest), ("DBSIZE", "4")]))?;
    assert_eq!(scan_in_turn(&mut nodes)?, ["a", "c", "n", "z"]);
    nodes[0].check(&[("FLUSHALL", "OK"), ("DBSIZE", "0")])?;
    assert!(cluster.metric("main-0", r#"thermocline_redis_command_duration_seconds_count{kind="write"}"#)? >= 2.0);

    nodes[1].check(&[("SUBSCRIBE news", "subscribe news 1"), ("SSUBSCRIBE news", "ssubscribe news 1")])?;
    nodes[2].check(&[("PSUBSCRIBE n*", "psubscribe n* 1")])?;
    nodes[0].check(&[
        ("PUBSUB CHANNELS", "news"),
        ("PUBSUB NUMPAT", "1"),
        ("PUBLISH news a", "2"),
        ("SPUBLISH news b", "1"),
    ])?;
    assert_eq!(nodes[2].receive()?, "pmessage n* news a");
    cluster.pause("main-2")?;
    nodes[0].check(&[("PUBLISH news c", "1")])?;
    for expected in ["message news a", "smessage news b", "message news c"] {
        assert_eq!(nodes[1].receive()?, expected);
    }
    cluster.resume("main-2")?;
    until("the resumed node gets messages", || nodes[0].check(&[("PUBLISH news d", "2")]))?;
    cluster.finish()
}

#[test]
fn databases_scripts_and_watches_hold_on_every_node() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let mut nodes = NODES.iter().map(|node| plaintext(&cluster, node)).collect::<Result<Vec<_>>>()?;
    until("scripts are enabled", || nodes.iter_mut().try_for_each(|node| node.check(&[("EVAL return(1) 0", "1")])))?;

    let digest = nodes[0].call("SCRIPT LOAD return{redis.call('incr','a'),redis.call('incr','z')}")?;
    let increment = format!("EVALSHA {digest} 0");
    nodes[1].check(&[
        (&increment, "1 1"),
        ("SELECT 1", "OK"),
        (&increment, "1 1"),
        ("FLUSHDB", "OK"),
        ("DBSIZE", "0"),
    ])?;
    nodes[2].check(&[(&increment, "2 2"), ("EVAL return(redis.call('keys','*')) 0", "a z"), ("SCRIPT FLUSH", "OK")])?;
    nodes[1].check(&[(&increment, "NOSCRIPT")])?;

    nodes[0].check(&[("WATCH missing", "OK")])?;
    nodes[2].check(&[("SET missing 1", "OK"), ("DEL missing", "1")])?;
    nodes[0].check(&[("MULTI", "OK"), ("INCR a", "QUEUED"), ("EXEC", "nil")])?;

    let address = nodes[2].0.peer_addr()?;
    nodes[2].check(&[("CLUSTER SLOTS", &format!("0 16383 {} {}", address.ip(), address.port()))])?;
    cluster.finish()
}

/// Sends each cursor to another node.
fn scan_in_turn(nodes: &mut [Connection<TcpStream>]) -> Result<Vec<String>> {
    let (mut cursor, mut keys) = (0_u64, Vec::new());
    loop {
        nodes.rotate_left(1);
        let reply = nodes[0].call(&format!("SCAN {cursor} COUNT 1"))?;
        let mut words = reply.split_whitespace();
        cursor = words.next().unwrap_or_default().parse()?;
        keys.extend(words.map(str::to_owned));
        if cursor == 0 {
            nodes.sort_by_key(|node| node.0.peer_addr().ok());
            return Ok(keys);
        }
    }
}

#[test]
fn a_user_needs_tls_and_a_password_and_is_held_to_its_current_permissions() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().secured())?;
    let own = json!({"prefix": "app/", "access": "ReadWrite"});
    cluster.add_user("app", json!([own]))?;
    let (login, large) = (format!("AUTH app {}", password("app")), "v".repeat(1 << 20));
    plaintext(&cluster, "main-0")?
        .check(&[("GET app/a", "NOAUTH"), (&login, "WRONGPASS the cluster requires TLS;")])?;

    // Each connects just before its first command, because the TLS handshake has a deadline.
    let mut app = tls(&cluster, "main-0")?;
    app.check(&[("HELLO 3", "NOAUTH"), ("AUTH app wrong", "WRONGPASS"), ("INFO", "NOAUTH"), (&login, "OK")])?;
    let mut subscriber = tls(&cluster, "main-1")?;
    subscriber.check(&[(&login, "OK"), ("PSUBSCRIBE app/*", "psubscribe")])?;
    let mut admin = tls(&cluster, "main-2")?;
    admin.check(&[(&format!("HELLO 2 AUTH {ADMIN} {}", password(ADMIN)), "server redis"), ("SET shared/a 1", "OK")])?;
    app.check(&[(&format!("SET app/a {large}"), "OK"), ("GET app/a", &large), ("SCAN 0 MATCH app/*", "0 app/a")])?;
    app.check(&[("PUBLISH app/news a", "1"), ("RESET", "RESET"), ("GET app/a", "NOAUTH"), (&login, "OK")])?;
    assert_eq!(subscriber.receive()?, "pmessage app/* app/news a");
    let forbidden = "GET shared/a; MSET app/b 1 b 1; COPY shared/a app/b; SORT app/l STORE b; ZUNION 2 app/z b; WATCH b; \
                     KEYS app*; SCAN 0; DBSIZE; RANDOMKEY; FLUSHDB; PUBLISH b m; SUBSCRIBE b; PSUBSCRIBE *; CLIENT LIST; \
                     SLOWLOG GET; SLOWLOG LEN; SLOWLOG RESET; CONFIG SET slowlog-max-len 0";
    forbidden.split("; ").try_for_each(|command| app.check(&[(command, "NOPERM")]))?;
    app.check(&[("MULTI", "OK"), ("DEL shared/a", "NOPERM"), ("EXEC", "EXECABORT")])?;
    app.0.write_all(b"DEL app/a\r\nDEL shared/a\r\n")?;
    assert_eq!([app.receive()?, app.receive()?], ["1", "NOPERM user app has no permission to write 'shared/a'"]);

    let shared = json!({"prefix": "shared/", "access": "Read"});
    cluster.apply("StorageUser", "app", json!({"permissions": [own, shared]}))?;
    until("the new permission applies", || app.check(&[("GET shared/a", "1"), ("DEL shared/a", "NOPERM")]))?;
    cluster.apply("StorageUser", "app", json!({"permissions": [shared]}))?;
    assert_eq!([app.0.read(&mut [0])?, subscriber.0.read(&mut [0])?], [0, 0], "the connections are closed");
    admin.check(&[("PING", "PONG")])?;
    cluster.finish()
}

#[test]
fn pipelined_gets_are_answered_in_order_through_every_node() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    // Two of these fill a page.
    let large = "x".repeat(150_000);
    let replies =
        [("a", "1"), ("expired", "nil"), ("large", large.as_str()), ("missing", "nil"), ("set", "WRONGTYPE")].repeat(4);
    for node in NODES {
        let mut connection = plaintext(&cluster, node)?;
        connection.check(&[
            (&format!("MSET a 1 large {large}"), "OK"),
            (&format!("SADD set {node}"), "1"),
            ("SET expired 1 PX 20", "OK"),
        ])?;
        std::thread::sleep(Duration::from_millis(50));
        connection
            .0
            .write_all(replies.iter().flat_map(|(key, _)| ["GET ", key, "\r\n"]).collect::<String>().as_bytes())?;
        for (key, expected) in &replies {
            let reply = connection.receive()?;
            ensure!(reply.starts_with(expected), "GET {key} on {node} returned {reply:.200}");
        }
    }
    cluster.finish()
}
