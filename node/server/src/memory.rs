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

/// A limit that gives the engine so many bytes. It has two steps for each doubling, so that it rarely changes.
pub(crate) fn limit_for_engine(bytes: u64, has_shards: bool) -> u64 {
    let mut limits = (27..62).flat_map(|shift| [2_u64 << shift, 3_u64 << shift]);
    limits.find(|limit| divide(*limit, has_shards).engine >= bytes).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_needed_limit_is_the_first_step_that_gives_the_engine_enough() {
        assert_eq!([1, 224, 225, 400].map(|mib| limit_for_engine(mib << 20, true) >> 20), [256, 512, 768, 1024]);
    }
}
