//! An edge process outside any pool, so that a test can put proxies between it and the cluster.

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::json;

use crate::{CLUSTER, Cluster, Node, free_address, metric, until};

/// A running edge. Dropping it kills the process.
#[derive(Debug)]
pub struct Edge {
    /// Its client port.
    pub kv: SocketAddr,
    /// Its admin port.
    pub admin: SocketAddr,
    /// Its Redis port.
    pub redis: SocketAddr,
    node: Node,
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
        std::fs::write(directory.join("node.yaml"), configuration.to_string())?;
        let (redis, mut command) = (free_address(), cluster.programs.command("thermocline-node"));
        let node = Node::spawn(command.env("THERMOCLINE_REDIS_LISTEN", redis.to_string()), &directory)?;
        until("the edge serves", || node.metric(r#"thermocline_health{state="serving"}"#) > Some(0.0));
        Ok(Self { kv: node.ready.kv, admin: node.ready.admin, redis, node })
    }

    /// The value of one series.
    pub fn metric(&self, series: &str) -> Result<f64> {
        metric(self.node.ready.http, series)
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.node.process.id()
    }
}
