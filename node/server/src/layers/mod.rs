//! The roles of a node without Raft shards: an edge or a validator.
//!
//! A [`Layer`] brings its gRPC services and its background work. [`LayerNode`](crate::node::layered::LayerNode) runs it behind the
//! same listeners and security as an Active node, and [`Reporter`] supplies its probes, metrics and status.

mod admin;
#[cfg(feature = "authority")]
mod authority;
mod edge;
mod reporter;

use std::sync::Arc;

use prometheus::proto::MetricFamily;
use thermocline_node_config::MemoryBudget;
use thermocline_proto::v1;
use thermocline_redis::Proxy;
use thermocline_security::Dialer;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

pub(crate) use self::admin::StatusService;
pub(crate) use self::reporter::Reporter;
use crate::admission::AdmissionPool;
use crate::config::Configuration;
use crate::health::NodeHealth;
use crate::metrics::NodeMetrics;

/// The failure of a layer. A boxed [`NodeError`](crate::node::NodeError) keeps its exit code.
pub(crate) type LayerError = Box<dyn std::error::Error + Send + Sync>;

/// The parts of the process that a layer may use.
pub(crate) struct Context {
    pub(crate) configuration: Configuration,
    pub(crate) budget: MemoryBudget,
    /// Dials other nodes with this node's certificate.
    pub(crate) dialer: Dialer,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) requests: AdmissionPool,
    /// Cancelled when shutdown begins. Streams without an end of their own must end then.
    pub(crate) draining: CancellationToken,
}

/// The services and the background work of an edge or a validator.
#[tonic::async_trait]
pub(crate) trait Layer: Send + Sync {
    /// Adds the services of the client port.
    fn client_routes(&self, routes: Routes) -> Routes;

    /// Adds the services of the admin port. A secured node also serves them on its client port.
    fn admin_routes(&self, routes: Routes) -> Routes;

    /// The server of the Redis port.
    fn redis(&self) -> Option<Proxy> {
        None
    }

    /// It is polled, and must not block.
    fn health(&self) -> NodeHealth;

    /// The layer's own metrics. It may block.
    fn metrics(&self) -> Vec<MetricFamily>;

    /// Adds to the status that every node reports. It may block.
    fn describe(&self, status: &mut v1::NodeStatus);

    /// Works until `stop`, which follows the drain of the listeners. An earlier return ends the process.
    async fn run(&self, stop: CancellationToken) -> Result<(), LayerError>;
}

/// Whether the configuration describes an edge or a validator.
pub(crate) const fn is_selected(configuration: &Configuration) -> bool {
    configuration.edge.is_some() || configuration.authority.is_some()
}

/// Opens the layer that the configuration selects.
pub(crate) async fn open(context: &Context) -> Result<Arc<dyn Layer>, LayerError> {
    if let Some(settings) = &context.configuration.edge {
        return edge::open(context, settings);
    }
    #[cfg(feature = "authority")]
    if let Some(config) = &context.configuration.authority {
        return authority::open(context, config).await;
    }
    Err("this build cannot run a validator; build thermocline-node with the cargo feature `authority`".into())
}
