//! What of a status is a figure, and when a status is worth writing.

use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{NodeHealthStatus, PrefixPlacement, SizeForecast, TierForecast, TierInPool};
use thermocline_planner::policy::defaults::{HYSTERESIS, IMBALANCE_PERCENT};

/// Down to this nodes are levelled. Under it their imbalance changes all the time, and asks for nothing.
const LEVEL_PERCENT: f64 = IMBALANCE_PERCENT / HYSTERESIS;

/// Whether a change of status is told at once: conditions, states and everything else that is no figure.
#[must_use]
pub fn is_urgent(old: &Object, new: &Object) -> bool {
    without_figures(old) != without_figures(new)
}

/// Whether a figure moved by 5 % or more, or a forecast has changed.
#[must_use]
pub fn is_material(old: &Object, new: &Object) -> bool {
    if forecast_differs(forecast(old), forecast(new)) {
        return true;
    }
    let (old, new) = (figures(old), figures(new));
    old.len() != new.len() || old.iter().zip(&new).any(|(old, new)| (old - new).abs() > 0.05 * old.abs().max(new.abs()))
}

fn forecast(object: &Object) -> Option<&TierForecast> {
    let Object::StorageTier(tier) = object else { return None };
    tier.status.as_ref()?.forecast.as_ref()
}

/// Estimates are noisy: shares count from two points, and days from a fifth.
fn forecast_differs(old: Option<&TierForecast>, new: Option<&TierForecast>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return old.is_some() != new.is_some() };
    let gap = |old: Option<f64>, new: Option<f64>| (old.unwrap_or(0.0) - new.unwrap_or(0.0)).abs();
    let share_differs = |(old, new): (&SizeForecast, &SizeForecast)| {
        gap(old.read_share_percent, new.read_share_percent).max(gap(old.hit_percent, new.hit_percent)) >= 2.0
    };
    old.reason != new.reason
        || gap(old.days_until_full, new.days_until_full) > old.days_until_full.unwrap_or(0.0) / 5.0
        || old.sizes.iter().zip(&new.sizes).any(share_differs)
}

fn figures(object: &Object) -> Vec<f64> {
    let count = |number: i64| number as f64;
    match object {
        Object::StorageNode(node) => node
            .status
            .iter()
            .flat_map(|status| &status.tiers)
            .flat_map(|tier| [count(tier.capacity_bytes), count(tier.used_bytes), count(tier.keys)])
            .chain(node.status.iter().filter_map(|status| status.health.as_ref()).flat_map(health_figures))
            .collect(),
        Object::StorageTier(tier) => tier
            .status
            .iter()
            .flat_map(|status| &status.pools)
            .flat_map(|pool| {
                [
                    count(pool.capacity_bytes),
                    count(pool.used_bytes),
                    count(pool.keys),
                    pool.read_share_percent.unwrap_or(0.0),
                    pool.client_read_share_percent.unwrap_or(0.0),
                    pool.memory_read_share_percent.unwrap_or(0.0),
                    pool.read_p99_microseconds.map_or(0.0, count),
                ]
            })
            .collect(),
        Object::Migration(migration) => {
            migration.status.iter().filter_map(|status| status.bytes_moved).map(count).collect()
        }
        Object::StorageCluster(cluster) => {
            let told = cluster.status.iter().filter_map(|status| status.imbalance_percent);
            // From there on, so that one percent more than is aimed at counts.
            told.map(|percent| (count(percent) - LEVEL_PERCENT).max(0.0)).collect()
        }
        Object::MigrationPolicy(policy) => {
            let rules = policy.prefix_statuses();
            let moving = rules.iter().map(|rule| f64::from(rule.placement == PrefixPlacement::Moving));
            let tiers = rules.iter().flat_map(|rule| &rule.tiers);
            tiers
                .flat_map(|tier| [tier.used_bytes as f64, tier.stored_bytes as f64, tier.cost_per_month])
                .chain(moving)
                .collect()
        }
        _ => Vec::new(),
    }
}

/// The details quote measurements, so only their number counts.
fn health_figures(health: &NodeHealthStatus) -> [f64; 2] {
    [health.score.map_or(0.0, f64::from), health.details.len() as f64]
}

fn without_figures(object: &Object) -> Object {
    let mut object = object.clone();
    match &mut object {
        Object::StorageNode(node) => {
            for tier in node.status.iter_mut().flat_map(|status| &mut status.tiers) {
                // Whether a tier holds anything is more than a figure: one that does cannot be taken away.
                (tier.capacity_bytes, tier.used_bytes, tier.keys) = (0, 0, tier.keys.min(1));
            }
            if let Some(health) = node.status.as_mut().and_then(|status| status.health.as_mut()) {
                (health.score, health.details) = (None, Vec::new());
            }
        }
        Object::StorageTier(tier) => {
            if let Some(status) = &mut tier.status {
                status.forecast = None;
            }
            for pool in tier.status.iter_mut().flat_map(|status| &mut status.pools) {
                *pool = TierInPool {
                    pool: pool.pool.clone(),
                    capacity_bytes: 0,
                    used_bytes: 0,
                    keys: 0,
                    read_share_percent: None,
                    client_read_share_percent: None,
                    memory_read_share_percent: None,
                    read_p99_microseconds: None,
                    cost_per_month: None,
                };
            }
        }
        Object::Migration(migration) => {
            if let Some(status) = &mut migration.status {
                status.bytes_moved = None;
            }
        }
        Object::StorageCluster(cluster) => {
            if let Some(status) = &mut cluster.status {
                status.imbalance_percent = None;
            }
        }
        Object::MigrationPolicy(policy) => {
            let mut rules = policy.prefix_statuses();
            for rule in &mut rules {
                (rule.used_bytes, rule.cost_per_month, rule.tiers) = (0, 0.0, Vec::new());
                // Placed and Moving alternate under writes.
                rule.placement = rule.placement.max(PrefixPlacement::Moving);
            }
            policy.set_prefix_statuses(rules);
        }
        Object::StoragePool(_) => {}
    }
    object
}
