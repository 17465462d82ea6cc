//! The row cache takes a node's unused memory, and yields it before the node exceeds its limit.

use anyhow::{Result, ensure};
use layers::{Cluster, NODES, Spec, until};
use serde_json::json;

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

#[test]
fn a_full_row_cache_yields_to_pipelined_writes_large_commands_and_scripts() -> Result<()> {
    let spec = Spec::default().without_policy().redis().object("StorageTier", "hot", json!({"size": "1Gi"}));
    let cluster = Cluster::start(spec)?;
    cluster.split("row:9")?;
    let value = "v".repeat(VALUE_BYTES);
    pass(&cluster, "SET row:", &format!(" {value}"), "OK")?;
    until("rows fill a third of a node", || {
        pass(&cluster, "GET row:", "", &value)?;
        let cached = cluster.metric(&cluster.shard_of("row:")?.leader, "thermocline_row_cache_bytes")?;
        ensure!(cached > ((LIMIT_MIB << 20) / 3) as f64, "only {cached} bytes are cached");
        Ok(())
    })?;

    let large = value.repeat(128);
    on_all_nodes(|client, node| {
        let (set, eval) = (format!("SET large:{client} {large}"), format!("EVAL {SCRIPT} 1 script:{client}"));
        plaintext(&cluster, node)?.check(&[(set.as_str(), "OK"), (eval.as_str(), "60")])
    })?;
    pass(&cluster, "SET new:", &format!(" {value}"), "OK")?;
    for node in NODES {
        let peak = peak_mebibytes(cluster.pid(node)?)?;
        ensure!(peak < LIMIT_MIB, "{node} has reached {peak} MiB");
    }
    cluster.finish()
}
