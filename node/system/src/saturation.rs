//! Samples the I/O saturation of a node, on which the planner decides.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::block_devices::members;
use super::cgroup::ControlGroup;
use super::device::{DeviceNumber, device_of};
use super::disk_statistics::DiskCounters;
use super::load::Roots;
use super::pressure::io_stalled_microseconds;
use super::queueing::Queueing;

/// A device's saturation counts in full once the node waits for I/O this share of the time. The kernel does not count
/// every wait, such as one for a journal commit, as I/O pressure.
const FULL_PRESSURE: f64 = 0.5;

/// Samples the disks under a node's directories, and the I/O pressure of its cgroup.
#[derive(Debug)]
pub struct SaturationSampler {
    diskstats: PathBuf,
    group: ControlGroup,
    /// The estimate starts with a disk's first counters.
    disks: HashMap<DeviceNumber, Option<Queueing>>,
    stalled_microseconds: Option<u64>,
}

impl SaturationSampler {
    /// Watches the devices of `directories`.
    pub fn new(roots: &Roots, directories: &[&Path]) -> Self {
        let cgroups = std::fs::read_to_string(roots.proc.join("self/cgroup")).unwrap_or_default();
        let devices = directories.iter().filter_map(|directory| device_of(directory));
        Self {
            diskstats: roots.proc.join("diskstats"),
            group: ControlGroup::parse(&cgroups, &roots.cgroup),
            disks: devices.flat_map(|device| members(&roots.sys(), device)).map(|disk| (disk, None)).collect(),
            stalled_microseconds: None,
        }
    }

    /// The saturation from 0 to 1 since the previous call, which was `elapsed` ago. The first call returns 0.
    pub fn sample(&mut self, elapsed: Duration) -> f64 {
        let diskstats = std::fs::read_to_string(&self.diskstats).unwrap_or_default();
        let of_disks = self.disks.iter_mut().filter_map(|(disk, estimate)| {
            let counters = DiskCounters::parse(&diskstats, *disk)?;
            Some(estimate.get_or_insert_with(|| Queueing::new(counters)).sample(counters, elapsed))
        });
        let worst = of_disks.reduce(f64::max);
        let stalled = self.group.io_pressure().and_then(|text| io_stalled_microseconds(&text));
        let before = std::mem::replace(&mut self.stalled_microseconds, stalled);
        let waited = before.zip(stalled).map(|(before, now)| Duration::from_micros(now.saturating_sub(before)));
        combine(worst, waited.map(|waited| waited.div_duration_f64(elapsed).min(1.0)))
    }
}

/// A shared disk's counters include other processes, so the node's own pressure caps them. Without counters, as on NFS,
/// ZFS or Btrfs, the pressure is all there is.
fn combine(disks: Option<f64>, pressure: Option<f64>) -> f64 {
    match (disks, pressure) {
        (Some(disks), Some(pressure)) => disks.min(pressure / FULL_PRESSURE),
        _ => disks.or(pressure).unwrap_or(0.0),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_saturated_shared_disk_counts_only_while_the_node_waits_for_it() {
        let root = tempfile::tempdir().unwrap();
        let roots = Roots { proc: root.path().join("proc"), cgroup: root.path().into() };
        fs::create_dir_all(roots.proc.join("self")).unwrap();
        fs::write(roots.proc.join("self/cgroup"), "0::/\n").unwrap();
        let DeviceNumber { major, minor } = device_of(root.path()).unwrap();
        let mut sampler = SaturationSampler::new(&roots, &[root.path()]);
        let mut sample = |second: u32, write_milliseconds: u32, stalled_microseconds: u32| {
            let (writes, busy) = (second * 1000, second * 1000);
            let line = format!("{major} {minor} sda 0 0 0 0 {writes} 0 0 {write_milliseconds} 0 {busy} 0\n");
            fs::write(roots.proc.join("diskstats"), line).unwrap();
            fs::write(roots.cgroup.join("io.pressure"), format!("some total={stalled_microseconds}\n")).unwrap();
            (sampler.sample(Duration::from_secs(1)) * 100.0).round()
        };
        assert_eq!(sample(1, 1_000, 0), 0.0);
        assert_eq!(sample(2, 21_000, 10_000), 2.0, "a neighbour saturates the disk");
        assert_eq!(sample(3, 41_000, 810_000), 95.0);
        assert_eq!(sample(4, 42_000, 1_810_000), 0.0, "steady syncs without a queue");
    }

    #[test]
    fn either_source_suffices() {
        assert_eq!([combine(Some(0.7), None), combine(None, Some(0.4)), combine(None, None)], [0.7, 0.4, 0.0]);
    }
}
