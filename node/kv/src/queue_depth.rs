//! Adaptive concurrency for a tier's device: a backlog waits in the node, and not in the device.
//!
//! Evictions share the device with reads, and writers wait for evictions. Behind 64 reads on a hard disk, each I/O of an eviction
//! would take half a second.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// Each call that takes longer lowers the depth by one.
const TARGET_LATENCY: Duration = Duration::from_millis(100);
/// Enough for a hard disk to reorder its seeks.
const MIN_DEPTH: usize = 8;

/// Lowers a queue's depth by withholding its permits. The default never withholds one.
#[derive(Debug, Default)]
pub(crate) struct QueueDepth(Mutex<Withheld>);

#[derive(Debug, Default)]
struct Withheld {
    permits: Vec<OwnedSemaphorePermit>,
    limit: usize,
}

impl QueueDepth {
    pub(crate) fn adaptive(max_depth: usize) -> Self {
        Self(Mutex::new(Withheld { permits: Vec::new(), limit: max_depth.saturating_sub(MIN_DEPTH) }))
    }

    /// Ends a call. A fast one raises the depth by one if the queue has no free permit.
    pub(crate) fn finish(&self, permit: OwnedSemaphorePermit, latency: Duration) {
        if latency > TARGET_LATENCY {
            let mut withheld = self.0.lock();
            if withheld.permits.len() < withheld.limit {
                withheld.permits.push(permit);
            }
        } else if permit.semaphore().available_permits() == 0 {
            self.0.lock().permits.pop();
        }
    }

    pub(crate) fn withheld(&self) -> usize {
        self.0.lock().permits.len()
    }

    /// Restores the full depth for good.
    pub(crate) fn disable(&self) {
        *self.0.lock() = Withheld::default();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn the_depth_follows_the_speed_of_a_saturated_device() {
        let (depth, permits) = (QueueDepth::adaptive(64), Arc::new(Semaphore::new(64)));
        let settled = |iops: u32| {
            let mut running = VecDeque::new();
            for _ in 0..200 {
                running.extend(std::iter::from_fn(|| Arc::clone(&permits).try_acquire_owned().ok()));
                let latency = Duration::from_secs(running.len() as u64) / iops;
                depth.finish(running.pop_front().unwrap(), latency);
            }
            64 - depth.withheld()
        };
        assert_eq!([150, 10_000, 10].map(settled), [16, 64, MIN_DEPTH]);
        depth.disable();
        assert_eq!(settled(10), 64);
    }
}
