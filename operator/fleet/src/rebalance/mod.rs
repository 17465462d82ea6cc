//! Moves between nodes, as the planner sees them: its input is made of what the nodes say and of the Migrations (`state`), its
//! rules of the policies (`policies`). What becomes of its output is in [`crate::migrations`]. Pure.

mod averages;
mod bandwidth;
mod busy;
mod cold;
mod failures;
mod faults;
mod follower_reads;
mod growth;
mod health;
mod imbalance;
mod impairment;
mod level;
mod news;
mod policies;
mod split_keys;
mod state;
mod surges;
#[cfg(test)]
mod test_fleet;
mod troughs;
mod write_bursts;

pub use averages::LoadAverage;
pub(crate) use bandwidth::NodeBandwidths;
pub use busy::BusyShards;
pub(crate) use cold::{ColdRule, ColdShards};
pub use failures::Failures;
pub(crate) use faults::{faulty_for, faulty_replicas};
pub(crate) use follower_reads::FollowerReads;
pub(crate) use growth::Growth;
pub(crate) use health::{HealthReport, NodeHealths};
pub use imbalance::{Balance, disk_imbalance};
pub use level::LevelDisks;
pub use news::RefusalNews;
pub use policies::{policies, policy};
pub(crate) use split_keys::divided_loads;
pub(crate) use state::without_outdated;
pub use state::{
    Heard, Known, Moves, all_shards, fleet_parts, involved, is_absorbed, is_counted_on, is_empty, is_lost, led, named,
    one_a_shard, strangers, was_away,
};
pub(crate) use surges::Surges;
pub(crate) use write_bursts::WriteBursts;
