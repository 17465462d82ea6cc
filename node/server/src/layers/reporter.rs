//! The probes, metrics and status of a layer.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use prometheus::TextEncoder;
use thermocline_proto::v1;
use thermocline_system::Load;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Layer;
use crate::convert;
use crate::facade::FacadeError;
use crate::health::{self, HealthBoard};
use crate::http;
use crate::metrics::snapshot::Families;
use crate::metrics::{self as table, NodeMetrics};

/// The counterpart of [`Facade`](crate::facade::Facade) for a layer.
pub(crate) struct Reporter {
    pub(crate) node: String,
    pub(crate) layer: Arc<dyn Layer>,
    pub(crate) health: HealthBoard,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) load: watch::Receiver<Load>,
    pub(crate) started: Instant,
}

impl Reporter {
    pub(crate) fn http_routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/metrics", get(metrics))
            .route("/healthz", get(http::alive))
            .route("/readyz", get(ready))
            .with_state(self)
    }

    /// Copies the layer's health to the board, until the task is aborted.
    pub(crate) async fn monitor(self: Arc<Self>) {
        loop {
            tokio::time::sleep(health::INTERVAL).await;
            self.health.note(self.layer.health());
        }
    }

    /// It may block.
    pub(super) fn status(&self) -> v1::NodeStatus {
        let (mut described, health) = (v1::NodeStatus::default(), self.health.now());
        self.layer.describe(&mut described);
        v1::NodeStatus {
            node: self.node.clone(),
            version: crate::VERSION.to_owned(),
            health: health.message().into(),
            health_reason: health.reason().to_owned(),
            uptime_ms: convert::millis(self.started.elapsed()),
            load: Some(convert::load(&self.load.borrow())),
            ..described
        }
    }

    async fn metrics_text(self: Arc<Self>) -> Result<String, FacadeError> {
        let (mut out, load) = (Families::default(), *self.load.borrow());
        out.process(self.started.elapsed(), &self.health.now());
        out.set(&table::CPU_USAGE, &[], load.cpu_ratio);
        out.set(&table::MEMORY, &[], load.memory_bytes as f64);
        out.set(&table::MEMORY_LIMIT, &[], load.memory_limit_bytes as f64);
        let mut families = out.families;
        families.extend(self.metrics.collect());
        families.extend(tokio::task::spawn_blocking(move || self.layer.metrics()).await?);
        families.retain(|family| !family.get_metric().is_empty());
        Ok(TextEncoder::new().encode_to_string(&families)?)
    }
}

async fn metrics(State(reporter): State<Arc<Reporter>>) -> Response {
    http::metrics_response(reporter.metrics_text().await)
}

async fn ready(State(reporter): State<Arc<Reporter>>) -> Response {
    http::readiness(&reporter.health.now())
}
