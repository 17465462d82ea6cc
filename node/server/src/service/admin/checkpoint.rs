//! Where a checkpoint may be written.

use std::path::{Component, Path};

use tonic::Status;

/// Refuses anything but a direct child of `directory`. A deeper path could lead through a symbolic link.
pub(super) fn confine(path: &Path, directory: &Path) -> Result<(), Status> {
    let directory = std::path::absolute(directory)?;
    let below = path.strip_prefix(&directory).map(|rest| rest.components().collect::<Vec<_>>());
    match below.as_deref() {
        Ok([Component::Normal(name)]) if !directory.join(name).is_symlink() => Ok(()),
        _ => Err(Status::permission_denied(format!("a checkpoint must be a new directory in {}", directory.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_out_of_the_checkpoint_directory() {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("..", directory.path().join("link")).unwrap();
        let is_allowed = |path: &str| confine(&directory.path().join(path), directory.path()).is_ok();
        assert!(is_allowed("monday") && is_allowed("monday/"));
        for path in ["", ".", "..", "../beside", "a/../../beside", "/elsewhere", "link", "link/", "link/.", "link/a"] {
            assert!(!is_allowed(path), "{path}");
        }
    }
}
