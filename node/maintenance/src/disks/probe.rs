//! Writes, syncs and reads one block on a device. A device that clients only read, or that is idle, is tested like any other.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use thermocline_engine::is_out_of_descriptors;
use thermocline_system::space_of;

const BLOCK_BYTES: usize = 4096;

/// The result of one round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Works,
    /// It has no space, or less than its reserve.
    Full,
    /// With the attempt and the error.
    Failed(String),
    /// The process has no descriptor left, which says nothing about the device.
    Unknown,
}

/// The probe of one directory.
#[derive(Debug)]
pub(super) struct Probe {
    directory: PathBuf,
    /// The file's name. It is unlinked as soon as it is open, so nothing is left behind.
    name: &'static str,
    reserve_bytes: u64,
    /// Overwriting a block needs no journal commit, so a round does not wait for other files' data. An error closes the file.
    file: Option<File>,
    round: u8,
}

type Attempt<T> = Result<T, (&'static str, io::Error)>;

fn attempting<T>(attempt: &'static str, result: io::Result<T>) -> Attempt<T> {
    result.map_err(|error| (attempt, error))
}

impl Probe {
    pub(super) const fn new(directory: PathBuf, name: &'static str, reserve_bytes: u64) -> Self {
        Self { directory, name, reserve_bytes, file: None, round: 0 }
    }

    /// Blocks as long as the device does. `progress` is called after each completed operation.
    pub(super) fn run(&mut self, progress: impl Fn()) -> Outcome {
        match self.exercise(progress) {
            Ok(()) if self.is_under_reserve() => Outcome::Full,
            Ok(()) => Outcome::Works,
            Err((attempt, error)) => outcome_of(attempt, &error),
        }
    }

    pub(super) fn is_under_reserve(&self) -> bool {
        self.reserve_bytes > 0 && space_of(&self.directory).is_some_and(|space| space.available < self.reserve_bytes)
    }

    fn exercise(&mut self, progress: impl Fn()) -> Attempt<()> {
        attempting("find its directory", fs::metadata(&self.directory))?;
        let file = match self.file.take() {
            Some(file) => file,
            None => attempting("create a file", self.create())?,
        };
        progress();
        self.round = self.round.wrapping_add(1);
        let (written, mut read) = ([self.round; BLOCK_BYTES], [0; BLOCK_BYTES]);
        attempting("write", file.write_all_at(&written, 0))?;
        progress();
        attempting("sync", file.sync_data())?;
        progress();
        // Without this the page cache answers the read, which is all that happens where the advice is refused.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        attempting("read", file.read_exact_at(&mut read, 0))?;
        if read != written {
            return Err(("read", io::Error::other("the block differs from what was written")));
        }
        self.file = Some(file);
        Ok(())
    }

    /// Concurrent one-round probes can open the same file. They write the same block, and only the first unlinks it.
    fn create(&self) -> io::Result<File> {
        let path = self.directory.join(self.name);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(file),
        }
    }
}

fn outcome_of(attempt: &str, error: &io::Error) -> Outcome {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Outcome::Full,
        _ if is_out_of_descriptors(&error.to_string()) => Outcome::Unknown,
        _ => Outcome::Failed(format!("cannot {attempt}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_probe_leaves_no_file_and_notices_a_lost_directory_and_a_reserve() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("data");
        fs::create_dir(&directory).unwrap();
        let mut probe = Probe::new(directory.clone(), "probe", 0);
        assert_eq!([probe.run(|| ()), probe.run(|| ())], [Outcome::Works, Outcome::Works]);
        assert_eq!(Probe::new(directory.clone(), "probe", u64::MAX).run(|| ()), Outcome::Full);
        fs::remove_dir(&directory).unwrap();
        assert!(matches!(probe.run(|| ()), Outcome::Failed(reason) if reason.contains("find its directory")));
    }

    #[test]
    fn concurrent_probes_do_not_fail_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let probe = Probe::new(directory.path().to_owned(), "probe", 0);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| (0..2000).for_each(|_| drop(probe.create().unwrap())));
            }
        });
    }

    #[test]
    fn only_a_device_error_is_a_failure() {
        let of = |errno: Errno| outcome_of("write", &errno.into());
        assert_eq!(
            [Errno::NOSPC, Errno::DQUOT, Errno::MFILE].map(of),
            [Outcome::Full, Outcome::Full, Outcome::Unknown]
        );
        assert!([Errno::IO, Errno::ROFS].map(of).iter().all(|outcome| matches!(outcome, Outcome::Failed(_))));
    }
}
