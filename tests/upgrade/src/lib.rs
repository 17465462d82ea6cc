//! Black-box support for upgrade tests: local clusters of the released or the current programs, driven through `thermoctl`.
//!
//! [`data_set`] fills the tiers, [`Expected`] compares the records, [`Load`] keeps clients busy, and [`fixture`] records and unpacks a
//! state directory of the release.

mod collections;
pub mod data_set;
mod expected;
pub mod fixture;
mod load;

pub use expected::Expected;
pub use load::Load;
