//! The engine and the log store under process kills, power loss, corruption, and full or slow disks.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod checkpoint_power_loss;
mod cold_device;
mod corruption;
mod damaged_tiers;
mod failed_steps;
mod full_disk;
mod kill;
mod log_power_loss;
mod power_loss;
