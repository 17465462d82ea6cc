//! Estimates how long a read would wait at a device or a peer, from the reads in flight and the latency of earlier ones.

use std::time::Duration;

/// A device with fewer reads in flight has no backlog, however slow it is. These reads also keep its estimate current.
const MIN_IN_FLIGHT: u32 = 4;
/// A device that answers sooner is faster than a follower read.
const MIN_DEVICE_TIME: Duration = Duration::from_millis(1);
/// Caps a sample, so that a few preempted threads do not look like a slow device.
const MAX_DEVICE_TIME: Duration = Duration::from_millis(8);
/// The samples that an average covers.
const WINDOW: u32 = 32;

/// A moving average, which is the plain mean until its window is full.
#[derive(Debug, Default)]
pub(crate) struct Average {
    value: f64,
    samples: u32,
}

impl Average {
    pub(crate) fn add(&mut self, sample: f64) {
        self.samples = WINDOW.min(self.samples + 1);
        self.value += (sample - self.value) / f64::from(self.samples);
    }

    pub(crate) const fn get(&self) -> f64 {
        self.value
    }
}

/// The reads that this node has at one device or peer.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    in_flight: u32,
    seconds: Average,
    position: Average,
}

impl Queue {
    pub(crate) const fn is_idle(&self) -> bool {
        self.in_flight == 0
    }

    pub(crate) const fn in_flight(&self) -> u32 {
        self.in_flight
    }

    /// Returns the read's position, from 1.
    pub(crate) const fn enter(&mut self) -> u32 {
        self.in_flight += 1;
        self.in_flight
    }

    pub(crate) const fn leave(&mut self) {
        self.in_flight -= 1;
    }

    pub(crate) fn observe(&mut self, position: u32, latency: Duration) {
        self.seconds.add(latency.as_secs_f64());
        self.position.add(f64::from(position));
    }

    /// The latency of one more read, if the queue is saturated.
    pub(crate) fn expected_seconds(&self) -> f64 {
        self.seconds.get() * f64::from(self.in_flight + 1) / self.position.get().max(1.0)
    }
}

/// The latency of a device that reads queue for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    /// Of the recent reads.
    pub(crate) recent_seconds: f64,
    /// Of one more read.
    pub(crate) expected_seconds: f64,
}

/// The queue of a local tier.
#[derive(Debug, Default)]
pub(crate) struct DeviceQueue {
    pub(crate) queue: Queue,
    device_time: Duration,
}

impl DeviceQueue {
    /// `device_time` is the part of `latency` that the read spent in the engine. It excludes the wait for a thread and a CPU.
    pub(crate) fn observe(&mut self, position: u32, latency: Duration, device_time: Duration) {
        self.queue.observe(position, latency);
        self.device_time = (self.device_time * (WINDOW - 1) + device_time.min(MAX_DEVICE_TIME)) / WINDOW;
    }

    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let queue = &self.queue;
        (queue.in_flight >= MIN_IN_FLIGHT && self.device_time >= MIN_DEVICE_TIME)
            .then(|| Backlog { recent_seconds: queue.seconds.get(), expected_seconds: queue.expected_seconds() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_queue_at_a_slow_device_is_a_backlog() {
        let has_backlog = |in_flight: u32, device_micros: fn(u32) -> u64| {
            let mut device = DeviceQueue::default();
            device.queue.in_flight = in_flight;
            (0..200).any(|read| {
                device.observe(in_flight, Duration::from_millis(50), Duration::from_micros(device_micros(read)));
                device.backlog().is_some()
            })
        };
        assert!(has_backlog(32, |_| 3000));
        assert!(!has_backlog(2, |_| 50_000), "a slow device without a queue");
        assert!(!has_backlog(500, |read| if read.is_multiple_of(20) { 50_000 } else { 100 }), "a busy CPU");
    }
}
