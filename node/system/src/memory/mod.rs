//! Keeps the process within its memory limit: sizes the row cache, and returns freed memory to the system.

pub(crate) mod gate;
pub mod governor;

use std::time::Duration;

use thermocline_node_config::MINIMUM_MEMORY_BYTES;
use tokio_util::sync::CancellationToken;

use crate::{allocator, machine_memory_bytes, resident_bytes};

/// How often the resident size is compared with the limit.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The row cache yields to glibc's free pages too, which hides their growth. So every so many checks disregard the last trim.
const CHECKS_PER_TRIM: u32 = 16;

/// Whether the row cache may grow into the unused part of `limit`. A node without a limit shares the host's memory with other
/// programs, and one below the minimum has none to spare.
pub fn is_elastic(limit: u64) -> bool {
    let host = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| machine_memory_bytes(&text));
    host.is_some_and(|host| (MINIMUM_MEMORY_BYTES..host).contains(&limit))
}

/// Trims the allocator whenever the process has grown near its limit, until the token is cancelled.
pub async fn trim_near_limit(limit: u64, stop: CancellationToken) {
    let (mut trimmed_to, mut checks) = (0, 0);
    while stop.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await.is_some() {
        let Some(now) = resident() else { continue };
        checks = (checks + 1) % CHECKS_PER_TRIM;
        trimmed_to = if checks == 0 { 0 } else { now.min(trimmed_to) };
        if is_trim_due(limit, now, trimmed_to) && tokio::task::spawn_blocking(allocator::trim).await.is_ok() {
            trimmed_to = resident().unwrap_or(now);
        }
    }
}

/// A trim costs page faults later, so it is not repeated while the process keeps the size that the last one left.
const fn is_trim_due(limit: u64, resident: u64, trimmed_to: u64) -> bool {
    resident > limit / 8 * 5 && resident > trimmed_to + limit / 32
}

fn resident() -> Option<u64> {
    resident_bytes(&std::fs::read_to_string("/proc/self/status").ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allocator_is_trimmed_near_the_limit_and_again_only_after_growth() {
        assert!(!is_trim_due(512, 300, 0));
        assert!(is_trim_due(512, 400, 0));
        assert!(!is_trim_due(512, 400, 390));
        assert!(is_trim_due(512, 420, 390));
    }
}
