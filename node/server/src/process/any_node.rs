//! The node of whichever layer the configuration selects.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, pending};

use super::ProcessError;
use crate::args::RequestLimits;
use crate::config::Configuration;
use crate::layers::{self, LayerError};
use crate::metrics::NodeMetrics;
use crate::node::layered::LayerNode;
use crate::node::{Node, NodeError, Stopped};
use crate::ready_file::Addresses;
use crate::security::Security;

pub(super) enum AnyNode {
    Active(Node),
    Layer(LayerNode),
}

impl AnyNode {
    pub(super) async fn start(
        configuration: Configuration,
        limits: RequestLimits,
        metrics: Arc<NodeMetrics>,
        security: Option<Arc<Security>>,
    ) -> Result<Self, ProcessError> {
        Ok(if layers::is_selected(&configuration) {
            Self::Layer(Box::pin(LayerNode::start(configuration, limits, metrics, security)).await?)
        } else {
            Self::Active(Box::pin(Node::start_secured(configuration, limits, metrics, security)).await?)
        })
    }

    pub(super) fn addresses(&self) -> &Addresses {
        match self {
            Self::Active(node) => node.addresses(),
            Self::Layer(node) => &node.addresses,
        }
    }

    pub(super) fn restart_due(&self) -> impl Future<Output = ()> + use<> {
        match self {
            Self::Active(node) => Either::Left(node.restart_due()),
            Self::Layer(_) => Either::Right(pending()),
        }
    }

    pub(super) async fn failed(&mut self) -> ProcessError {
        match self {
            Self::Active(node) => node.failed().await.into(),
            Self::Layer(node) => node.failed().await.into(),
        }
    }

    pub(super) async fn stop(self, grace: Duration) -> Result<Stopped, ProcessError> {
        match self {
            Self::Active(node) => Ok(node.stop(grace).await?),
            Self::Layer(node) => Ok(node.stop(grace).await?),
        }
    }
}

impl From<LayerError> for ProcessError {
    fn from(error: LayerError) -> Self {
        error.downcast::<NodeError>().map_or_else(Self::Layer, |error| Self::Node(*error))
    }
}
