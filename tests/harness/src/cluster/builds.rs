//! A cluster whose supervisor and nodes can each run another build.
//!
//! The supervisor starts nodes through a symbolic link. A node changes its build when it restarts after the link was changed.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use thermocline_faults::{Signal, signal};

use super::{NODE_BINARY, OnDrop};
use crate::{Cluster, Programs, Site, until};

impl Cluster {
    /// Starts a build on the manifests and the data that are at `site`, and tracks its processes.
    pub fn open(site: Site, programs: &Programs) -> Result<Self> {
        let mut cluster = Self::declared(site, programs.clone())?;
        cluster.environment.push((NODE_BINARY.to_owned(), cluster.node_link().into()));
        cluster.start_tracked()?;
        Ok(cluster)
    }

    /// Stops the whole cluster gracefully, and starts it again with the supervisor's build.
    pub fn restart(&mut self) -> Result<()> {
        self.down()?;
        self.start_tracked()
    }

    /// Stops one node gracefully, lets the supervisor start it from `programs`, and waits until it has caught up.
    pub fn replace_node(&mut self, name: &str, programs: &Programs) -> Result<()> {
        self.check_processes()?;
        self.link_node(programs)?;
        self.tracked.insert(name.to_owned(), (programs.clone(), self.restart_node(name)?));
        self.check_processes()
    }

    /// Kills the supervisor and starts the one of `programs`, which adopts the nodes. This is a local cluster's operator upgrade.
    pub fn replace_supervisor(&mut self, programs: &Programs) -> Result<()> {
        self.kill_supervisor()?;
        self.programs = programs.clone();
        self.up()
    }

    /// Chooses the build of the nodes that start from now on.
    pub fn link_node(&self, programs: &Programs) -> Result<()> {
        ensure!(self.temporary.is_none(), "only a cluster from Cluster::open can change its build");
        let new = self.node_link().with_extension("new");
        std::os::unix::fs::symlink(programs.node(), &new)?;
        Ok(std::fs::rename(new, self.node_link())?)
    }

    /// Checks that the supervisor and every node run the intended build, and that no node has restarted unasked.
    pub fn check_processes(&self) -> Result<()> {
        self.programs.check_process("thermoctl", self.supervisor()?.context("no supervisor runs")?)?;
        let running = self.processes()?;
        ensure!(running.keys().eq(self.tracked.keys()), "the set of nodes has changed: {running:?}");
        for (name, (programs, pid)) in &self.tracked {
            ensure!(running[name] == *pid, "{name} has restarted unasked");
            programs.check_process("thermocline-node", *pid).context(name.clone())?;
        }
        Ok(())
    }

    /// Kills the supervisor and all nodes with SIGKILL.
    pub fn crash(mut self) -> Result<()> {
        self.check_processes()?;
        self.kill_supervisor()?;
        self.tracked.values().try_for_each(|(_, pid)| signal(*pid, Signal::KILL))?;
        until("the nodes have ended", || self.processes()?.is_empty().then_some(()).context("a node still runs"))?;
        self.on_drop = OnDrop::Nothing;
        Ok(())
    }

    fn start_tracked(&mut self) -> Result<()> {
        self.link_node(&self.programs)?;
        self.up()?;
        self.tracked = self.processes()?.into_iter().map(|(name, pid)| (name, (self.programs.clone(), pid))).collect();
        self.check_processes()
    }

    fn node_link(&self) -> PathBuf {
        self.directory().join("thermocline-node")
    }
}
