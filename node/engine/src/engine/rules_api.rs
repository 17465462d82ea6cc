//! Tier rules. They are stored, so that no eviction after a restart precedes them.

use super::{Components, Engine};
use crate::classify::Explanation;
use crate::error::{EngineError, Result};
use crate::format::meta;
use crate::placement::{TierRule, TierRuleState};
use crate::range::KeyRange;
use crate::storage::TierState;

impl Engine {
    /// Replaces all tier rules, with one synced write if they differ. Where pins compete for a tier, the earlier rule wins.
    ///
    /// # Errors
    /// When ranges overlap or storage fails; the old rules stay.
    #[doc(hidden)]
    pub fn set_tier_rules(&self, rules: &[TierRule]) -> Result<()> {
        self.components.replace_rules(rules, || {
            let encoded = serde_json::to_vec(rules)
                .map_err(|error| EngineError::Invalid(format!("cannot encode the tier rules: {error}")))?;
            self.components.storage.database.put_meta(meta::TIER_RULES, &encoded, true)
        })
    }

    /// Replaces the ascending ranges in which even a few deletes free their space soon, also under writes. They are not stored.
    #[doc(hidden)]
    pub fn expedite_reclaim(&self, ranges: Vec<KeyRange>) {
        *self.components.mover.control.expedited.lock() = ranges;
    }

    /// The bytes of [`range_size`](Self::range_size), without the cost of estimating records.
    #[doc(hidden)]
    pub fn range_bytes(&self, range: &KeyRange) -> Result<Vec<u64>> {
        self.components.storage.tier_bytes(range)
    }

    /// The name and state of each rule, in their order. Does no I/O.
    #[doc(hidden)]
    #[must_use]
    pub fn tier_rule_states(&self) -> Vec<(String, TierRuleState)> {
        let table = self.components.placer.heat.placement.rules.table();
        table.rules.iter().map(|rule| (rule.stated.name.clone(), rule.state())).collect()
    }

    /// Whether a valid rule gives the key a slowest tier, even if it has yielded. Does no I/O.
    #[doc(hidden)]
    #[must_use]
    pub fn is_pinned(&self, key: &[u8]) -> bool {
        let table = self.components.placer.heat.placement.rules.table();
        table.rule_of(key).is_some_and(|rule| rule.stated.slowest.is_some())
    }
}

impl Components {
    fn replace_rules(&self, rules: &[TierRule], persist: impl FnOnce() -> Result<()>) -> Result<()> {
        let tiers: Vec<&str> = self.storage.tiers.iter().map(TierState::name).collect();
        self.placer.heat.placement.rules.replace(rules, &tiers, persist)
    }

    pub(super) fn recover_rules(&self) -> Result<()> {
        let Some(stored) = self.storage.database.get_meta(meta::TIER_RULES)? else { return Ok(()) };
        match serde_json::from_slice::<Vec<TierRule>>(&stored) {
            Ok(rules) => self.replace_rules(&rules, || Ok(())),
            Err(error) => {
                tracing::warn!(%error, "cannot decode the stored tier rules; placing by heat until they are set again");
                Ok(())
            }
        }
    }

    /// The explanation of a key in `tier`, if a rule overrides that tier or the `class` that its heat earns.
    pub(super) fn explain_rule(&self, key: &[u8], tier: usize, class: &str) -> Option<Explanation> {
        let table = self.placer.heat.placement.rules.table();
        let (rule, by_heat) = (table.rule_of(key)?, self.storage.tier_named(class).ok()?);
        let (allowed, wanted) = (rule.bounds().nearest(tier), rule.bounds().nearest(by_heat));
        let name = |tier: usize| self.storage.tiers[tier].name();
        let decision = if allowed != tier {
            format!("will move to {} once that has room, unless tiering is paused", name(allowed))
        } else if wanted == by_heat {
            return None;
        } else if wanted == tier {
            format!("stays in {}", name(tier))
        } else {
            format!("may move from {} as far as {}", name(tier), name(wanted))
        };
        let rule = format!("the prefix rule {} limits its tiers", rule.stated.name);
        Some(Explanation { class: name(wanted).to_owned(), rule, decision })
    }
}
