//! The node's memory budget.

use thermocline_node_config::MemoryBudget;
use thermocline_system::enforced_limit;
pub(crate) use thermocline_system::memory::{governor, is_elastic, trim_near_limit};

use crate::config::{ByteSize, Settings};

/// The budget for the configured limit, else for that of the control group or the host.
pub fn budget(settings: &Settings) -> MemoryBudget {
    divide(settings.memory_limit.map_or_else(enforced_limit, ByteSize::bytes), settings.shards.is_some())
}

/// The budget of a node with or without shards.
pub fn divide(limit: u64, has_shards: bool) -> MemoryBudget {
    if has_shards { MemoryBudget::replicated(limit) } else { MemoryBudget::standalone(limit) }
}
