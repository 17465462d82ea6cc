//! Both ends of the replicas' messages: [`Wire`] sends them, and [`ReplicasService`] receives them.

mod append_codec;
pub(crate) mod appending;
mod following;
pub(crate) mod freshness;
mod service;
mod wire;

pub(crate) use following::PROMOTION_BUDGET;
pub(crate) use service::resident;
pub use service::{ReplicasService, only_for, only_members};
pub use wire::Wire;

/// The replicas of this node.
pub type NodeHost = thermocline_shard::host::Host<thermocline_engine::Engine, Wire>;
