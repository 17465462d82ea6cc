//! `/proc/diskstats`: the requests that a device completed, their latency, and its busy time.

use procfs_core::DiskStat;

use super::device::DeviceNumber;

/// The cumulative counters of a device. The kernel reports times as 32 bits, which wrap within hours under a deep queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DiskCounters {
    pub(super) reads: Requests,
    pub(super) writes: Requests,
    pub(super) busy_milliseconds: u32,
}

/// The completed reads or writes of a device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Requests {
    pub(super) completed: u64,
    /// Of 512 bytes each.
    pub(super) sectors: u64,
    /// The sum of their latencies.
    pub(super) milliseconds: u32,
}

impl DiskCounters {
    /// The counters of `device`, or `None` if the file does not list it.
    pub(super) fn parse(diskstats: &str, device: DeviceNumber) -> Option<Self> {
        let stat = stat_of(diskstats, device)?;
        Some(Self {
            reads: Requests {
                completed: stat.reads,
                sectors: stat.sectors_read,
                milliseconds: stat.time_reading as u32,
            },
            writes: Requests {
                completed: stat.writes,
                sectors: stat.sectors_written,
                milliseconds: stat.time_writing as u32,
            },
            busy_milliseconds: stat.time_in_progress as u32,
        })
    }

    /// The increase since `earlier`.
    pub(super) fn since(self, earlier: Self) -> Self {
        let increase = |now: Requests, earlier: Requests| Requests {
            completed: now.completed.saturating_sub(earlier.completed),
            sectors: now.sectors.saturating_sub(earlier.sectors),
            milliseconds: now.milliseconds.wrapping_sub(earlier.milliseconds),
        };
        Self {
            reads: increase(self.reads, earlier.reads),
            writes: increase(self.writes, earlier.writes),
            busy_milliseconds: self.busy_milliseconds.wrapping_sub(earlier.busy_milliseconds),
        }
    }
}

/// Milliseconds that the device was busy since the machine started; `None` if the file does not list it.
///
/// A partition is listed by itself. For a device without a queue of its own (an overlay, a network file system, tmpfs:
/// major number 0) there is no line.
pub fn busy_milliseconds(diskstats: &str, device: DeviceNumber) -> Option<u64> {
    stat_of(diskstats, device).map(|stat| stat.time_in_progress)
}

/// Parses line by line, so that a malformed line hides no other device.
fn stat_of(diskstats: &str, device: DeviceNumber) -> Option<DiskStat> {
    let mut stats = diskstats.lines().filter_map(|line| DiskStat::from_line(line).ok());
    stats.find(|stat| device == DeviceNumber { major: stat.major.cast_unsigned(), minor: stat.minor.cast_unsigned() })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    const SAMPLE: &str = "\
   7       0 loop0 11 0 28 0 0 0 0 0 0 4 0 0 0 0 0 0 0
 259       0 nvme0n1 186305 4711 13146210 40531 1021445 553012 61031544 1544300 0 431220 1611015 0 0 0 0 81233 26184
 259       1 nvme0n1p1 186100 4711 13130000 40500 1021440 553012 61031544 1544300 0 431100 1584800 0 0 0 0 0 0
   8       0 sda 1 2 3 4 5 6 7 8 9 10 11
";

    #[test]
    fn the_busy_time_of_a_device_and_of_a_partition_is_found() {
        let device = |major, minor| DeviceNumber { major, minor };
        assert_eq!(busy_milliseconds(SAMPLE, device(259, 0)), Some(431_220));
        assert_eq!(busy_milliseconds(SAMPLE, device(259, 1)), Some(431_100));
        assert_eq!(busy_milliseconds(SAMPLE, device(8, 0)), Some(10));
    }

    #[test]
    fn reads_and_writes_are_parsed_from_their_fields() {
        let expected = DiskCounters {
            reads: Requests { completed: 1, sectors: 3, milliseconds: 4 },
            writes: Requests { completed: 5, sectors: 7, milliseconds: 8 },
            busy_milliseconds: 10,
        };
        assert_eq!(DiskCounters::parse(SAMPLE, DeviceNumber { major: 8, minor: 0 }), Some(expected));
    }

    #[test]
    fn an_unlisted_device_and_a_torn_line_have_none() {
        let device = DeviceNumber { major: 8, minor: 0 };
        assert_eq!(busy_milliseconds("", device), None);
        assert_eq!(busy_milliseconds("8 0 sda 1 2 3", device), None);
        assert_eq!(busy_milliseconds("nonsense\n8 0 sda 1 2 3 4 5 6 7 8 9 12 11", device), Some(12));
    }
}
