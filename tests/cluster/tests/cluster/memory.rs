//! The row cache takes a node's unused memory, and yields it before the node exceeds its limit.

use std::io::Write;

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, until};

use crate::batch_get::peak_mebibytes;
use crate::redis_port::plaintext;

const LIMIT_MIB: usize = 256;
const CLIENTS: usize = 24;
const DEPTH: usize = 16;
/// With these, one pass covers 176 MiB, which is more than a node can cache.
const ROUNDS: usize = 60;
const VALUE_BYTES: usize = 8000;
/// Holds 6 MB of distinct strings.
const SCRIPT: &str = "local\tt={};for\ti=1,60\tdo\tt[i]=i..string.rep('x',100000)end;return#t";
/// Allocates 24 MB twice in one call, which is more than a full row cache leaves free.
const BURST_SCRIPT: &str = "return#string.rep('x',24000000)";
const IMPORTED_STRINGS: usize = 6000;
const IMPORTED_SETS: usize = 24;

/// Runs `client` on a thread for each client number, with the name of its node.
fn on_all_nodes(client: impl Fn(usize, &str) -> Result<()> + Sync) -> Result<()> {
    let client = &client;
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..CLIENTS).map(|number| scope.spawn(move || client(number, NODES[number % NODES.len()]))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })
}

/// Pipelines `{prefix}{key}{suffix}` for all keys.
fn pass(cluster: &Cluster, prefix: &str, suffix: &str, expected: &str) -> Result<()> {
    on_all_nodes(|client, node| {
        let mut connection = plaintext(cluster, node)?;
        (0..ROUNDS).try_for_each(|round| {
            let commands: Vec<_> = (0..DEPTH).map(|key| format!("{prefix}{key}:{round}:{client}{suffix}")).collect();
            for reply in connection.pipeline(&commands.join("; "))? {
                ensure!(reply == expected, "{prefix} returned {reply:.200}");
            }
            Ok(())
        })
    })
}

/// Starts a cluster whose first shard has more rows than its leader can cache.
fn start_with_full_cache(value: &str) -> Result<Cluster> {
    let spec = Spec::default().redis().object("StorageTier", "hot", json!({"size": "1Gi"}));
    let cluster = Cluster::start(spec)?;
    cluster.split("row:9")?;
    pass(&cluster, "SET row:", &format!(" {value}"), "OK")?;
    read_until(&cluster, value, "thermocline_row_cache_bytes", LIMIT_MIB / 3)?;
    Ok(cluster)
}

/// Reads all rows until a gauge of the first shard's leader exceeds `mebibytes`.
fn read_until(cluster: &Cluster, value: &str, gauge: &str, mebibytes: usize) -> Result<()> {
    until("rows fill a node", || {
        pass(cluster, "GET row:", "", value)?;
        let bytes = cluster.metric(&cluster.shard_of("row:")?.leader, gauge)?;
        ensure!(bytes > (mebibytes << 20) as f64, "{gauge} is only {bytes}");
        Ok(())
    })
}

fn check_peaks(cluster: &Cluster, load: &str) -> Result<()> {
    for node in NODES {
        let peak = peak_mebibytes(cluster.pid(node)?)?;
        ensure!(peak < LIMIT_MIB, "{node} has reached {peak} MiB after {load}");
    }
    Ok(())
}

/// Imports strings, and sets whose stored form is far larger than their request.
fn import(cluster: &Cluster, value: &str) -> Result<()> {
    let mut file = tempfile::Builder::new().suffix(".jsonl").tempfile()?;
    for number in 0..IMPORTED_STRINGS {
        writeln!(file, r#"{{"key":"imported:{number}","value":"{value}"}}"#)?;
    }
    let members = serde_json::to_string(&(0..2000).map(|member| format!("m{member}")).collect::<Vec<_>>())?;
    for number in 0..IMPORTED_SETS {
        writeln!(file, r#"{{"key":"members:{number}","thermoclineType":"set","elements":{members}}}"#)?;
    }
    let summary = cluster.run(&["import", "--concurrency", "16", &file.path().to_string_lossy()])?;
    ensure!(summary["records"] == IMPORTED_STRINGS + IMPORTED_SETS, "{summary}");
    plaintext(cluster, NODES[0])?.check(&[("GET imported:0", value), ("SCARD members:0", "2000")])
}

#[test]
fn a_full_row_cache_yields_to_an_import_and_to_a_burst_beyond_the_headroom() -> Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    let cluster = start_with_full_cache(&value)?;
    import(&cluster, &value)?;
    check_peaks(&cluster, "an import")?;

    read_until(&cluster, &value, "thermocline_memory_bytes", LIMIT_MIB - 44)?;
    let large = value.repeat(512);
    let (eval, set) = (format!("EVAL {BURST_SCRIPT} 1 burst"), format!("SET large {large}"));
    let steps = [(eval.as_str(), "24000000"), (set.as_str(), "OK"), ("GET large", large.as_str())];
    for node in NODES {
        plaintext(&cluster, node)?.check(&steps)?;
    }
    check_peaks(&cluster, "large scripts and values")?;
    cluster.finish()
}

#[test]
fn a_full_row_cache_yields_to_pipelined_writes_large_commands_and_scripts() -> Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    let cluster = start_with_full_cache(&value)?;
    let large = value.repeat(128);
    on_all_nodes(|client, node| {
        let (set, eval) = (format!("SET large:{client} {large}"), format!("EVAL {SCRIPT} 1 script:{client}"));
        let mut connection = plaintext(&cluster, node)?;
        connection.check(&[(set.as_str(), "OK")])?;
        // On a busy host, the scripts ahead of it take longer than it may wait.
        let reply = until("the script is admitted", || {
            let reply = connection.call(&eval)?;
            ensure!(!reply.contains("too many long or large scripts"), "{reply}");
            Ok(reply)
        })?;
        ensure!(reply == "60", "the script returned {reply:.200}");
        Ok(())
    })?;
    pass(&cluster, "SET new:", &format!(" {value}"), "OK")?;
    check_peaks(&cluster, "writes and scripts")?;
    cluster.finish()
}
