//! Tells a saturated device from a hung one, by the kernel's counters.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::device::{DeviceNumber, device_of};
use super::disk_statistics::DiskCounters;
use super::load::Roots;

/// The counters are compared over this time.
const WINDOW: Duration = Duration::from_secs(5);
/// The mean number of requests in flight from which a queue is deep.
const DEPTH: u128 = 8;

/// Watches whether a device completes the requests of a deep queue. Without counters, as on NFS or ZFS, it never does.
#[derive(Debug)]
pub struct DeepQueue {
    diskstats: PathBuf,
    device: Option<DeviceNumber>,
    /// The counters at the start of the window, and the time since.
    window: Option<(DiskCounters, Duration)>,
    is_draining: bool,
}

impl DeepQueue {
    /// Watches the device of `directory`.
    pub fn new(roots: &Roots, directory: &Path) -> Self {
        Self { diskstats: roots.proc.join("diskstats"), device: device_of(directory), window: None, is_draining: false }
    }

    /// Whether it did in the last whole window. `elapsed` is the time since the previous call. Does not touch the device.
    pub fn is_draining(&mut self, elapsed: Duration) -> bool {
        self.window = self.window.map(|(before, age)| (before, age + elapsed));
        if self.window.is_none_or(|(_, age)| age >= WINDOW) {
            let diskstats = std::fs::read_to_string(&self.diskstats).unwrap_or_default();
            let now = self.device.and_then(|device| DiskCounters::parse(&diskstats, device));
            self.is_draining = self.window.zip(now).is_some_and(|((before, age), now)| drains(now.since(before), age));
            self.window = now.map(|now| (now, Duration::ZERO));
        }
        self.is_draining
    }

    /// Forgets the window while the answer is not needed.
    pub const fn reset(&mut self) {
        (self.window, self.is_draining) = (None, false);
    }
}

/// The kernel adds a request's latency when it completes, so a hung device adds none.
fn drains(increase: DiskCounters, time: Duration) -> bool {
    u128::from(increase.reads.milliseconds) + u128::from(increase.writes.milliseconds) >= DEPTH * time.as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_device_that_completes_many_slow_requests_is_draining() {
        let root = tempfile::tempdir().unwrap();
        let roots = Roots { proc: root.path().into(), cgroup: root.path().into() };
        let DeviceNumber { major, minor } = device_of(root.path()).unwrap();
        let mut queue = DeepQueue::new(&roots, root.path());
        let mut sample = |writes: u32, milliseconds: u32| {
            let line = format!("{major} {minor} sda 0 0 0 0 {writes} 0 0 {milliseconds} 0 0 0\n");
            std::fs::write(root.path().join("diskstats"), line).unwrap();
            queue.is_draining(WINDOW)
        };
        assert!(!sample(0, 0));
        assert!(sample(500, 160_000), "32 requests in flight");
        assert!(!sample(500, 160_000), "nothing completes");
        assert!(!sample(5_500, 165_000), "one request in flight");
    }
}
