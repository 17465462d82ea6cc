//! The emulated devices: their speeds, and the control of the shim in `shim/devices.c`.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

const SHIM: &str = env!("THERMOCLINE_DEVICES_SHIM");
const STATE_FILE: &str = "devices.state";
/// The shim's `struct shared`: the switch, then three counters per device.
const STATE_WORDS: usize = 1 + 3 * Device::ALL.len();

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

    /// The device's directory. The nodes of a local cluster have the same layout, so one set of markers serves both.
    pub fn directory(self, root: &Path) -> PathBuf {
        root.join("tiers").join(self.tier())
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
    /// IOPS and MB/s.
    pub const fn speed(self, device: Device) -> (u32, u32) {
        match (self, device) {
            (_, Device::Fast) => (83_000, 1400),
            (Self::Ssd, Device::Middle) => (40_000, 550),
            (Self::Ssd, Device::Slow) | (Self::Hdd, Device::Middle) => (10_000, 300),
            (Self::Hdd, Device::Slow) => (125, 150),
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

/// The switch and the counters that the shim shares through a file.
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

    /// The environment that puts a process and its children on the devices.
    pub fn environment(&self, profile: Profile) -> Vec<(&'static str, OsString)> {
        let line = |device: Device| {
            let (iops, megabytes) = profile.speed(device);
            format!("{iops} {megabytes} /tiers/{}/\n", device.tier())
        };
        vec![
            ("LD_PRELOAD", SHIM.into()),
            ("EMULATED_DEVICES", Device::ALL.map(line).concat().into()),
            ("EMULATED_DEVICES_STATE", self.path.clone().into()),
        ]
    }

    /// Makes I/O take the devices' time from now on. The counters always count.
    pub fn enable_delays(&self) -> anyhow::Result<()> {
        self.state.write_all_at(&1u64.to_ne_bytes(), 0).context("enable the delays of the devices")
    }

    pub fn traffic(&self) -> anyhow::Result<PerDevice<Traffic>> {
        let mut words = [[0; 8]; STATE_WORDS];
        self.state.read_exact_at(words.as_flattened_mut(), 0).context("read the counters of the devices")?;
        Ok(Device::ALL.map(|device| {
            let counter = |index: usize| u64::from_ne_bytes(words[1 + 3 * device as usize + index]);
            Traffic { reads: counter(0), read_bytes: counter(1), written_bytes: counter(2) }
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
        devices.enable_delays().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("the_shim_counts_seeks").env(CHILD_ROOT, root.path()).envs(devices.environment(Profile::Hdd));
        let output = child.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let counted = devices.traffic().unwrap().map(|device| (device.reads, device.read_bytes, device.written_bytes));
        assert_eq!(counted, [(0, 0, 0), (0, 0, 0), (2, 3000, 5000)]);
    }
}
