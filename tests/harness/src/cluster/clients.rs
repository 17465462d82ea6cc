//! The addresses of a cluster's nodes, and clients of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use thermocline_client::{Authenticated, Client, Credentials, Endpoints, Options};
use tonic::transport::Endpoint;

use crate::{Cluster, NODES, Ready, metric, scrape, until};

impl Cluster {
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

    /// A Redis client of a node.
    pub fn redis_client(&self, node: &str) -> Result<redis::Client> {
        Ok(redis::Client::open(format!("redis://{}", self.redis(node)?))?)
    }

    /// A blocking connection to the Redis port of a node. Its timeout catches hangs.
    pub fn connect(&self, node: &str) -> Result<redis::Connection> {
        let connection = self.redis_client(node)?.get_connection()?;
        connection.set_read_timeout(Some(Duration::from_secs(120)))?;
        Ok(connection)
    }

    /// The sum of a series over the default pool.
    pub fn total(&self, series: &str) -> Result<f64> {
        NODES.iter().map(|node| self.metric(node, series)).sum()
    }

    /// The value of one series, such as `thermocline_replicas{role="leader"}`.
    pub fn metric(&self, node: &str, series: &str) -> Result<f64> {
        metric(self.http(node)?, series)
    }

    /// A node's metrics, as text.
    pub fn metrics(&self, node: &str) -> Result<String> {
        scrape(self.http(node)?)
    }

    /// Whether a node has enabled each feature that its build supports.
    pub fn features(&self, node: &str) -> Result<BTreeMap<String, bool>> {
        let feature = |line: &str| {
            let (name, value) = line.strip_prefix("thermocline_feature_enabled{feature=\"")?.split_once("\"} ")?;
            Some((name.to_owned(), value == "1"))
        };
        Ok(self.metrics(node)?.lines().filter_map(feature).collect())
    }

    /// Waits until every Active node has enabled all features of its build.
    pub fn until_features_are_enabled(&self) -> Result<()> {
        until("all features are enabled", || {
            for node in self.endpoints()?.nodes() {
                let features = self.features(&node.name)?;
                ensure!(features.values().all(|is_enabled| *is_enabled), "{} has {features:?}", node.name);
            }
            Ok(())
        })
    }

    /// The Active nodes.
    pub fn endpoints(&self) -> Result<Endpoints> {
        Ok(Endpoints::read(&self.site.state().join("endpoints.yaml"))?)
    }

    /// A client of the Active nodes.
    pub async fn client(&self) -> Result<Client> {
        self.client_with(options()).await
    }

    /// As [`Self::client`], with other options.
    pub async fn client_with(&self, options: Options) -> Result<Client> {
        Ok(Client::connect_with(self.endpoints()?, options, &self.credentials()?).await?)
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

    fn ready(&self, node: &str) -> Result<Ready> {
        ensure!(self.node_directory(node).is_dir(), "the cluster has no node {node}");
        until("the node has started", || Ready::read(&self.node_directory(node)))
    }
}

/// The timeout catches hangs. It allows for a busy host.
fn options() -> Options {
    Options { timeout: Duration::from_secs(60), ..Options::default() }
}
