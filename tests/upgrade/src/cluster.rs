//! A local cluster of three nodes whose supervisor and nodes can each run another build.
//!
//! The supervisor starts nodes through a symbolic link. A node changes its build when it restarts after the link was changed.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Deref;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::json;

use crate::control::node_link;
use crate::{Control, Programs, Site, manifest, scrape, until};

/// The names of the nodes.
pub const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];
pub(crate) const TIERS: [&str; 3] = ["hot", "warm", "cold"];
pub(crate) const CLUSTER: &str = "upgrade";
/// Under the range of ephemeral ports. Each cluster has its own addresses.
pub(crate) const REDIS_PORT: u16 = 16379;

/// A running cluster. Dropping it stops its processes.
#[derive(Debug)]
pub struct Cluster {
    control: Control,
    /// The build that each node must run, and its process.
    nodes: BTreeMap<String, (Programs, i32)>,
    finished: bool,
}

/// The output of `thermoctl local status`.
#[derive(Debug, Deserialize)]
struct Status {
    supervisor: Option<i32>,
    nodes: Vec<NodeStatus>,
}

#[derive(Debug, Deserialize)]
struct NodeStatus {
    name: String,
    process: Option<i32>,
}

impl Status {
    fn pid(&self, name: &str) -> Result<i32> {
        let node = self.nodes.iter().find(|node| node.name == name);
        node.and_then(|node| node.process).with_context(|| format!("{name} does not run"))
    }
}

impl Cluster {
    /// Starts a new cluster, and waits until every shard has all its replicas.
    pub fn create(site: Site, programs: &Programs) -> Result<Self> {
        fs::write(site.manifests(), manifests(&site, "Auto", programs.has_redis()?))?;
        Self::open(site, programs)
    }

    /// Starts the cluster whose manifests are at `site`, with the data that is there.
    pub fn open(site: Site, programs: &Programs) -> Result<Self> {
        let control = Control { name: CLUSTER, site, supervisor: programs.clone(), environment: Vec::new() };
        let mut cluster = Self { control, nodes: BTreeMap::new(), finished: false };
        cluster.start()?;
        Ok(cluster)
    }

    /// The cluster's directory and addresses.
    #[must_use]
    pub const fn site(&self) -> &Site {
        &self.control.site
    }

    /// Whether a node has enabled each feature that its build supports.
    pub fn features(&self, node: &str) -> Result<BTreeMap<String, bool>> {
        let feature = |line: &str| {
            let (name, value) = line.strip_prefix("thermocline_feature_enabled{feature=\"")?.split_once("\"} ")?;
            Some((name.to_owned(), value == "1"))
        };
        Ok(self.metrics(node)?.lines().filter_map(feature).collect())
    }

    /// A node's metrics, as text.
    pub fn metrics(&self, node: &str) -> Result<String> {
        let index = (0..).zip(NODES).find(|(_, name)| *name == node).context("no such node")?.0;
        let [_, _, http, _] = self.site.ports;
        scrape((self.site.address_of(index), http).into())
    }

    /// Stops all tier moves, also after a restart, so that records stay in their tiers.
    pub(crate) fn pause_tiering(&self) -> Result<()> {
        let paused = manifests(&self.site, "Paused", self.supervisor.has_redis()?);
        fs::write(self.site.manifests(), &paused)?;
        self.apply(&paused)
    }

    /// Stops the whole cluster gracefully, and starts it again with the supervisor's build.
    pub fn restart(&mut self) -> Result<()> {
        self.run(&["local", "down"])?;
        self.start()
    }

    /// Stops one node gracefully, lets the supervisor start it from `programs`, and waits until it has caught up.
    pub fn replace_node(&mut self, name: &str, programs: &Programs) -> Result<()> {
        self.check_processes()?;
        self.link_node(programs)?;
        let old = self.status()?.pid(name)?;
        signal(old, Signal::TERM)?;
        let new = until(&format!("{name} has restarted"), || {
            let pid = self.status()?.pid(name)?;
            ensure!(pid != old, "process {old} still runs");
            Ok(pid)
        })?;
        self.nodes.insert(name.to_owned(), (programs.clone(), new));
        self.settled_shards()?;
        self.check_processes()
    }

    /// Kills the supervisor and starts the one of `programs`, which adopts the nodes. This is a local cluster's operator upgrade.
    pub fn replace_supervisor(&mut self, programs: &Programs) -> Result<()> {
        self.kill_supervisor()?;
        self.control.supervisor = programs.clone();
        self.up()?;
        self.check_processes()
    }

    /// Checks that the supervisor and every node run the intended build, and that no node has restarted unasked.
    pub fn check_processes(&self) -> Result<()> {
        let status = self.status()?;
        self.supervisor.check_process("thermoctl", status.supervisor.context("no supervisor runs")?)?;
        ensure!(status.nodes.len() == NODES.len(), "the set of nodes has changed: {status:?}");
        for (name, (programs, pid)) in &self.nodes {
            ensure!(status.pid(name)? == *pid, "{name} has restarted unasked");
            programs.check_process("thermocline-node", *pid).context(name.clone())?;
        }
        Ok(())
    }

    /// Ends a successful test. Without this call, dropping the cluster prints its logs.
    pub fn finish(mut self) -> Result<()> {
        self.check_processes()?;
        self.run(&["local", "down"])?;
        self.finished = true;
        Ok(())
    }

    /// Kills the supervisor and all nodes with SIGKILL.
    pub(crate) fn crash(mut self) -> Result<()> {
        self.check_processes()?;
        self.kill_supervisor()?;
        self.nodes.values().try_for_each(|(_, pid)| signal(*pid, Signal::KILL))?;
        until("the nodes have ended", || {
            ensure!(self.status()?.nodes.iter().all(|node| node.process.is_none()), "a node still runs");
            Ok(())
        })?;
        self.finished = true;
        Ok(())
    }

    fn start(&mut self) -> Result<()> {
        self.link_node(&self.supervisor)?;
        self.up()?;
        let status = self.status()?;
        for name in NODES {
            self.nodes.insert(name.to_owned(), (self.supervisor.clone(), status.pid(name)?));
        }
        self.check_processes()
    }

    fn link_node(&self, programs: &Programs) -> Result<()> {
        let (link, new) = (node_link(&self.site), self.site.directory.join("thermocline-node.new"));
        std::os::unix::fs::symlink(programs.node(), &new)?;
        Ok(fs::rename(new, link)?)
    }
}

impl Control {
    /// Kills the supervisor with SIGKILL. The nodes keep running.
    pub fn kill_supervisor(&self) -> Result<()> {
        signal(self.status()?.supervisor.context("no supervisor runs")?, Signal::KILL)?;
        until("the supervisor has ended", || {
            ensure!(self.status()?.supervisor.is_none(), "it still runs");
            // Its last thread releases the lock, which can be after the process counts as ended.
            Ok(fs::File::open(self.site.state().join("supervisor.lock"))?.try_lock()?)
        })
    }

    fn status(&self) -> Result<Status> {
        Ok(serde_json::from_value(self.run(&["local", "status"])?)?)
    }
}

impl Deref for Cluster {
    type Target = Control;

    fn deref(&self) -> &Control {
        &self.control
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.finished {
            self.abort();
        }
    }
}

fn signal(pid: i32, signal: Signal) -> Result<()> {
    Ok(kill_process(Pid::from_raw(pid).context("a process has the id 0")?, signal)?)
}

/// The planner is paused, so that only the tests change shards. It still adds missing replicas.
fn manifests(site: &Site, tiering: &str, has_redis: bool) -> String {
    let [kv, admin, http, peer] = site.ports;
    let mut cluster = json!({"version": "0.1.0", "listeners": {"kv": kv, "admin": admin, "http": http, "peer": peer}});
    if has_redis {
        cluster["listeners"]["redis"] = REDIS_PORT.into();
    }
    let tiers = TIERS.map(|name| json!({"name": name}));
    let pool = json!({"cluster": CLUSTER, "replicas": 3, "tiers": tiers, "resources": {"limits": {"memory": "256Mi"}}});
    let policy = json!({"cluster": CLUSTER, "mode": "Paused", "tiering": tiering});
    let mut text = manifest("StorageCluster", CLUSTER, &cluster);
    for (name, (rank, medium)) in TIERS.into_iter().zip([(0, "NVMe"), (10, "SSD"), (20, "HDD")]) {
        let tier = json!({"cluster": CLUSTER, "rank": rank, "medium": medium, "size": "256Mi", "reserve": "4Mi"});
        text += &manifest("StorageTier", name, &tier);
    }
    text + &manifest("StoragePool", "main", &pool) + &manifest("MigrationPolicy", "manual", &policy)
}
