//! Wrong wall clocks, through libfaketime in the nodes: one outlier, too few nodes for a majority, and shards in the future.

mod outlier;
mod reset;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use redis::Value;
use tempfile::TempDir;
use thermocline_client::{Batch, Client, Expiry, ScanOptions};
use thermocline_faults::FakeClock;
use thermocline_harness::{Cluster, Spec, exports, until};

const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];
const DAY: i64 = 24 * 3600;
const YEAR: i64 = 365 * DAY;
const HOUR: Expiry = Expiry::After(Duration::from_secs(3600));

/// The wall clocks of a cluster's nodes.
struct Clocks {
    nodes: BTreeMap<&'static str, FakeClock>,
    _directory: TempDir,
}

impl Clocks {
    /// Starts a cluster with the Redis port, whose clocks are all this many seconds off.
    fn start(spec: Spec, seconds: i64) -> Result<(Self, Cluster)> {
        let (directory, mut nodes) = (tempfile::tempdir()?, BTreeMap::new());
        // The second argument is CLUSTER/STATE/nodes/NODE/CONFIGURATION, and the program lies in CLUSTER.
        let mut script = String::from("#!/bin/sh\ncase \"$2\" in\n");
        for node in NODES {
            std::fs::create_dir(directory.path().join(node))?;
            let (clock, mut command) = (FakeClock::new(&directory.path().join(node))?, Command::new(node));
            clock.jump(seconds)?;
            clock.arrange(&mut command);
            writeln!(script, "*/{node}/*) {};;", exports(&command))?;
            nodes.insert(node, clock);
        }
        script += "esac\nexec \"${2%/*/nodes/*}/thermocline-node\" \"$@\"\n";
        let (source, program) = (directory.path().join("script"), directory.path().join("node"));
        std::fs::write(&source, script)?;
        // Another thread's child could inherit a file that this process writes, and executing it would then fail.
        ensure!(Command::new("install").args(["-m", "755"]).args([&source, &program]).status()?.success());
        let cluster = Cluster::start(spec.redis().env("THERMOCLINE_NODE_BINARY", &program.to_string_lossy()))?;
        Ok((Self { nodes, _directory: directory }, cluster))
    }

    fn set(&self, node: &str, seconds: i64) -> Result<()> {
        Ok(self.nodes[node].jump(seconds)?)
    }
}

/// Kills nodes, and waits until the supervisor has started them again.
fn restart(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    let pids = nodes.iter().map(|node| cluster.pid(node)).collect::<Result<Vec<_>>>()?;
    nodes.iter().try_for_each(|node| cluster.kill(node))?;
    for (node, pid) in nodes.iter().zip(pids) {
        until("the node serves again", || {
            ensure!(cluster.pid(node)? != pid && redis(cluster, node, "PING")? == "PONG");
            Ok(())
        })?;
        FakeClock::clear_after(pid);
    }
    Ok(())
}

fn await_state(cluster: &Cluster, node: &str, state: &str) -> Result<()> {
    until(&format!("the clock of {node} is {state}"), || {
        ensure!(cluster.metric(node, &format!("thermocline_clock_state{{state=\"{state}\"}}"))? == 1.0);
        Ok(())
    })
}

/// Sends commands that are separated by semicolons, and returns the last reply as text.
fn redis(cluster: &Cluster, node: &str, commands: &str) -> Result<String> {
    fn text(value: Value) -> String {
        match value {
            Value::Array(items) => items.into_iter().map(text).collect::<Vec<_>>().join(" "),
            Value::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::SimpleString(text) => text,
            Value::Int(number) => number.to_string(),
            Value::Okay => "OK".to_owned(),
            Value::ServerError(error) => format!("{} {}", error.code(), error.details().unwrap_or_default()),
            other => format!("{other:?}"),
        }
    }
    let (mut stream, mut parser) = (TcpStream::connect(cluster.redis(node)?)?, redis::Parser::new());
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut reply = String::new();
    for command in commands.split("; ") {
        std::io::Write::write_all(&mut stream, format!("{command}\r\n").as_bytes())?;
        reply = text(parser.parse_value(&mut stream)?);
    }
    Ok(reply)
}

/// Waits for a reply. A leader change may fail a command.
fn await_reply(cluster: &Cluster, node: &str, commands: &str, expected: &str) -> Result<()> {
    until(&format!("{commands} on {node} returns {expected}"), || {
        let reply = redis(cluster, node, commands)?;
        ensure!(reply == expected, "{reply}");
        Ok(())
    })
}

#[allow(clippy::disallowed_methods, reason = "the host's clock is the true time of these tests")]
fn tomorrow() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + DAY.cast_unsigned())
}

/// Checks through a node that relative and absolute expiries go by the true time, within a shard and across the key `m`.
fn check_new_expiries(cluster: &Cluster, node: &str) -> Result<()> {
    let tomorrow = tomorrow()?;
    await_reply(cluster, node, &format!("SET dated v EXAT {tomorrow}"), "OK")?;
    await_reply(cluster, node, "EXPIRETIME dated", &tomorrow.to_string())?;
    await_reply(cluster, node, &format!("MULTI; SET a v EX {DAY}; SET z v EXAT {tomorrow}; EXEC"), "OK OK")?;
    for key in ["a", "z"] {
        let expiry =
            until("the expiry is read", || Ok(redis(cluster, node, &format!("EXPIRETIME {key}"))?.parse::<i64>()?))?;
        ensure!(expiry.abs_diff(tomorrow.cast_signed()) < 600, "{key} expires at {expiry}, not at {tomorrow}");
    }
    await_reply(cluster, node, "SET brief v EX 2", "OK")?;
    await_reply(cluster, node, "EXISTS brief", "0")?;
    await_reply(cluster, node, "DEL dated a z; EXISTS dated a z", "0")
}

async fn fill(client: &Client, prefix: &str, count: usize, expiry: Expiry) -> Result<()> {
    let mut batch = Batch::new();
    (0..count).for_each(|number| batch.push_put(format!("{prefix}{number:04}"), "v"));
    Ok(client.write_expiring(batch, expiry).await.map(drop)?)
}

async fn count(client: &Client) -> Result<usize> {
    Ok(client.scan(ScanOptions::default()).into_stream().try_collect::<Vec<_>>().await?.len())
}
