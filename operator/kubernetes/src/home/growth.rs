//! The volumes of pools that grow by themselves.

use serde::Deserialize;
use thermocline_crds::v1alpha1::ValidatedTier;
use thermocline_fleet::home::Volume;
use thermocline_fleet::roster::{Rosters, pool_of};

use super::KubernetesHome;
use crate::build;
use crate::names::memory;

/// The part of the controller's memory that has the growth.
#[derive(Deserialize)]
struct Remembered {
    rosters: Rosters,
}

impl KubernetesHome {
    /// The tiers of a node, with the sizes that they have grown to.
    pub(super) fn grown_tiers_of(&self, node: &str) -> Vec<ValidatedTier> {
        let mut tiers = self.tiers_of(node);
        if let Some(roster) = pool_of(node).and_then(|pool| self.stored_rosters()?.remove(pool)) {
            roster.apply_growth(&mut tiers);
        }
        tiers
    }

    fn stored_rosters(&self) -> Option<Rosters> {
        let stored = self.cache.configurations.get(&self.namespace, &memory(&self.cluster))?;
        let remembered: Remembered = serde_json::from_str(stored.data.as_ref()?.get("memory")?).ok()?;
        Some(remembered.rosters)
    }

    pub(super) fn tier_volume(&self, node: &str, tier: &str) -> Option<Volume> {
        let claim = self.claim_of(node, tier)?;
        let class = claim.spec.as_ref()?.storage_class_name.as_ref().and_then(|name| self.cache.classes.outside(name));
        build::volume_of(&claim, class.is_some_and(|class| class.allow_volume_expansion == Some(true)))
    }
}
