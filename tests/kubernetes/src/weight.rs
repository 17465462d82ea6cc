//! The share of the processors that pods have beside Kubernetes itself.
//!
//! A kubelet gives its pods the weight of all processors of its machine. Here several share the control groups of one, and none
//! does: all pods together would weigh as much as one shell, and their threads wait twenty times as long as they run.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// Where containerd puts containers that the kubelet names no group for.
const PODS: &str = "k8s.io";
/// Versions 1 and 2 of control groups: where they are, the file of a weight, and the weight of one processor.
const VERSIONS: [(&str, &str, u32); 2] =
    [("/sys/fs/cgroup/cpu", "cpu.shares", 1024), ("/sys/fs/cgroup", "cpu.weight", 100)];

/// Gives pods the weight of a processor for each node. Nothing on a machine that weighs no groups.
pub fn give_to_pods(nodes: u8) -> Result<()> {
    let mounted = VERSIONS.into_iter().find(|(root, ..)| Path::new(root).join("cgroup.procs").exists());
    let Some((root, file, of_one)) = mounted else { return Ok(()) };
    let group = Path::new(root).join(PODS);
    fs::create_dir_all(&group).with_context(|| format!("make {}", group.display()))?;
    let file = group.join(file);
    if !file.exists() {
        return Ok(());
    }
    fs::write(&file, (of_one * u32::from(nodes)).to_string()).with_context(|| format!("write {}", file.display()))
}
