//! Records what [`crate::autoscaling`] has decided. The next round carries it out like a change of the spec.

use std::collections::BTreeMap;

use jiff::Timestamp;
use thermocline_crds::condition::{self, CapacityCondition, CapacityReason};
use thermocline_crds::{Extensible, Kind, Object};
use thermocline_proto::v1;

use super::Controller;
use crate::autoscaling::{Decision, Limits, Member, Pool, Scaler, Step, quantity};
use crate::desired::Desired;
use crate::home::Home;
use crate::status;

/// The timers and the last decision of each pool that has autoscaling.
#[derive(Default)]
pub(super) struct Scalers(BTreeMap<String, (Scaler, Decision)>);

impl Scalers {
    /// Whether a node is to slow its writers until its pool has grown.
    pub(super) fn paces(&self, node: &str) -> bool {
        self.0.values().any(|(_, decision)| decision.paced.iter().any(|paced| paced == node))
    }

    /// Whether a pool may still get room by growing.
    pub(super) fn can_help(&self, pool: &str) -> bool {
        self.0.get(pool).is_some_and(|(_, decision)| decision.can_help)
    }

    /// Sets or removes the condition ScalingLimited. `changed` has the objects whose status differs from the `stored` one.
    pub(super) fn describe(&self, stored: &[Object], changed: &mut Vec<Object>, now: Timestamp) {
        let about = CapacityCondition::ScalingLimited.as_str();
        status::amend(Kind::StoragePool, stored, changed, |object| {
            let scaler = self.0.get(object.name());
            if let Object::StoragePool(pool) = object {
                let (is_enabled, generation) = (pool.extensions().autoscaling.is_some(), pool.metadata.generation);
                let conditions = &mut pool.status.get_or_insert_default().conditions;
                if !is_enabled {
                    conditions.retain(|one| one.type_ != about);
                } else if let Some((_, Decision { reason, message, .. })) = scaler {
                    let verdict = (*reason != CapacityReason::WithinLimits).into();
                    condition::set_named(conditions, about, verdict, reason.as_str(), message, generation, now);
                }
            }
        });
    }
}

impl<H: Home> Controller<H> {
    pub(super) async fn autoscale(
        &mut self,
        objects: &[Object],
        desired: &Desired,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        let mut previous = std::mem::take(&mut self.scalers.0);
        for object in objects {
            let Some(pool) = self.scalable(object, desired, statuses) else { continue };
            let name = object.name();
            let mut scaler = previous.remove(name).map(|(scaler, _)| scaler).unwrap_or_default();
            let decision = scaler.decide(&pool, (self.clock)());
            let growth = self.memory.rosters.get_mut(name).and_then(|roster| roster.growth.as_mut());
            if let (Some(step), Some(growth)) = (decision.step, growth) {
                growth.record(pool.tier, step);
                let (reason, remedy) = match step {
                    Step::TierBytes(bytes) => ("GrowingTier", format!("growing it to {}", quantity(bytes))),
                    Step::Replicas(count) => ("AddingNode", format!("growing the pool to {count} nodes")),
                };
                let message = format!("tier {} is nearly full: {remedy}", pool.tier);
                self.events.note(Kind::StoragePool, name, reason, &message).await;
            }
            self.scalers.0.insert(name.to_owned(), (scaler, decision));
        }
    }

    /// `None` unless the object is a pool that may grow now.
    fn scalable<'a>(
        &self,
        object: &Object,
        desired: &'a Desired,
        statuses: &'a BTreeMap<String, v1::NodeStatus>,
    ) -> Option<Pool<'a>> {
        let Object::StoragePool(pool) = object else { return None };
        if desired.paused || desired.unfollowed.contains(object.name()) {
            return None;
        }
        let limits = Limits::of(&pool.extensions().autoscaling?);
        let staying = desired.nodes.iter().filter(|(_, node)| node.pool == object.name() && !node.leaves);
        let tier = staying.clone().find_map(|(_, node)| node.tiers.tiers.last())?;
        let members = staying.map(|(name, node)| Member {
            name,
            // A node that has not applied the last step would ask for one after the other.
            status: statuses.get(name).filter(|status| status.tiers_generation == node.tiers.generation),
            volume: self.home.volume(name, &tier.name),
        });
        Some(Pool { limits, tier: &tier.name, tier_bytes: tier.size_bytes, members: members.collect() })
    }
}
