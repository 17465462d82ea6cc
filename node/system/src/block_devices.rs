//! `/sys/dev/block`: the disks under a stacked device, such as an LVM volume or an md array.

use std::path::Path;

use super::device::DeviceNumber;

/// Deeper than any real stack, such as dm-crypt on thin LVM on md.
const MAX_DEPTH: usize = 8;

/// The devices at the bottom of the stack under `device`, or the device itself if it is not stacked.
pub(super) fn members(sys: &Path, device: DeviceNumber) -> Vec<DeviceNumber> {
    let mut level = vec![device];
    for _ in 0..MAX_DEPTH {
        level = level.into_iter().flat_map(|upper| lower(sys, upper).unwrap_or_else(|| vec![upper])).collect();
        level.sort_unstable_by_key(|device| (device.major, device.minor));
        level.dedup();
    }
    level
}

fn lower(sys: &Path, DeviceNumber { major, minor }: DeviceNumber) -> Option<Vec<DeviceNumber>> {
    let own = sys.join(format!("dev/block/{major}:{minor}"));
    // A partition is a subdirectory of its disk, which has the list.
    let disk = if own.join("partition").exists() { own.join("..") } else { own };
    let entries = std::fs::read_dir(disk.join("slaves")).ok()?;
    let devices: Vec<DeviceNumber> = entries.flatten().filter_map(|entry| number(&entry.path())).collect();
    (!devices.is_empty()).then_some(devices)
}

fn number(device: &Path) -> Option<DeviceNumber> {
    let text = std::fs::read_to_string(device.join("dev")).ok()?;
    let (major, minor) = text.trim().split_once(':')?;
    Some(DeviceNumber { major: major.parse().ok()?, minor: minor.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_logical_volume_on_a_partition_of_an_array_resolves_to_the_disks() {
        let root = tempfile::tempdir().unwrap();
        let sys = root.path();
        fs::create_dir_all(sys.join("dev/block")).unwrap();
        for (name, number) in [("dm-0", "253:0"), ("md0", "9:0"), ("md0/p1", "259:1"), ("sda", "8:0"), ("sdb", "8:16")]
        {
            fs::create_dir_all(sys.join(name).join("slaves")).unwrap();
            fs::write(sys.join(name).join("dev"), format!("{number}\n")).unwrap();
            symlink(sys.join(name), sys.join("dev/block").join(number)).unwrap();
        }
        fs::write(sys.join("md0/p1/partition"), "1\n").unwrap();
        for (link, target) in [("dm-0/slaves/p1", "md0/p1"), ("md0/slaves/sda", "sda"), ("md0/slaves/sdb", "sdb")] {
            symlink(sys.join(target), sys.join(link)).unwrap();
        }
        let device = |major, minor| DeviceNumber { major, minor };
        assert_eq!(members(sys, device(253, 0)), [device(8, 0), device(8, 16)]);
        assert_eq!(members(sys, device(8, 0)), [device(8, 0)]);
        assert_eq!(members(sys, device(0, 42)), [device(0, 42)]);
    }
}
