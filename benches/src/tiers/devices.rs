//! The emulated devices: their speeds, and the control of the shim in `shim/devices.c`.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

const SHIM: &str = env!("THERMOCLINE_DEVICES_SHIM");
const STATE_FILE: &str = "devices.state";
/// The shim's `struct device`: three words of speed, three counters and the queue.
const DEVICE_WORDS: usize = 7;
/// The shim's `struct shared`: whether the queues are shared, the devices, and the bytes of direct reads.
const STATE_WORDS: usize = 2 + DEVICE_WORDS * Device::ALL.len();

/// An emulated device. Its discriminant is its index in per-device arrays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Device {
    Fast,
    /// Used with three tiers only.
    Middle,
    Slow,
}

/// One value for each of [`Device::ALL`].
pub type PerDevice<T> = [T; 3];

impl Device {
    pub const ALL: PerDevice<Self> = [Self::Fast, Self::Middle, Self::Slow];

    /// The name of the engine's tier on this device.
    pub const fn tier(self) -> &'static str {
        match self {
            Self::Fast => "hot",
            Self::Middle => "warm",
            Self::Slow => "cold",
        }
    }

    /// The device's directory. The nodes of a local cluster have the same layout, so one set of globs serves both.
    pub fn directory(self, root: &Path) -> PathBuf {
        root.join("tiers").join(self.tier())
    }
}

/// The speed of one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Speed {
    pub iops: u32,
    pub megabytes_per_second: u32,
    /// The least time that a random read takes. Concurrent reads overlap it.
    pub latency: Duration,
}

impl Speed {
    pub const UNLIMITED: Self = Self::new(0, 0);
    pub const NVME: Self = Self::new(83_000, 1400);
    pub const SSD: Self = Self::new(10_000, 300);

    pub const fn new(iops: u32, megabytes_per_second: u32) -> Self {
        Self { iops, megabytes_per_second, latency: Duration::ZERO }
    }
}

/// The speeds of the devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// The slow device has 10K IOPS and 300 MB/s.
    Ssd,
    /// The slow device seeks in 8 ms and transfers 150 MB/s.
    Hdd,
}

impl Profile {
    pub const fn speed(self, device: Device) -> Speed {
        match (self, device) {
            (_, Device::Fast) => Speed::NVME,
            (Self::Ssd, Device::Middle) => Speed::new(40_000, 550),
            (Self::Ssd, Device::Slow) | (Self::Hdd, Device::Middle) => Speed::SSD,
            (Self::Hdd, Device::Slow) => Speed::new(125, 150),
        }
    }
}

/// The totals of one device.
#[derive(Debug, Clone, Copy, Default)]
pub struct Traffic {
    /// Reads that needed a seek.
    pub reads: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// The speeds and the counters that the shim shares through a file.
pub struct Devices {
    state: File,
    path: PathBuf,
}

impl Devices {
    /// Creates the state file in `root`, with delays disabled.
    pub fn create(root: &Path) -> anyhow::Result<Self> {
        std::fs::write(root.join(STATE_FILE), [0; STATE_WORDS * 8]).context("create the state of the devices")?;
        Self::open(root)
    }

    /// Opens the state file that the parent process created.
    pub fn open(root: &Path) -> anyhow::Result<Self> {
        let path = root.join(STATE_FILE).canonicalize().context("find the state of the devices")?;
        let state = File::options().read(true).write(true).open(&path).context("open the state of the devices")?;
        Ok(Self { state, path })
    }

    /// The environment that puts the tiers of a process and its children on the devices.
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        self.environment_with(&[])
    }

    /// Like [`environment`](Self::environment), with further files, given as globs.
    pub fn environment_with(&self, further: &[(Device, &str)]) -> Vec<(&'static str, OsString)> {
        let mut mounts =
            Device::ALL.map(|device| format!("{} */tiers/{}/*\n", device as usize, device.tier())).concat();
        mounts.extend(further.iter().map(|(device, glob)| format!("{} {glob}\n", *device as usize)));
        vec![
            ("LD_PRELOAD", SHIM.into()),
            ("EMULATED_DEVICES", mounts.into()),
            ("EMULATED_DEVICES_STATE", self.path.clone().into()),
        ]
    }

    /// Makes all processes compete for the same devices. By default, each has its own.
    pub fn share_queues(&self) -> anyhow::Result<()> {
        self.state.write_all_at(&1u64.to_ne_bytes(), 0).context("share the queues of the devices")
    }

    /// Makes I/O take the devices' time from now on. The counters always count.
    pub fn enable_delays(&self, profile: Profile) -> anyhow::Result<()> {
        Device::ALL.into_iter().try_for_each(|device| self.set_speed(device, profile.speed(device)))
    }

    pub fn set_speed(&self, device: Device, speed: Speed) -> anyhow::Result<()> {
        let words = [speed.iops.into(), speed.megabytes_per_second.into(), speed.latency.as_nanos() as u64];
        let offset = 8 * (1 + DEVICE_WORDS * device as usize) as u64;
        self.state.write_all_at(words.map(u64::to_ne_bytes).as_flattened(), offset).context("set the speed of a device")
    }

    /// The bytes read with `O_DIRECT`, over all devices.
    pub fn direct_read_bytes(&self) -> anyhow::Result<u64> {
        let mut word = [0; 8];
        self.state
            .read_exact_at(&mut word, 8 * (STATE_WORDS - 1) as u64)
            .context("read the counter of direct reads")?;
        Ok(u64::from_ne_bytes(word))
    }

    pub fn traffic(&self) -> anyhow::Result<PerDevice<Traffic>> {
        let mut words = [[0; 8]; STATE_WORDS];
        self.state.read_exact_at(words.as_flattened_mut(), 0).context("read the counters of the devices")?;
        Ok(Device::ALL.map(|device| {
            let counter = |index: usize| u64::from_ne_bytes(words[1 + DEVICE_WORDS * device as usize + index]);
            Traffic { reads: counter(3), read_bytes: counter(4), written_bytes: counter(5) }
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in the child process that runs under the shim.
    const CHILD_ROOT: &str = "DEVICES_TEST_ROOT";

    fn write_and_read(path: &Path) {
        std::fs::write(path, [1; 5000]).unwrap();
        let file = File::open(path).unwrap();
        for offset in [0, 1000, 4000] {
            file.read_exact_at(&mut [0; 1000], offset).unwrap();
        }
    }

    #[test]
    fn the_shim_counts_seeks_and_bytes_for_the_device_of_a_file() {
        if let Some(root) = std::env::var_os(CHILD_ROOT).map(PathBuf::from) {
            write_and_read(&Device::Slow.directory(&root).join("file"));
            write_and_read(&root.join("on-no-device"));
            return;
        }
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(Device::Slow.directory(root.path())).unwrap();
        let devices = Devices::create(root.path()).unwrap();
        devices.enable_delays(Profile::Hdd).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("the_shim_counts_seeks").env(CHILD_ROOT, root.path()).envs(devices.environment());
        let output = child.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let counted = devices.traffic().unwrap().map(|device| (device.reads, device.read_bytes, device.written_bytes));
        assert_eq!(counted, [(0, 0, 0), (0, 0, 0), (2, 3000, 5000)]);
    }
}
