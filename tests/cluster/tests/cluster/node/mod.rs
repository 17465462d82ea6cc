//! The node as a process, by what it answers over the wire and on its command line.

mod admin;
mod configuration;
mod data;
mod health;
mod lifecycle;
mod limits;
mod observability;
mod overload;
mod resources;
mod shards;
mod stats;
mod tiering;

use std::process::{Command, Output};
use std::time::Duration;

use thermocline_harness::requests::{move_range, noise, put};
use thermocline_harness::{Node, NodeDirectory};
use thermocline_proto::v1;

/// Far beyond what anything here takes: a bound for hangs, not for speed.
const PATIENCE: Duration = Duration::from_secs(20);
const VERSION: &str = match option_env!("THERMOCLINE_VERSION") {
    Some(stamped) => stamped,
    None => env!("CARGO_PKG_VERSION"),
};

/// The node's binary after a shell command. The shell executes it, so the process id is the node's.
fn after_shell(script: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().arg("-c").arg(format!("{script} && exec \"$0\" \"$@\"")).arg(Node::command().get_program());
    shell
}

/// What a process wrote to standard error.
fn standard_error(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The second value of [`slow_read`]. Reading the first does not bring it into the block cache.
const OTHER_SLOW_KEY: &str = "slow/other";

/// A node whose cold tier has two values that each take about two seconds to read; the key of the first.
async fn slow_read(folder: &NodeDirectory, arguments: &[&str]) -> (Node, &'static str) {
    read_lasting(2, folder, arguments).await
}

/// As [`slow_read`], with another duration.
async fn read_lasting(seconds: u64, folder: &NodeDirectory, arguments: &[&str]) -> (Node, &'static str) {
    let key = "slow/value";
    let node = folder.start(&[]);
    node.kv().await.put(put(key, noise(7, 128 << 10))).await.unwrap();
    node.kv().await.put(put(OTHER_SLOW_KEY, noise(8, 128 << 10))).await.unwrap();
    let told = move_range(&mut node.admin().await, "slow/", "slow0", "cold").await;
    assert_eq!(told.last().unwrap().state, "completed", "{told:?}");
    // What was moved is in memory at first; recovery writes it to files.
    node.kill();
    let node = folder.start(arguments);
    let mut admin = node.admin().await;
    let throttled = v1::TierSetting {
        name: "cold".to_owned(),
        size_bytes: 4 << 30,
        high_watermark: 0.85,
        low_watermark: 0.75,
        throttle_bytes_per_second: (128 << 10) / seconds,
        profile: String::new(),
        cost_per_gib_month: None,
    };
    admin.set_tiers(v1::SetTiersRequest { generation: 1, tiers: vec![throttled] }).await.unwrap();
    (node, key)
}

/// A `--set` value that gives the hot tier a reserve of more than its whole device.
fn oversized_reserve(folder: &NodeDirectory) -> String {
    let device = rustix::fs::statvfs(folder.path()).unwrap();
    let reserve = device.f_blocks * device.f_frsize + (1 << 30);
    format!("tiers[0].size={};tiers[0].reserve={reserve}", reserve * 2)
}
