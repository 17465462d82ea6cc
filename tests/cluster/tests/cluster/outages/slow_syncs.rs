//! Every log device takes at least a second for a sync.

use std::process::Command;

use anyhow::Result;
use thermocline_harness::{NODES, exports};
use thermocline_power_loss::DeviceFaults;

use super::{change_leaders, spec, start, until_read, until_written};

/// A sync costs as much as this many bytes. It also queues behind the disk probes.
const BYTES_PER_SECOND: u64 = 4096;

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn elections_end_after_a_transfer_and_after_a_failure() -> Result<()> {
    let cluster = start(spec()).await?;
    let logs = NODES.map(|node| cluster.node_directory(node).join("root/raft-log"));
    let faults = DeviceFaults::new(&cluster.directory().join("faults"), &logs)?;
    cluster.relaunch(&(exports(faults.command(&mut Command::new("node"))) + r#"exec "$NODE" "$@""#))?;
    let throttle = |rate| logs.iter().try_for_each(|log| faults.throttle(log, rate));
    throttle(Some(BYTES_PER_SECOND))?;

    change_leaders(&cluster).await?;
    until_read(&cluster, &NODES)?;
    until_written(&cluster, &NODES)?;

    let leader = cluster.shard_of("a")?.leader;
    cluster.pause(&leader)?;
    let others: Vec<&str> = NODES.into_iter().filter(|node| *node != leader).collect();
    until_read(&cluster, &others)?;
    until_written(&cluster, &others)?;
    throttle(None)?;
    cluster.finish()
}
