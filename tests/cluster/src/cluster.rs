//! A running local cluster.

mod recorded;

use std::net::{SocketAddr, TcpListener};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use thermocline_client::{Authenticated, Client, Credentials, Endpoints, Options};
use thermocline_faults::{Signal, signal};
use thermocline_upgrade::{Control, Programs, Site, metric, scrape};
use tonic::transport::Endpoint;

use crate::ready::Ready;
use crate::{CLUSTER, Spec, until};

/// A local cluster on its own loopback addresses. Dropping it stops its processes. [`Control`] has the shard operations.
#[derive(Debug)]
pub struct Cluster {
    control: Control,
    spec: Mutex<Spec>,
    redis_port: Option<u16>,
    pub(crate) is_secured: bool,
    is_finished: bool,
    _directory: TempDir,
}

impl Cluster {
    /// Starts a cluster, and waits until its shards have settled and its features are enabled.
    pub fn start(mut spec: Spec) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("thermocline-layers-").tempdir()?;
        let site = Site::free(directory.path())?;
        let [kv, admin, http, peer] = site.ports;
        let redis_port = spec.has_redis.then(|| further_port(&site)).transpose()?;
        spec = spec.cluster(json!({"listeners": {"kv": kv, "admin": admin, "http": http, "peer": peer}}));
        spec = spec.cluster(json!({"listeners": {"redis": redis_port}}));
        std::fs::write(site.manifests(), spec.manifests())?;
        let up = if spec.is_single_node() { Control::start_supervisor } else { Control::up };
        Self::launch(spec, directory, site, redis_port, up)
    }

    /// Starts the cluster whose manifests are at `site`.
    fn launch(
        spec: Spec,
        directory: TempDir,
        site: Site,
        redis_port: Option<u16>,
        up: fn(&Control) -> Result<()>,
    ) -> Result<Self> {
        let supervisor = Programs::pinned_in(&site.directory)?;
        let mut cluster = Self {
            control: Control { name: CLUSTER, site, supervisor, environment: spec.environment.clone() },
            is_secured: spec.is_secured,
            spec: Mutex::new(spec),
            redis_port,
            is_finished: false,
            _directory: directory,
        };
        if cluster.is_secured {
            let directory = cluster.security_directory().display().to_string();
            cluster.control.environment.push(("THERMOCLINE_SECURITY_DIR".to_owned(), directory));
        }
        up(&cluster)?;
        if cluster.is_secured {
            cluster.add_admin()?;
        }
        until("all features are enabled", || cluster.check_features())?;
        Ok(cluster)
    }

    /// Ends a successful test. Without this call, dropping the cluster prints its logs.
    pub fn finish(mut self) -> Result<()> {
        self.resume_all();
        self.run(&["local", "down"])?;
        self.is_finished = true;
        Ok(())
    }

    /// A directory for the test's files, which is removed with the cluster.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.site.directory
    }

    /// The directory with a node's configuration, log and data.
    #[must_use]
    pub fn node_directory(&self, node: &str) -> PathBuf {
        self.site.node(node)
    }

    /// `thermoctl -o json ARGUMENTS`, with full access to this cluster.
    #[must_use]
    pub fn thermoctl(&self, arguments: &[&str]) -> Command {
        self.command(arguments)
    }

    /// Creates an object, or applies a JSON merge patch to its `spec`.
    pub fn apply(&self, kind: &str, name: &str, patch: Value) -> Result<()> {
        let manifest = self.spec.lock().unwrap_or_else(PoisonError::into_inner).patch(kind, name, patch);
        self.control.apply(&manifest)
    }

    /// The client port of a node. Like the other addresses, it waits until the node has started.
    pub fn kv(&self, node: &str) -> Result<SocketAddr> {
        Ok(self.ready(node)?.kv)
    }

    /// The admin port of a node.
    pub fn admin(&self, node: &str) -> Result<SocketAddr> {
        Ok(self.ready(node)?.admin)
    }

    /// The metrics port of a node.
    pub fn http(&self, node: &str) -> Result<SocketAddr> {
        Ok(self.ready(node)?.http)
    }

    /// The Redis port of a node.
    pub fn redis(&self, node: &str) -> Result<SocketAddr> {
        Ok((self.kv(node)?.ip(), self.redis_port.context("the Spec has no Redis listener")?).into())
    }

    /// The value of one series, such as `thermocline_replicas{role="leader"}`.
    pub fn metric(&self, node: &str, series: &str) -> Result<f64> {
        metric(self.http(node)?, series)
    }

    /// The Active nodes.
    pub fn endpoints(&self) -> Result<Endpoints> {
        Ok(Endpoints::read(&self.site.state().join("endpoints.yaml"))?)
    }

    /// A client of the Active nodes.
    pub async fn client(&self) -> Result<Client> {
        Ok(Client::connect_with(self.endpoints()?, options(), &self.credentials()?).await?)
    }

    /// A client with one endpoint.
    pub async fn client_of(&self, kv: SocketAddr) -> Result<Client> {
        Ok(Client::connect_with(Endpoints::parse_list(&format!("{kv}:1"))?, options(), &self.credentials()?).await?)
    }

    /// A channel for generated clients. Call it on a runtime.
    pub fn channel(&self, address: SocketAddr) -> Result<Authenticated> {
        self.channel_as(address, &self.credentials()?)
    }

    /// As [`Self::channel`], with other credentials.
    pub fn channel_as(&self, address: SocketAddr, credentials: &Credentials) -> Result<Authenticated> {
        let dialer = credentials.dialer(&address.to_string())?;
        Ok(dialer.authenticate(dialer.channel(Endpoint::from_shared(format!("http://{address}"))?)))
    }

    /// The process id of a running node.
    pub fn pid(&self, node: &str) -> Result<u32> {
        let found = self.processes()?.into_iter().find(|(name, _)| name == node);
        Ok(found.with_context(|| format!("{node} does not run"))?.1)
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

    /// Moves a data replica of the key's shard to the node of its witness.
    pub fn move_shard(&self, key: &str) -> Result<()> {
        self.exchange(key).map(drop)
    }

    /// Transfers the leadership of the key's shard to its follower.
    pub fn move_leader(&self, key: &str) -> Result<()> {
        self.transfer_leadership(key, self.shard_of(key)?.follower()?)
    }

    fn ready(&self, node: &str) -> Result<Ready> {
        ensure!(self.node_directory(node).is_dir(), "the cluster has no node {node}");
        until("the node has started", || Ready::read(&self.node_directory(node)))
    }

    fn processes(&self) -> Result<Vec<(String, u32)>> {
        let status = self.run(&["local", "status"])?;
        let process =
            |node: &Value| Some((node["name"].as_str()?.to_owned(), node["process"].as_u64()?.try_into().ok()?));
        Ok(status["nodes"].as_array().into_iter().flatten().filter_map(process).collect())
    }

    fn resume_all(&self) {
        for (_, pid) in self.processes().unwrap_or_default() {
            // A node may have ended meanwhile.
            let _ = signal(pid, Signal::CONT);
        }
    }

    fn check_features(&self) -> Result<()> {
        for node in self.endpoints()?.nodes() {
            for line in scrape(self.http(&node.name)?)?.lines() {
                ensure!(!line.starts_with("thermocline_feature_enabled") || line.ends_with(" 1"), "{line}");
            }
        }
        Ok(())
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
        if !self.is_finished {
            self.resume_all();
            self.abort();
        }
    }
}

/// The timeout catches hangs. It allows for a busy host.
fn options() -> Options {
    Options { timeout: Duration::from_secs(60), ..Options::default() }
}

fn further_port(site: &Site) -> Result<u16> {
    loop {
        let port = TcpListener::bind((site.address, 0))?.local_addr()?.port();
        if !site.ports.contains(&port) {
            return Ok(port);
        }
    }
}
