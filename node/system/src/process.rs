//! `/proc/self/stat`, `/proc/self/status`, `/proc/meminfo`: what the process and the machine use and have.
//!
//! These functions accept partial text. `procfs_core` requires unrelated fields, and panics on some truncated `stat` lines.

use std::path::Path;
use std::time::Duration;

/// The unit of CPU time in `/proc`: USER_HZ, part of the kernel's interface on every architecture that Rust supports.
pub const CPU_TICKS_PER_SECOND: u64 = 100;

/// CPU time of the process in clock ticks (user and system), from `/proc/self/stat`.
pub fn used_cpu_ticks(stat: &str) -> Option<u64> {
    cpu_ticks(stat).map(|(user, system)| user + system)
}

fn cpu_ticks(stat: &str) -> Option<(u64, u64)> {
    // The second column is the program's name in brackets and may hold anything, so counting starts after the last.
    let after_name = &stat[stat.rfind(')')? + 1..];
    let mut columns = after_name.split_ascii_whitespace();
    let user: u64 = columns.nth(11)?.parse().ok()?;
    let system: u64 = columns.next()?.parse().ok()?;
    Some((user, system))
}

/// The totals of the process since its start. A value that the system does not report is zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessTotals {
    /// CPU time in user mode.
    pub user_time: Duration,
    /// CPU time in the kernel.
    pub system_time: Duration,
    /// The largest resident size.
    pub peak_memory_bytes: u64,
    /// The memory of the machine.
    pub machine_memory_bytes: u64,
}

impl ProcessTotals {
    /// Reads them from a directory such as `/proc`.
    pub fn read(proc: &Path) -> Self {
        let file = |name: &str| read(&proc.join(name)).unwrap_or_default();
        let (user, system) = cpu_ticks(&file("self/stat")).unwrap_or_default();
        let time = |ticks: u64| Duration::from_millis(ticks * (1000 / CPU_TICKS_PER_SECOND));
        Self {
            user_time: time(user),
            system_time: time(system),
            peak_memory_bytes: kibibytes(&file("self/status"), "VmHWM:").unwrap_or(0),
            machine_memory_bytes: machine_memory_bytes(&file("meminfo")).unwrap_or(0),
        }
    }
}

/// Memory of the process in bytes, from `/proc/self/status`.
pub fn resident_bytes(status: &str) -> Option<u64> {
    kibibytes(status, "VmRSS:")
}

/// Memory of the machine in bytes, from `/proc/meminfo`.
pub fn machine_memory_bytes(meminfo: &str) -> Option<u64> {
    kibibytes(meminfo, "MemTotal:")
}

pub(crate) fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

pub(crate) fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    Some(kibibytes.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_found_behind_a_name_with_brackets_and_spaces() {
        let stat = "4242 (node) (x) 1) S 1 2 3 4 5 6 7 8 9 10 700 42 0 0 20 0 9 0 12345 1 2";
        assert_eq!(used_cpu_ticks(stat), Some(742));
        assert_eq!(used_cpu_ticks("4242 (node) S 1"), None);
        assert_eq!(used_cpu_ticks(""), None);
    }

    #[test]
    fn memory_is_counted_in_kibibytes() {
        assert_eq!(resident_bytes("Name:\tnode\nVmHWM:\t 9 kB\nVmRSS:\t  512 kB\n"), Some(512 * 1024));
        assert_eq!(resident_bytes("Name:\tnode\n"), None);
        assert_eq!(machine_memory_bytes("MemTotal:        8152344 kB\nMemFree: 1 kB\n"), Some(8_152_344 * 1024));
        assert_eq!(machine_memory_bytes("MemFree: 1 kB"), None);
    }
}
