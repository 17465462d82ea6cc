//! How the clusters are, by their objects, at the moment somebody asks: a cluster that is gone leaves no figure behind.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kube::{Resource, ResourceExt};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use thermocline_crds::condition::{CapacityCondition, ConditionType, is_true};
use thermocline_crds::time_span::TimeSpan;
use thermocline_crds::v1alpha1::{
    BackupSchedule, Migration, MigrationPhase, MigrationPolicy, MigrationPriority, StorageCluster, StorageNode,
    StoragePool, StorageTier, TierForecast,
};

use super::figure::Figure;
use super::prefixes;
use crate::cache::Cache;

pub(super) const CLUSTER: [&str; 2] = ["namespace", "cluster"];

/// The objects that the figures are taken from.
#[derive(Default)]
pub struct Objects {
    pub clusters: Vec<Arc<thermocline_crds::Extended<StorageCluster>>>,
    pub tiers: Vec<Arc<StorageTier>>,
    pub pools: Vec<Arc<thermocline_crds::Extended<StoragePool>>>,
    pub policies: Vec<Arc<thermocline_crds::Extended<MigrationPolicy>>>,
    pub nodes: Vec<Arc<StorageNode>>,
    pub migrations: Vec<Arc<Migration>>,
    pub schedules: Vec<Arc<BackupSchedule>>,
}

/// The figures of all clusters.
pub struct ClusterFigures {
    objects: Box<dyn Fn() -> Objects + Send + Sync>,
    descriptions: Vec<Desc>,
}

/// One set of them, for one answer.
struct Gauges {
    ready: Figure,
    nodes: Figure,
    prices: Figure,
    objectives: Figure,
    forecast_shares: Figure,
    forecast_costs: Figure,
    forecast_full: Figure,
    imbalance: Figure,
    moves_back: Figure,
    migrations: Figure,
    urgent: Figure,
    health: Figure,
    backups_due: Figure,
    restorable: Figure,
    gaps: Figure,
    scaling_limited: Figure,
}

impl ClusterFigures {
    /// Those of the clusters that the cache has.
    ///
    /// # Errors
    /// That a figure's name is none.
    pub fn new(cache: Arc<Cache>) -> prometheus::Result<Self> {
        Self::of(move || Objects {
            clusters: cache.clusters.all(),
            tiers: cache.tiers.all(),
            pools: cache.pools.all(),
            policies: cache.policies.all(),
            nodes: cache.nodes.all(),
            migrations: cache.migrations.all(),
            schedules: cache.schedules.all(),
        })
    }

    pub(super) fn of(objects: impl Fn() -> Objects + Send + Sync + 'static) -> prometheus::Result<Self> {
        let figures = Gauges::new()?.all().into_iter().chain(prefixes::figures(&[])?);
        Ok(Self { objects: Box::new(objects), descriptions: figures.map(|figure| figure.description).collect() })
    }
}

impl Gauges {
    fn new() -> prometheus::Result<Self> {
        let gauge =
            |name: &str, help: &str, more: &[&'static str]| Figure::new(name, help, &[&CLUSTER[..], more].concat());
        Ok(Self {
            ready: gauge(
                "thermocline_cluster_ready",
                "1 while the StorageCluster's Ready condition is true for its current generation, else 0.",
                &[],
            )?,
            nodes: gauge(
                "thermocline_cluster_nodes",
                "Nodes of the cluster, by state: wanted (declared by its pools or added by autoscaling) or serving (Ready).",
                &["state"],
            )?,
            scaling_limited: gauge(
                "thermocline_pool_scaling_limited",
                "1 while the StoragePool's ScalingLimited condition is true, else 0.",
                &["pool"],
            )?,
            prices: gauge(
                "thermocline_tier_price_per_gibibyte_month",
                "Configured monthly price of one GiB in the tier. The label place orders the tiers; 0 is the fastest.",
                &["tier", "place"],
            )?,
            objectives: gauge(
                "thermocline_tier_read_objective_seconds",
                "Objective for the tier's p99 read latency (spec.objective.readP99). Absent if the tier has none.",
                &["tier"],
            )?,
            forecast_shares: gauge(
                "thermocline_tier_forecast_read_ratio",
                "Share of the tier reads that the tier would serve at a multiple of its size. Absent with too few reads.",
                &["tier", "times_size"],
            )?,
            forecast_costs: gauge(
                "thermocline_tier_forecast_monthly_cost",
                "Monthly cost of the tier's capacity on all nodes at a multiple of its size.",
                &["tier", "times_size"],
            )?,
            forecast_full: gauge(
                "thermocline_tier_forecast_full_seconds",
                "Time until the slowest tier is full on the first node. Absent unless it is growing or full.",
                &["tier"],
            )?,
            imbalance: gauge(
                "thermocline_cluster_imbalance_ratio",
                "Largest relative deviation of a node from its pool's mean, by bytes or CPU. Absent until measured.",
                &[],
            )?,
            moves_back: gauge(
                "thermocline_cluster_moves_back",
                "Shard moves in the last 24 hours that returned a replica to a node that it had left in that time.",
                &[],
            )?,
            migrations: gauge("thermocline_cluster_migrations", "Existing Migration objects, by phase.", &["phase"])?,
            urgent: gauge(
                "thermocline_cluster_urgent_proposals",
                "Migrations of priority High or Critical that wait for approval.",
                &[],
            )?,
            health: gauge(
                "thermocline_node_health_score",
                "Health score of the node, from 0 to 100, with its reason (the StorageNode's status.health).",
                &["node", "reason"],
            )?,
            backups_due: gauge(
                "thermocline_backup_due_timestamp_seconds",
                "First scheduled time after a BackupSchedule's last complete backup. Absent while it is suspended.",
                &["schedule"],
            )?,
            restorable: gauge(
                "thermocline_backup_restorable_timestamp_seconds",
                "Latest time that a continuous BackupSchedule can restore, or else its creation. Absent while suspended.",
                &["schedule"],
            )?,
            gaps: gauge(
                "thermocline_backup_last_gap_timestamp_seconds",
                "Start of the last gap in the changes of a continuous BackupSchedule, or 0. Absent while suspended.",
                &["schedule"],
            )?,
        })
    }

    #[allow(clippy::cast_precision_loss)] // the format has floating point numbers only
    fn set(&mut self, objects: &Objects) {
        let Objects { clusters, tiers, pools, nodes, migrations, schedules, .. } = objects;
        for schedule in schedules.iter().filter(|schedule| !schedule.spec.suspend) {
            // A schedule whose cluster does not exist has no status, and is due since its creation.
            let due = schedule.status.as_ref().map_or(&schedule.metadata.creation_timestamp, |status| &status.due_time);
            if let Some(due) = due {
                let (namespace, name) = (schedule.namespace().unwrap_or_default(), schedule.name_any());
                self.backups_due.add(&[&namespace, &schedule.spec.cluster, &name], due.0.as_second() as f64);
            }
            if schedule.spec.continuous {
                let (namespace, name) = (schedule.namespace().unwrap_or_default(), schedule.name_any());
                let labels = [namespace.as_str(), schedule.spec.cluster.as_str(), name.as_str()];
                let status = schedule.status.as_ref();
                let end = status.and_then(|status| status.windows.first()).map(|window| &window.to);
                let end = end.or(schedule.metadata.creation_timestamp.as_ref());
                self.restorable.add(&labels, end.map_or(0.0, |time| time.0.as_second() as f64));
                let gap = status.and_then(|status| status.last_gap_time.as_ref());
                self.gaps.add(&labels, gap.map_or(0.0, |time| time.0.as_second() as f64));
            }
        }
        let tiers = ByCluster::of(tiers, |tier| &tier.spec.cluster);
        let pools = ByCluster::of(pools, |pool| &pool.spec.cluster);
        let nodes = ByCluster::of(nodes, |node| &node.spec.cluster);
        let migrations = ByCluster::of(migrations, |migration| &migration.spec.cluster);
        for cluster in clusters {
            let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
            let at = [namespace.as_str(), name.as_str()];
            let status = cluster.status.as_ref();
            let conditions = status.map_or(&[][..], |status| &status.conditions);
            let is_ready = is_true(conditions, ConditionType::Ready, cluster.metadata.generation);
            self.ready.add(&at, if is_ready { 1.0 } else { 0.0 });
            if let Some(percent) = status.and_then(|status| status.imbalance_percent) {
                self.imbalance.add(&at, percent as f64 / 100.0);
            }
            self.moves_back.add(&at, status.and_then(|status| status.moves_back).unwrap_or(0) as f64);
            let mut tiers: Vec<_> = tiers.at(at).collect();
            tiers.sort_by_key(|tier| tier.spec.rank);
            for (place, tier) in tiers.iter().enumerate() {
                let labels = [at[0], at[1], &tier.name_any(), &place.to_string()];
                self.prices.add(&labels, tier.spec.cost_per_gib_month());
                if let Some(forecast) = tier.status.as_ref().and_then(|status| status.forecast.as_ref()) {
                    self.forecast(&labels[..3], forecast);
                }
                let objective = tier.spec.objective.as_ref().and_then(|objective| objective.read_p99.as_deref());
                if let Some(Ok(span)) = objective.map(str::parse::<TimeSpan>) {
                    self.objectives.add(&labels[..3], span.as_duration().as_secs_f64());
                }
            }
            let mut wanted = 0.0;
            for pool in pools.at(at) {
                let mut conditions = pool.status.iter().flat_map(|status| &status.conditions);
                let scaling = conditions.find(|one| one.type_ == CapacityCondition::ScalingLimited.as_str());
                let is_limited = scaling.is_some_and(|one| one.status == "True");
                self.scaling_limited.add(&[at[0], at[1], &pool.name_any()], if is_limited { 1.0 } else { 0.0 });
                let grown = scaling.and_then(|_| pool.status.as_ref()?.replicas).unwrap_or(0);
                wanted += grown.max(i64::from(pool.spec.replicas)) as f64;
            }
            let serves = |node: &&StorageNode| {
                let status = node.status.as_ref();
                status.is_some_and(|status| is_true(&status.conditions, ConditionType::Ready, node.metadata.generation))
            };
            let serving = nodes.at(at).filter(serves).count();
            for (state, count) in [("wanted", wanted), ("serving", serving as f64)] {
                self.nodes.add(&[at[0], at[1], state], count);
            }
            for node in nodes.at(at) {
                if let Some(health) = node.status.as_ref().and_then(|status| status.health.as_ref())
                    && let Some(score) = health.score
                {
                    let reason = health.reason.as_deref().unwrap_or_default();
                    self.health.add(&[at[0], at[1], &node.name_any(), reason], f64::from(score));
                }
            }
            self.urgent.add(&at, migrations.at(at).filter(|migration| is_urgent_proposal(migration)).count() as f64);
            // All phases from the beginning: what fails for the first time is a change, not a new figure.
            let mut phases: BTreeMap<String, f64> =
                MigrationPhase::ALL.iter().map(|phase| (format!("{phase:?}"), 0.0)).collect();
            for migration in migrations.at(at) {
                let phase = migration.status.as_ref().map(|status| status.phase).unwrap_or_default();
                *phases.entry(format!("{phase:?}")).or_default() += 1.0;
            }
            for (phase, count) in phases {
                self.migrations.add(&[at[0], at[1], &phase], count);
            }
        }
    }

    fn forecast(&mut self, tier: &[&str], forecast: &TierForecast) {
        if let Some(days) = forecast.days_until_full {
            self.forecast_full.add(tier, days * 86_400.0);
        }
        for size in &forecast.sizes {
            let scale = size.scale.to_string();
            let labels: Vec<&str> = tier.iter().copied().chain([scale.as_str()]).collect();
            self.forecast_costs.add(&labels, size.cost_per_month);
            if let Some(percent) = size.read_share_percent {
                self.forecast_shares.add(&labels, percent / 100.0);
            }
        }
    }

    fn all(self) -> [Figure; 16] {
        let Self {
            ready,
            nodes,
            prices,
            objectives,
            forecast_shares,
            forecast_costs,
            forecast_full,
            imbalance,
            moves_back,
            migrations,
            urgent,
            health,
            backups_due,
            restorable,
            gaps,
            scaling_limited,
        } = self;
        [
            ready,
            nodes,
            prices,
            objectives,
            forecast_shares,
            forecast_costs,
            forecast_full,
            imbalance,
            moves_back,
            migrations,
            urgent,
            health,
            backups_due,
            restorable,
            gaps,
            scaling_limited,
        ]
    }
}

fn is_urgent_proposal(migration: &Migration) -> bool {
    matches!(migration.spec.priority, MigrationPriority::High | MigrationPriority::Critical)
        && migration.status.as_ref().is_some_and(|status| status.phase == MigrationPhase::Proposed)
}

/// Objects of one kind by their namespace and cluster: an answer looks at each once, not once for every cluster.
struct ByCluster<'a, K>(BTreeMap<[&'a str; 2], Vec<&'a K>>);

impl<'a, K: Resource> ByCluster<'a, K> {
    fn of(objects: &'a [Arc<K>], cluster: fn(&K) -> &String) -> Self {
        let mut found = BTreeMap::<_, Vec<&K>>::new();
        for object in objects {
            let namespace = object.meta().namespace.as_deref().unwrap_or_default();
            found.entry([namespace, cluster(object)]).or_default().push(object);
        }
        Self(found)
    }

    fn at(&self, place: [&'a str; 2]) -> impl Iterator<Item = &'a K> {
        self.0.get(&place).into_iter().flatten().copied()
    }
}

impl Collector for ClusterFigures {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // The names were valid when this was made.
        let Ok(mut gauges) = Gauges::new() else { return Vec::new() };
        let objects = (self.objects)();
        gauges.set(&objects);
        let by_prefix = prefixes::figures(&objects.policies).into_iter().flatten();
        gauges.all().into_iter().chain(by_prefix).map(Figure::into_family).collect()
    }
}

impl fmt::Debug for ClusterFigures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the clusters' figures")
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use prometheus::{Encoder, Registry, TextEncoder};
    use serde::de::DeserializeOwned;

    use super::*;

    fn object<K: DeserializeOwned>(yaml: &str) -> Arc<K> {
        Arc::new(serde_yaml::from_str(yaml).unwrap())
    }

    fn told(objects: fn() -> Objects) -> String {
        let registry = Registry::new();
        registry.register(Box::new(ClusterFigures::of(objects).unwrap())).unwrap();
        let mut text = Vec::new();
        TextEncoder::new().encode(&registry.gather(), &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn a_cluster_is_told_by_its_own_objects_alone() {
        let text = told(|| {
            let kind = |kind: &str, name: &str, rest: &str| {
                format!(
                    "{{apiVersion: thermocline.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}, namespace: a}}, {rest}}}"
                )
            };
            let ready = "conditions: [{type: Ready, status: 'True', reason: AsDeclared, message: '', lastTransitionTime: '2026-01-01T00:00:00Z'}]";
            let migration = |priority: &str, phase: &str| {
                let spec = format!("spec: {{cluster: demo, kind: MergeShards, shard: 1, priority: {priority}}}");
                object::<Migration>(&kind("Migration", "one", &format!("{spec}, status: {{phase: {phase}}}")))
            };
            Objects {
                clusters: vec![object(&kind(
                    "StorageCluster",
                    "demo",
                    &format!("spec: {{version: 0.1.0}}, status: {{imbalancePercent: 25, movesBack: 2, {ready}}}"),
                ))],
                tiers: vec![
                    object(&kind("StorageTier", "cold", "spec: {cluster: demo, rank: 20, medium: HDD, size: 1Gi}")),
                    object(&kind(
                        "StorageTier",
                        "hot",
                        "spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi, costPerGiBMonth: 0.5, objective: {readP99: 5ms}}, \
                         status: {forecast: {reason: Estimated, daysUntilFull: 2, sizes: [{scale: 0.5, capacityBytes: 1, costPerMonth: 3, readSharePercent: 50}]}}",
                    )),
                ],
                pools: vec![object(&kind(
                    "StoragePool",
                    "main",
                    "spec: {cluster: demo, replicas: 3, tiers: [{name: hot}]}",
                ))],
                policies: vec![object(&kind(
                    "MigrationPolicy",
                    "rules",
                    "spec: {cluster: demo}, status: {prefixes: [{name: logs, usedBytes: 9, maxBytes: 8, overQuota: true, placement: Moving, \
                     costPerMonth: 2, tiers: [{tier: hot, usedBytes: 9, storedBytes: 18, costPerMonth: 2}]}]}",
                ))],
                nodes: vec![
                    object(&kind(
                        "StorageNode",
                        "main-0",
                        &format!("spec: {{cluster: demo, pool: main}}, status: {{{ready}}}"),
                    )),
                    object(&kind(
                        "StorageNode",
                        "main-1",
                        "spec: {cluster: demo, pool: main}, status: {health: {state: Serving, score: 40, reason: SlowDisk}}",
                    )),
                    object(&kind(
                        "StorageNode",
                        "other-0",
                        &format!("spec: {{cluster: other, pool: main}}, status: {{{ready}}}"),
                    )),
                ],
                schedules: vec![object(&kind(
                    "BackupSchedule",
                    "nightly",
                    "spec: {cluster: demo, schedule: '@daily', destination: {url: 's3://b'}, continuous: true}, \
                     status: {dueTime: '1970-01-02T00:00:00Z', windows: [{from: '1970-01-01T00:00:00Z', to: '1970-01-01T00:01:00Z'}]}",
                ))],
                migrations: vec![
                    migration("High", "Failed"),
                    migration("High", "Proposed"),
                    migration("Normal", "Proposed"),
                ],
            }
        });
        let has = |line: &str| assert!(text.lines().any(|told| told == line), "{line} is missing:\n{text}");
        has(r#"thermocline_cluster_ready{cluster="demo",namespace="a"} 1"#);
        has(r#"thermocline_backup_due_timestamp_seconds{cluster="demo",namespace="a",schedule="nightly"} 86400"#);
        has(r#"thermocline_backup_restorable_timestamp_seconds{cluster="demo",namespace="a",schedule="nightly"} 60"#);
        has(r#"thermocline_backup_last_gap_timestamp_seconds{cluster="demo",namespace="a",schedule="nightly"} 0"#);
        has(r#"thermocline_prefix_used_bytes{cluster="demo",namespace="a",rule="logs",tier="hot"} 9"#);
        has(r#"thermocline_prefix_monthly_cost{cluster="demo",namespace="a",rule="logs",tier="hot"} 2"#);
        has(r#"thermocline_prefix_quota_bytes{cluster="demo",namespace="a",rule="logs"} 8"#);
        has(r#"thermocline_prefix_over_quota{cluster="demo",namespace="a",rule="logs"} 1"#);
        has(r#"thermocline_prefix_misplaced{cluster="demo",namespace="a",rule="logs"} 0"#);
        has(r#"thermocline_cluster_moves_back{cluster="demo",namespace="a"} 2"#);
        has(r#"thermocline_cluster_imbalance_ratio{cluster="demo",namespace="a"} 0.25"#);
        has(r#"thermocline_cluster_nodes{cluster="demo",namespace="a",state="wanted"} 3"#);
        has(r#"thermocline_cluster_nodes{cluster="demo",namespace="a",state="serving"} 1"#);
        has(r#"thermocline_tier_price_per_gibibyte_month{cluster="demo",namespace="a",place="0",tier="hot"} 0.5"#);
        has(r#"thermocline_tier_price_per_gibibyte_month{cluster="demo",namespace="a",place="1",tier="cold"} 0.02"#);
        has(r#"thermocline_tier_read_objective_seconds{cluster="demo",namespace="a",tier="hot"} 0.005"#);
        assert_eq!(text.matches("thermocline_tier_read_objective_seconds{").count(), 1, "cold has no objective");
        has(r#"thermocline_tier_forecast_read_ratio{cluster="demo",namespace="a",tier="hot",times_size="0.5"} 0.5"#);
        has(r#"thermocline_tier_forecast_monthly_cost{cluster="demo",namespace="a",tier="hot",times_size="0.5"} 3"#);
        has(r#"thermocline_tier_forecast_full_seconds{cluster="demo",namespace="a",tier="hot"} 172800"#);
        has(r#"thermocline_cluster_migrations{cluster="demo",namespace="a",phase="Failed"} 1"#);
        has(r#"thermocline_cluster_migrations{cluster="demo",namespace="a",phase="Running"} 0"#);
        has(r#"thermocline_cluster_urgent_proposals{cluster="demo",namespace="a"} 1"#);
        has(r#"thermocline_node_health_score{cluster="demo",namespace="a",node="main-1",reason="SlowDisk"} 40"#);
        assert_eq!(text.matches("thermocline_node_health_score{").count(), 1, "main-0 has no score");
    }

    #[test]
    fn a_grown_pool_reports_its_added_nodes_and_its_limit() {
        let text = told(|| Objects {
            clusters: vec![object("{metadata: {name: demo, namespace: a}, spec: {version: 0.1.0}}")],
            pools: vec![object(
                "{metadata: {name: main, namespace: a}, spec: {cluster: demo}, status: {replicas: 5, conditions: [{type: ScalingLimited, \
                 status: 'True', reason: MaximumReached, message: '', lastTransitionTime: '2026-01-01T00:00:00Z'}]}}",
            )],
            ..Objects::default()
        });
        assert!(text.contains(r#"scaling_limited{cluster="demo",namespace="a",pool="main"} 1"#), "{text}");
        assert!(text.contains(r#"state="wanted"} 5"#), "{text}");
    }

    #[test]
    fn a_cluster_that_is_gone_leaves_no_figure() {
        assert_eq!(told(Objects::default), "");
    }
}
