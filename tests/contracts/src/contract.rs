//! The contracts that a release fixes.

use anyhow::Result;

use crate::{Build, Outline, observe};

/// One public interface, with one outline in each release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contract {
    /// The client API and the protocol between nodes.
    Grpc,
    /// The CRDs that the chart installs and that `crdgen` writes.
    Crds,
    /// The chart's values.
    Helm,
    /// The commands and flags of all programs.
    Flags,
    /// The node's configuration file.
    NodeConfig,
    /// The node's exit codes and ready file.
    NodeProcess,
    /// The exit codes and JSON output of `thermoctl`, and the metrics of its local cluster's nodes.
    Cluster,
    /// The exit codes and JSON output of the kubectl plugin.
    Plugin,
    /// The operator's exit codes and metrics.
    Operator,
    /// The generated metrics reference. It covers the metrics that no test run provokes.
    MetricsReference,
    /// The exit code and JSON output of `thermoctl demo`, which takes minutes.
    Demo,
}

impl Contract {
    /// Every contract.
    pub const ALL: [Self; 11] = [
        Self::Grpc,
        Self::Crds,
        Self::Helm,
        Self::Flags,
        Self::NodeConfig,
        Self::NodeProcess,
        Self::Cluster,
        Self::Plugin,
        Self::Operator,
        Self::MetricsReference,
        Self::Demo,
    ];

    /// The name of its outline's file, and its key in `exceptions.yaml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Crds => "crds",
            Self::Helm => "helm",
            Self::Flags => "flags",
            Self::NodeConfig => "node-config",
            Self::NodeProcess => "node-process",
            Self::Cluster => "cluster",
            Self::Plugin => "plugin",
            Self::Operator => "operator",
            Self::MetricsReference => "metrics-reference",
            Self::Demo => "demo",
        }
    }

    /// Whether two observations of one build can differ.
    pub(crate) const fn depends_on_timing(self) -> bool {
        matches!(self, Self::Cluster | Self::Operator)
    }

    /// The outline of `build`. Where facts appear over time, the observation waits for the `expected` ones.
    pub(crate) fn observe(self, build: &Build, expected: &Outline) -> Result<Outline> {
        match self {
            Self::Grpc => observe::files::grpc(build),
            Self::Crds => observe::files::crds(build),
            Self::Helm => observe::files::helm(build),
            Self::Flags => observe::flags::outline(build),
            Self::NodeConfig => observe::node::config(build),
            Self::NodeProcess => observe::node::process(build),
            Self::Cluster => observe::thermoctl::outline(build, expected),
            Self::Plugin => observe::plugin::outline(build),
            Self::Operator => observe::operator::outline(build, expected),
            Self::MetricsReference => observe::files::metrics_reference(build),
            Self::Demo => observe::thermoctl::demo(build),
        }
    }
}
