//! What the operator tells Prometheus: what it counts of itself, and how the clusters are that it looks after.

mod api_requests;
mod clusters;
mod figure;
mod prefixes;

use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{Encoder, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};
use thermocline_crds::Kind;
use thermocline_crds::v1alpha1::{MigrationPhase, MigrationStatus};
use thermocline_fleet::event::{Event, EventType};

use self::clusters::ClusterFigures;
use crate::cache::Cache;

pub use self::api_requests::counted;

/// The operator's figures.
pub struct Metrics {
    registry: Registry,
    /// 1 while this operator acts.
    pub leader: IntGauge,
    /// Clusters that are looked after.
    pub clusters: IntGauge,
    /// Clusters whose look is due and has not ended.
    pub queue_depth: IntGauge,
    migrations: IntCounterVec,
    failed_migrations: IntCounterVec,
    migrated: IntCounter,
    refusals: IntCounterVec,
    rounds: IntCounterVec,
    seconds: Histogram,
    /// Answers of the API server, by status.
    pub api_requests: IntCounterVec,
}

impl Metrics {
    /// All at zero.
    ///
    /// # Errors
    /// That a figure's name is none, or is there twice.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let gauge = |name, help| registered(&registry, IntGauge::new(name, help)?);
        let counters = |name, help, label| registered(&registry, IntCounterVec::new(Opts::new(name, help), &[label])?);
        let seconds =
            HistogramOpts::new("thermocline_operator_reconcile_seconds", "Duration of a cluster's reconciliation.");
        let seconds = Histogram::with_opts(seconds.buckets(vec![0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0]))?;
        let migrated = IntCounter::new("thermocline_operator_migrated_bytes_total", "Bytes moved by Migrations.")?;
        let failed = Opts::new(
            "thermocline_cluster_migrations_failed_total",
            "Migrations of the cluster that have failed since this operator became the leader.",
        );
        let metrics = Self {
            leader: gauge("thermocline_operator_leader", "1 while this operator is the leader, 0 on a standby.")?,
            clusters: gauge("thermocline_operator_clusters", "Clusters that this operator manages.")?,
            queue_depth: gauge(
                "thermocline_operator_queue_depth",
                "Clusters with a queued or running reconciliation.",
            )?,
            rounds: counters(
                "thermocline_operator_reconciles_total",
                "Reconciliations, by outcome (ok or error).",
                "outcome",
            )?,
            api_requests: counters(
                "thermocline_operator_api_requests_total",
                "Requests to the Kubernetes API server, by HTTP status code.",
                "code",
            )?,
            migrations: counters(
                "thermocline_operator_migrations_total",
                "Finished Migrations, by final phase (Completed, Cancelled, Expired or Failed).",
                "phase",
            )?,
            refusals: counters(
                "thermocline_operator_refusals_total",
                "Warning events for moves that the planner refused, by event reason.",
                "reason",
            )?,
            failed_migrations: registered(&registry, IntCounterVec::new(failed, &clusters::CLUSTER)?)?,
            migrated: registered(&registry, migrated)?,
            seconds: registered(&registry, seconds)?,
            registry,
        };
        // From the beginning, so that the first failure is a change.
        for outcome in ["ok", "error"] {
            metrics.rounds.with_label_values(&[outcome]);
        }
        for phase in MigrationPhase::ALL.iter().filter(|phase| phase.is_final()) {
            metrics.migrations.with_label_values(&[format!("{phase:?}")]);
        }
        Ok(metrics)
    }

    /// The status of a Migration was written.
    pub fn moved(&self, before: &MigrationStatus, now: &MigrationStatus) {
        let more = now.bytes_moved.unwrap_or(0).saturating_sub(before.bytes_moved.unwrap_or(0));
        self.migrated.inc_by(u64::try_from(more).unwrap_or(0));
        if now.phase.is_final() && !before.phase.is_final() {
            self.migrations.with_label_values(&[format!("{:?}", now.phase)]).inc();
        }
    }

    /// Starts a cluster's counter at zero, so that its first failure is an increase.
    pub(crate) fn add_cluster(&self, cluster: [&str; 2]) {
        self.failed_migrations.with_label_values(&cluster);
    }

    pub(crate) fn remove_cluster(&self, cluster: [&str; 2]) {
        // The only error is that the series does not exist.
        let _ = self.failed_migrations.remove_label_values(&cluster);
    }

    /// As [`moved`](Self::moved), and counts a failure for the cluster, which is given by namespace and name.
    pub(crate) fn moved_in(&self, cluster: [&str; 2], before: &MigrationStatus, now: &MigrationStatus) {
        self.moved(before, now);
        if now.phase == MigrationPhase::Failed && !before.phase.is_final() {
            self.failed_migrations.with_label_values(&cluster).inc();
        }
    }

    /// An event was told. The warnings about a pool are the planner's refusals.
    pub fn told(&self, event: &Event) {
        if event.event_type == EventType::Warning && event.kind == Kind::StoragePool.as_str() {
            self.refusals.with_label_values(&[&event.reason]).inc();
        }
    }

    /// From now on the clusters are told too: by the operator that acts, so that each figure is there once.
    ///
    /// # Errors
    /// That they are told already.
    pub fn tell_clusters(&self, cache: Arc<Cache>) -> Result<(), prometheus::Error> {
        self.registry.register(Box::new(ClusterFigures::new(cache)?))
    }

    /// A look at a cluster has ended.
    pub fn looked(&self, outcome: &'static str, took: Duration) {
        self.rounds.with_label_values(&[outcome]).inc();
        self.seconds.observe(took.as_secs_f64());
    }

    /// As Prometheus reads them.
    ///
    /// # Errors
    /// That they form no valid text.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, figure: C) -> Result<C, prometheus::Error> {
    registry.register(Box::new(figure.clone())).map(|()| figure)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_and_the_end_of_a_migration_are_counted_once_however_often_its_status_is_written() {
        use MigrationPhase::{Completed, Pending, Running};
        let status = |(phase, bytes_moved)| MigrationStatus { phase, bytes_moved, ..MigrationStatus::default() };
        let written =
            [(Pending, None), (Running, Some(40)), (Completed, Some(100)), (Completed, Some(100))].map(status);
        let metrics = Metrics::new().unwrap();
        written.array_windows().for_each(|[before, now]| metrics.moved(before, now));
        assert_eq!((metrics.migrated.get(), metrics.migrations.with_label_values(&["Completed"]).get()), (100, 1));
    }

    #[test]
    fn failed_migrations_are_counted_from_zero_while_their_cluster_exists() {
        use MigrationPhase::{Failed, Running};
        let (metrics, cluster) = (Metrics::new().unwrap(), ["a", "demo"]);
        let series = r#"thermocline_cluster_migrations_failed_total{cluster="demo",namespace="a"}"#;
        let has = |value: &str| metrics.text().unwrap().contains(&format!("{series} {value}"));
        metrics.add_cluster(cluster);
        assert!(has("0"));
        let written = [Running, Failed, Failed].map(|phase| MigrationStatus { phase, ..MigrationStatus::default() });
        written.array_windows().for_each(|[before, now]| metrics.moved_in(cluster, before, now));
        assert!(has("1"));
        metrics.remove_cluster(cluster);
        assert!(!has(""));
    }

    /// Reads the collector itself, because a registry omits the families that have no sample yet.
    fn reference_rows(collector: &dyn Collector) -> Vec<String> {
        let families = collector.collect();
        let mut rows = Vec::new();
        for description in collector.desc() {
            let (name, help) = (&description.fq_name, &description.help);
            let family = families.iter().find(|family| family.name() == name.as_str()).unwrap();
            let kind = format!("{:?}", family.get_field_type()).to_lowercase();
            let labels: Vec<String> = description.variable_labels.iter().map(|label| format!("`{label}`")).collect();
            rows.push(format!("| `{name}` | {kind} | {} | {help} |", labels.join(", ")));
        }
        rows
    }

    /// The node's test of the same name owns the other table of the page.
    #[test]
    fn the_metrics_reference_is_up_to_date() {
        let per_cluster = ClusterFigures::of(clusters::Objects::default).unwrap();
        // No `..` in this pattern: a new metric must not compile until it is listed here.
        let Metrics {
            registry: _,
            leader,
            clusters,
            queue_depth,
            migrations,
            failed_migrations,
            migrated,
            refusals,
            rounds,
            seconds,
            api_requests,
        } = Metrics::new().unwrap();
        let collectors: [&dyn Collector; 11] = [
            &leader,
            &clusters,
            &queue_depth,
            &rounds,
            &seconds,
            &api_requests,
            &migrations,
            &migrated,
            &refusals,
            &per_cluster,
            &failed_migrations,
        ];
        let rows: Vec<String> = collectors.into_iter().flat_map(reference_rows).collect();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (start, end) = ("<!-- BEGIN GENERATED: operator -->", "<!-- END GENERATED: operator -->");
        let (before, rest) = page.split_once(start).unwrap();
        let (_, after) = rest.split_once(end).unwrap();
        let header = "| Metric | Type | Labels | Help |\n|---|---|---|---|";
        let generated = format!("{before}{start}\n\n{header}\n{}\n\n{end}{after}", rows.join("\n"));
        if std::env::var_os("THERMOCLINE_UPDATE_GENERATED").is_some() {
            std::fs::write(path, generated).unwrap();
        } else {
            assert!(
                page == generated,
                "docs/reference/metrics.md is outdated: rerun with THERMOCLINE_UPDATE_GENERATED=1"
            );
        }
    }
}
