//! The processes of a cluster, and signals to them.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_faults::{Signal, signal};

use crate::{Cluster, Ready, until};

impl Cluster {
    /// The process ids of the running nodes, by name.
    pub fn processes(&self) -> Result<BTreeMap<String, u32>> {
        let status = self.run(&["local", "status"])?;
        let process =
            |node: &Value| Some((node["name"].as_str()?.to_owned(), node["process"].as_u64()?.try_into().ok()?));
        Ok(status["nodes"].as_array().into_iter().flatten().filter_map(process).collect())
    }

    /// The process id of a running node.
    pub fn pid(&self, node: &str) -> Result<u32> {
        self.processes()?.remove(node).with_context(|| format!("{node} does not run"))
    }

    /// The process id of the supervisor, if it runs.
    pub fn supervisor(&self) -> Result<Option<u32>> {
        Ok(serde_json::from_value(self.run(&["local", "status"])?["supervisor"].take())?)
    }

    /// Sends SIGKILL to a node. The supervisor restarts it.
    pub fn kill(&self, node: &str) -> Result<()> {
        Ok(signal(self.pid(node)?, Signal::KILL)?)
    }

    /// Sends SIGSTOP to a node, and waits until it has stopped.
    pub fn pause(&self, node: &str) -> Result<()> {
        Ok(signal(self.pid(node)?, Signal::STOP)?)
    }

    /// Sends SIGCONT to a node.
    pub fn resume(&self, node: &str) -> Result<()> {
        Ok(signal(self.pid(node)?, Signal::CONT)?)
    }

    /// Stops a node gracefully, and waits until it has restarted and caught up. Returns its new process id.
    pub fn restart_node(&self, node: &str) -> Result<u32> {
        let old = self.pid(node)?;
        signal(old, Signal::TERM)?;
        let new = until(&format!("{node} has restarted"), || {
            let new = self.pid(node)?;
            ensure!(new != old && Ready::read(&self.node_directory(node))?.pid == new, "it is not ready");
            Ok(new)
        })?;
        self.settled_shards()?;
        Ok(new)
    }

    /// Kills the supervisor with SIGKILL. The nodes keep running.
    pub fn kill_supervisor(&self) -> Result<()> {
        signal(self.supervisor()?.context("no supervisor runs")?, Signal::KILL)?;
        until("the supervisor has ended", || {
            ensure!(self.supervisor()?.is_none(), "it still runs");
            // Its last thread releases the lock, which can be after the process counts as ended.
            Ok(fs::File::open(self.site.state().join("supervisor.lock"))?.try_lock()?)
        })
    }

    pub(super) fn resume_all(&self) {
        for pid in self.processes().unwrap_or_default().into_values() {
            // A node may have ended meanwhile.
            let _ = signal(pid, Signal::CONT);
        }
    }
}
