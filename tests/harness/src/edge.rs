//! An edge process outside any pool, so that a test can put proxies between it and the cluster.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::{CLUSTER, Cluster, Process, READY_FILE, Ready, metric, until};

/// A running edge. Dropping it kills the process.
#[derive(Debug)]
pub struct Edge {
    /// Its client port.
    pub kv: SocketAddr,
    /// Its admin port.
    pub admin: SocketAddr,
    http: SocketAddr,
    process: Process,
}

impl Edge {
    /// Starts an edge, and waits until it follows the change feed.
    pub fn start(cluster: &Cluster, upstream: &[SocketAddr], cache_size: &str) -> Result<Self> {
        let directory = tempfile::tempdir_in(cluster.directory())?.keep();
        let any_port = SocketAddr::from((cluster.site.address, 0));
        let configuration = json!({
            "node": "edge",
            "cluster": CLUSTER,
            "listen": {"kv": any_port, "admin": any_port, "http": any_port},
            "memoryLimit": "256Mi",
            "securityDirectory": cluster.is_secured.then(|| cluster.security_directory()),
            "edge": {"region": "test", "upstream": upstream, "cacheSize": cache_size},
        });
        std::fs::write(directory.join("edge.yaml"), configuration.to_string())?;
        let mut command = cluster.programs.command("thermocline-node");
        command.current_dir(&directory).args(["--config", "edge.yaml", "--ready-file", READY_FILE, "--log", "warn"]);
        let process = Process::spawn(&mut command)?;
        let Ready { kv, admin, http, .. } = until("the edge serves", || {
            let ready = Ready::read(&directory)?;
            ensure!(metric(ready.http, r#"thermocline_health{state="serving"}"#)? > 0.0, "its feed has not started");
            Ok(ready)
        })?;
        Ok(Self { kv, admin, http, process })
    }

    /// The value of one series.
    pub fn metric(&self, series: &str) -> Result<f64> {
        metric(self.http, series)
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}
