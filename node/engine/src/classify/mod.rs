//! The tiering policy, and its temperatures applied to sampled rates. Pure: no storage, clock or randomness.
//!
//! - [`Policy::validate`] checks a [`Policy`] against the tiers and returns a [`ValidPolicy`].
//! - `age.rs` plans demotion by age from a [`ClassifierInput`].
//! - [`explain()`] and [`range_class`] apply the same thresholds to one key or range.
//! - [`classify`] also plans promotion and eviction from rates, for use outside an engine. An engine decides those per key.
//!
//! A range's rate is per key: its reads less those of its admitted keys, divided by the number of its other keys.
pub(crate) mod age;
mod explain;
mod input;
pub(crate) mod survey;
pub(crate) mod thresholds;

pub use age::{EVEN, StuckRange};
pub use explain::{ExplainInput, Explanation, range_class};
pub(crate) use explain::{explain_key, retained};
pub use input::{ClassifierInput, KeyInput, RangeInput, TierState};
pub(crate) use thresholds::is_hot;

pub use crate::compat::choice::{Classification, MoveChoice, MoveReason};
pub use crate::compat::classifier::classify;
pub use crate::compat::explain::explain;
pub use crate::policy::{Policy, PolicyError, Temperature, ValidPolicy, ValidTemperature};

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
mod tests;
