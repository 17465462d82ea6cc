//! The network: a namespace for the control plane with a bridge, and one for each node with a line to it. No route leads out.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::command::{ip, run};
use crate::plan::{CONTROL_SPACE, Family, MOST_NODES, NodePlan, Plan};

/// In the control plane's namespace.
const BRIDGE: &str = "nodes";
/// The file system type of a mounted namespace, from statfs(2).
const NSFS_MAGIC: rustix::fs::FsWord = 0x6e73_6673;

/// Makes the namespace of the control plane. Nothing where it is there.
pub fn make_control(family: Family) -> Result<()> {
    if exists(CONTROL_SPACE) {
        return Ok(());
    }
    ip(&format!("netns add {CONTROL_SPACE}"))?;
    let within = format!("-n {CONTROL_SPACE}");
    ip(&format!("{within} link set lo up"))?;
    ip(&format!("{within} link add {BRIDGE} type bridge"))?;
    ip(&format!("{within} addr add {} dev {BRIDGE}{}", on_link(family, family.control()), nodad(family)))?;
    ip(&format!("{within} link set {BRIDGE} up"))
}

/// Makes the namespace of a node and its line. Nothing where it is there.
pub fn make_node(plan: &Plan, node: &NodePlan) -> Result<()> {
    let (space, family) = (node.space(), plan.family);
    if exists(&space) {
        return Ok(());
    }
    ip(&format!("netns add {space}"))?;
    ip(&format!("-n {space} link set lo up"))?;
    let line = line(node);
    ip(&format!("-n {space} link add eth0 type veth peer name {line} netns {CONTROL_SPACE}"))?;
    ip(&format!("-n {space} addr add {} dev eth0{}", on_link(family, node.address()), nodad(family)))?;
    ip(&format!("-n {space} link set eth0 up"))?;
    ip(&format!("-n {CONTROL_SPACE} link set {line} master {BRIDGE} up"))?;
    // Services' addresses are the kube-proxy's, which sees only what has a route.
    ip(&format!("-n {space} route add default via {}", family.control()))?;
    ip(&format!("-n {CONTROL_SPACE} route replace {} via {}", node.pods(), node.address()))?;
    for other in (1..=MOST_NODES).filter(|number| *number != node.number).map(|number| plan.node(number)) {
        ip(&format!("-n {space} route replace {} via {}", other.pods(), other.address()))?;
    }
    let forward = family.pick("net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1");
    run("nsenter", [&format!("--net=/run/netns/{space}"), "sysctl", "-qw", forward]).map(drop)
}

fn on_link(family: Family, address: IpAddr) -> String {
    format!("{address}/{}", family.link_prefix())
}

/// An IPv6 address cannot be bound until duplicate address detection has finished.
fn nodad(family: Family) -> &'static str {
    family.pick("", " nodad")
}

/// Takes a node off the network, or back on it: what runs there goes on.
pub fn connect(node: &NodePlan, connected: bool) -> Result<()> {
    let state = if connected { "up" } else { "down" };
    ip(&format!("-n {CONTROL_SPACE} link set {} {state}", line(node)))
}

/// Removes a namespace with what is in it. Nothing where there is none.
pub fn remove(space: &str) -> Result<()> {
    if exists(space) { ip(&format!("netns delete {space}")) } else { Ok(()) }
}

/// Whether the namespace can be entered. Where `/run` is on a disk, its file outlives a reboot.
pub fn is_mounted(space: &str) -> bool {
    rustix::fs::statfs(file(space)).is_ok_and(|system| system.f_type == NSFS_MAGIC)
}

/// The end of a node's line at the bridge.
fn line(node: &NodePlan) -> String {
    format!("to-{}", node.name())
}

fn exists(space: &str) -> bool {
    file(space).exists()
}

fn file(space: &str) -> PathBuf {
    Path::new("/run/netns").join(space)
}
