//! Gives the row cache all memory that the process does not use otherwise.
//!
//! The input is the resident size, so every consumer counts without reporting: requests, Redis buffers, scripts, imports,
//! memtables, stacks, code and fragmentation. The governor has its own thread and never waits for a device or an async worker.
//! Between samples, the `Gate` wakes it for large allocations.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::ElasticCache;

use super::gate::{Gate, OPEN};
use crate::allocator;
use crate::process::kibibytes;

const MIB: u64 = 1 << 20;
/// The next sample is due before growth at this rate could reach the limit.
const GROWTH_PER_MS: u64 = 4 * MIB;
const MIN_PAUSE_MS: u64 = 4;
const MAX_PAUSE_MS: u64 = 250;
/// A past peak of the other consumers decays by the whole limit in this time. Without that delay, the cache would fill and
/// evict with each memtable.
const DECAY_MS: u64 = 64_000;
const HOST_CHECK_MS: u64 = 500;

/// Starts the thread, which ends when the store is gone.
pub fn start(limit: u64, cache: ElasticCache) -> io::Result<()> {
    let gate = Arc::new(Gate::new(File::open("/proc/self/statm")?, limit / 64));
    std::thread::Builder::new().name("memory".to_owned()).spawn(move || run(limit, &cache, &gate)).map(drop)
}

fn run(limit: u64, cache: &ElasticCache, gate: &Arc<Gate>) {
    gate.install();
    let (mut governor, mut host_due_ms, mut waiting_bytes) = (Governor::new(limit), 0_u64, 0);
    while let Some(rows) = cache.used_bytes() {
        let resident = gate.resident_bytes().unwrap_or(limit);
        if host_due_ms == 0 {
            let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
            governor.limit = host_limit(&meminfo, resident).map_or(limit, |host| host.min(limit));
            host_due_ms = HOST_CHECK_MS;
        }
        let step = governor.step(resident + waiting_bytes, rows);
        host_due_ms = host_due_ms.saturating_sub(step.pause_ms);
        cache.resize(step.capacity);
        if step.capacity + MIB < rows {
            // Freed pages that stayed resident would count as another consumer's at the next sample.
            allocator::purge();
        }
        gate.set_ceiling(ceiling(limit, rows));
        waiting_bytes = gate.next_batch(Duration::from_millis(step.pause_ms)).min(limit);
    }
    gate.set_ceiling(OPEN);
}

/// A quarter of the headroom above the target, so that a steady load never waits. Nor does any load once rows cannot yield.
const fn ceiling(limit: u64, rows: u64) -> u64 {
    if rows <= floor(limit) { OPEN } else { target(limit) + limit / 32 }
}

/// The resident size to aim for. The headroom takes the growth between two samples. In a cgroup it is also the kernel's, for
/// sockets and the page cache.
const fn target(limit: u64) -> u64 {
    limit - limit / 8
}

/// The row cache's least capacity.
const fn floor(limit: u64) -> u64 {
    limit / 64
}

/// The limits of a host's processes may add up to more than it has, so a node counts on only half of the available memory.
fn host_limit(meminfo: &str, resident: u64) -> Option<u64> {
    Some(resident + kibibytes(meminfo, "MemAvailable:")? / 2)
}

struct Step {
    capacity: u64,
    pause_ms: u64,
}

/// Decides the row cache's capacity. Pure.
struct Governor {
    limit: u64,
    /// The recent peak of the memory outside the row cache.
    others: u64,
}

impl Governor {
    const fn new(limit: u64) -> Self {
        Self { limit, others: 0 }
    }

    fn step(&mut self, resident: u64, rows: u64) -> Step {
        let (target, floor, others) = (target(self.limit), floor(self.limit), resident.saturating_sub(rows));
        // A burst is expected to go on for another sample.
        let peak = self.others.max(others + resident.saturating_sub(target)).min(target);
        // An empty cache has nothing to yield, and grows too slowly to need frequent samples.
        let room = if rows <= floor { self.limit } else { self.limit.saturating_sub(resident) };
        let pause_ms = (room / GROWTH_PER_MS).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
        self.others = peak.saturating_sub(self.limit / DECAY_MS * pause_ms);
        Step { capacity: (target - peak).max(floor), pause_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The capacity in MiB.
    fn step(governor: &mut Governor, others: u64, rows: u64) -> u64 {
        governor.step((others + rows) * MIB, rows * MIB).capacity / MIB
    }

    #[test]
    fn rows_get_the_unused_memory_yield_at_once_and_return_gradually() {
        let governor = &mut Governor::new(256 * MIB);
        assert_eq!([step(governor, 104, 0), step(governor, 104, 120)], [120, 120]);
        assert_eq!(step(governor, 124, 120), 80);
        assert_eq!(step(governor, 104, 80), 80);
        assert_eq!((0..2000).fold(80, |rows, _| step(governor, 104, rows)), 120);
        assert_eq!(step(governor, 300, 120), 4);
    }

    #[test]
    fn allocations_wait_only_while_rows_can_yield() {
        assert_eq!([120, 4].map(|rows| ceiling(256 * MIB, rows * MIB)), [232 * MIB, OPEN]);
    }

    #[test]
    fn rows_yield_when_the_host_runs_short() {
        let limit = host_limit("MemFree: 1 kB\nMemAvailable:   49152 kB\n", 1000 * MIB).unwrap();
        assert_eq!(limit, 1024 * MIB);
        assert!(step(&mut Governor::new(limit), 100, 900) < 800);
        assert_eq!(host_limit("", 0), None);
    }

    #[test]
    fn samples_are_frequent_only_while_rows_hold_memory_near_the_limit() {
        let pause_ms = |resident: u64, rows: u64| Governor::new(256 * MIB).step(resident * MIB, rows * MIB).pause_ms;
        assert_eq!([pause_ms(96, 20), pause_ms(216, 120), pause_ms(260, 120), pause_ms(260, 0)], [40, 10, 4, 64]);
    }
}
