//! Estimates the saturation of one device from the time that its requests spend queueing.
//!
//! Busy time reaches 100 % with a single request in flight, although an SSD or an array serves many at once. Saturation is
//! busy time multiplied by the share of latency above the device's unloaded latency: 0 while requests do not wait for each
//! other, and 0.9 when a device that is always busy takes ten times as long as unloaded.

use std::time::Duration;

use super::disk_statistics::{DiskCounters, Requests};

/// A request counts once more for each 128 KiB, so that the large requests of a compaction do not look like queueing.
const SECTORS_PER_UNIT: f64 = 256.0;
/// Up to this mean queue depth, latency is taken for the unloaded latency.
const SHALLOW_QUEUE: f64 = 2.0;
/// The weight of one sample in the unloaded latency.
const SMOOTHING: f64 = 1.0 / 16.0;
/// Times are counted in milliseconds, so a sample with less says little about latency.
const MIN_MILLISECONDS: u32 = 10;

/// The state of the estimate for one device.
#[derive(Debug)]
pub(super) struct Queueing {
    last: DiskCounters,
    reads: Baseline,
    writes: Baseline,
}

impl Queueing {
    /// Starts from the mean latency since boot, because the device may be saturated already.
    pub(super) fn new(counters: DiskCounters) -> Self {
        Self { last: counters, reads: Baseline::of(counters.reads), writes: Baseline::of(counters.writes) }
    }

    /// The saturation since the previous sample, from 0 to 1.
    pub(super) fn sample(&mut self, counters: DiskCounters, elapsed: Duration) -> f64 {
        let DiskCounters { reads, writes, busy_milliseconds } = counters.since(self.last);
        self.last = counters;
        let busy = f64::from(busy_milliseconds);
        let utilization = (busy / 1e3 / elapsed.as_secs_f64()).min(1.0);
        let latency = f64::from(reads.milliseconds) + f64::from(writes.milliseconds);
        if latency == 0.0 {
            // A device that is busy and completes nothing is stuck.
            let is_stuck = busy_milliseconds > 0 && reads.completed == 0 && writes.completed == 0;
            return if is_stuck { utilization } else { 0.0 };
        }
        let is_shallow = latency <= SHALLOW_QUEUE * busy;
        let unloaded = self.reads.update(reads, is_shallow) + self.writes.update(writes, is_shallow);
        // While the device is busy, at least one request is being served.
        utilization * (1.0 - unloaded.max(busy) / latency).max(0.0)
    }
}

/// The unloaded latency of reads or writes, in milliseconds per unit.
#[derive(Debug)]
struct Baseline(Option<f64>);

impl Baseline {
    fn of(requests: Requests) -> Self {
        let is_significant = requests.completed > 0 && requests.milliseconds >= MIN_MILLISECONDS;
        Self(is_significant.then(|| f64::from(requests.milliseconds) / units(requests)))
    }

    /// Learns from a sample, and returns the milliseconds that its requests would take on the unloaded device.
    fn update(&mut self, requests: Requests, is_shallow: bool) -> f64 {
        self.0 = match (self.0, Self::of(requests).0) {
            // A deep queue may only lower it, or lasting saturation would become the baseline.
            (Some(old), Some(new)) if is_shallow || new < old => Some(old + (new - old) * SMOOTHING),
            (old, new) => old.or(new),
        };
        let actual = f64::from(requests.milliseconds);
        self.0.map_or(actual, |baseline| actual.min(baseline * units(requests)))
    }
}

#[allow(clippy::cast_precision_loss)] // an estimate needs fewer than 52 bits
fn units(requests: Requests) -> f64 {
    requests.completed as f64 + requests.sectors as f64 / SECTORS_PER_UNIT
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A device that is always busy with reads.
    struct Device(Queueing);

    impl Device {
        /// One that has served 4 KiB reads one at a time, at this rate.
        fn after(reads_per_second: u64) -> Self {
            let mut device = Self(Queueing::new(DiskCounters::default()));
            assert_eq!(device.run(reads_per_second, 4, 1), 0.0, "one request at a time is no saturation");
            device
        }

        /// The saturation after ten minutes of this load.
        fn run(&mut self, reads_per_second: u64, kibibytes: u64, queue_depth: u32) -> f64 {
            let mut saturation = 0.0;
            for _ in 0..600 {
                let mut counters = self.0.last;
                counters.reads.completed += reads_per_second;
                counters.reads.sectors += reads_per_second * kibibytes * 2;
                counters.reads.milliseconds = counters.reads.milliseconds.wrapping_add(queue_depth * 1000);
                counters.busy_milliseconds += 1000;
                saturation = self.0.sample(counters, Duration::from_secs(1));
            }
            saturation
        }
    }

    #[test]
    fn a_parallel_device_is_saturated_only_when_its_latency_grows() {
        let mut ssd = Device::after(10_000);
        assert!(ssd.run(320_000, 4, 32) < 0.01);
        assert!(ssd.run(320_000, 4, 512) > 0.9);
        assert!(ssd.run(320_000, 4, 32) < 0.01);
    }

    #[test]
    fn a_serial_device_with_a_queue_is_saturated() {
        assert!(Device::after(100).run(120, 4, 16) > 0.9);
    }

    #[test]
    fn large_requests_are_not_taken_for_queueing() {
        assert!(Device::after(10_000).run(4_000, 1024, 4) < 0.2);
    }

    #[test]
    fn a_device_that_completes_nothing_is_saturated() {
        assert_eq!(Device::after(100).run(0, 4, 0), 1.0);
    }

    #[test]
    fn the_wraparound_of_the_time_counters_changes_nothing() {
        let mut ssd = Device::after(10_000);
        ssd.0.last.reads.milliseconds = u32::MAX - 599 * 512_000 - 1;
        assert!(ssd.run(320_000, 4, 512) > 0.9);
    }
}
