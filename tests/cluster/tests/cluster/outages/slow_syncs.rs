//! Every log device takes at least a second for a sync.

use std::process::Command;

use anyhow::Result;
use layers::NODES;
use thermocline_power_loss::DeviceFaults;

use super::{change_leaders, relaunch, spec, start, until_read, until_written};

/// A sync costs as much as this many bytes. It also queues behind the disk probes.
const BYTES_PER_SECOND: u64 = 4096;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-faults"]
async fn elections_end_after_a_transfer_and_after_a_failure() -> Result<()> {
    let cluster = start(spec()).await?;
    let logs = NODES.map(|node| cluster.node_directory(node).join("root/raft-log"));
    let faults = DeviceFaults::new(&cluster.directory().join("faults"), &logs)?;
    let mut command = Command::new("node");
    let variables = faults.command(&mut command).get_envs();
    let variables = variables.filter_map(|(name, value)| Some(format!("{}='{}' ", name.display(), value?.display())));
    relaunch(&cluster, &format!(r#"exec env {} "$NODE" "$@""#, variables.collect::<String>()))?;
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
