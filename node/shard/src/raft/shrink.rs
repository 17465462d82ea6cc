//! Gives the space of large files back in small steps.
//!
//! A file system that discards what is freed does so at once, and every sync on the device waits meanwhile: for a snapshot of 400 MiB that
//! was up to 200 ms, on the leader's own disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// Bytes that are freed at once; four times as many helped nothing.
const STEP: u64 = 1 << 20;
/// Between two steps: 125 MiB a second.
const PAUSE: Duration = Duration::from_millis(8);

/// Removes the files of a folder; blocks for as long as that takes.
pub(super) fn shrink_away(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let file = File::options().write(true).open(&path)?;
        fs::remove_file(&path)?;
        let left = file.metadata()?;
        // A store on the same device installs a file by giving it another name.
        if left.nlink() > 0 {
            continue;
        }
        for steps in (0..left.len() / STEP).rev() {
            file.set_len(steps * STEP)?;
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_has_another_name_keeps_its_bytes() -> io::Result<()> {
        let (sent, store) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let files = [File::create(sent.path().join("alone"))?, File::create(sent.path().join("installed"))?];
        files.iter().try_for_each(|file| file.set_len(3 * STEP))?;
        fs::hard_link(sent.path().join("installed"), store.path().join("table"))?;
        shrink_away(sent.path())?;
        assert_eq!(fs::read_dir(sent.path())?.count(), 0);
        assert_eq!([files[0].metadata()?.len(), files[1].metadata()?.len()], [0, 3 * STEP]);
        Ok(())
    }
}
