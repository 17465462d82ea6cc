//! A standalone node: the configurations that it accepts, its exit codes and its ready file.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
};

use anyhow::{Context, Result};
use serde_json::Value;
use thermocline_harness::{Node, Programs, READY_FILE, Signal, until};

use super::{
    files::{find, read},
    input,
    process::{TIMEOUT, exit, result, run},
};
use crate::{Build, Outline, extract};

const PROGRAM: &str = "thermocline-node";
/// The HTTP/2 connection preface and an empty SETTINGS frame.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The node refuses unknown fields, so a file with every field finds a removed one, and a minimal file a required one.
pub fn config(build: &Build) -> Result<Outline> {
    let mut outline = Outline::default();
    for file in find(&input("node"), "yaml")? {
        let name = file.file_name().unwrap_or_default().display().to_string();
        let output = run(build.command(PROGRAM)?.arg("--check-config").arg("--config").arg(&file))?;
        outline.merge(result(&name, &output));
    }
    Ok(outline)
}

pub fn process(build: &Build) -> Result<Outline> {
    let directory = tempfile::tempdir()?;
    let directory = directory.path();
    fs::copy(input("node/minimal.yaml"), directory.join("node.yaml"))?;
    let mut outline = Outline::default();
    let programs = Programs::at(&build.programs)?;
    let refused = |case: &str, flags: &[&str]| anyhow::Ok(exit(case, Node::refusal(&programs, directory, flags)?.0));

    let (mut node, ready) = start(build, directory)?;
    outline.merge(extract::json::outline("ready file", &ready));
    outline.merge(refused("data directory in use", &[])?);
    outline.merge(exit("SIGTERM", node.process.stop(Signal::TERM)?));

    outline.merge(refused("unknown flag", &["--no-such-flag"])?);
    outline.merge(refused("invalid configuration", &["--set", "tiers[0].size=none"])?);
    outline.merge(refused("data directory of another cluster", &["--cluster", "another"])?);
    let taken = TcpListener::bind("127.0.0.1:0")?;
    outline.merge(refused("port in use", &["--listen-kv", &taken.local_addr()?.to_string()])?);

    for (case, signal) in [("second SIGINT", Signal::INT), ("second SIGTERM", Signal::TERM)] {
        let (mut node, ready) = start(build, directory)?;
        let _delays_the_shutdown = silent_client(&ready)?;
        // Two signals in quick succession can arrive as one.
        let status = until("the node exits", || {
            node.process.signal(signal)?;
            node.process.try_wait()?.context("it still runs")
        })?;
        outline.merge(exit(case, status));
    }
    Ok(outline)
}

/// Starts a node and returns it with its ready file.
fn start(build: &Build, directory: &Path) -> Result<(Node, Value)> {
    let node = Node::spawn(build.command(PROGRAM)?.current_dir(directory).args(["--grace-period", "10m"]), directory)?;
    Ok((node, serde_json::from_str(&read(&directory.join(READY_FILE))?)?))
}

/// A gRPC connection that never acknowledges the node's GOAWAY, so that a graceful shutdown waits for it.
fn silent_client(ready: &Value) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(ready["kv"].as_str().context("the ready file has no `kv`")?)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(HTTP2_PREFACE)?;
    stream.read_exact(&mut [0]).context("waiting for the node to accept the connection")?;
    Ok(stream)
}
