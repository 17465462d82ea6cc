//! The disk usage of a directory that is in use.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// As `du` counts: preallocated blocks included.
    pub allocated_bytes: u64,
    /// The sum of the files' lengths.
    pub file_bytes: u64,
}

/// Sums all files below `directory`, hard links once. Files that are deleted during the walk are skipped.
pub fn usage(directory: &Path) -> Usage {
    let (mut usage, mut inodes, mut pending) = (Usage::default(), HashSet::new(), vec![directory.to_owned()]);
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(entry.path());
            } else if inodes.insert(metadata.ino()) {
                usage.allocated_bytes += metadata.blocks() * 512;
                usage.file_bytes += metadata.len();
            }
        }
    }
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subdirectories_count_and_hard_links_count_once() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("wal")).unwrap();
        std::fs::write(root.path().join("wal/log"), [1; 300]).unwrap();
        std::fs::write(root.path().join("table"), [1; 5000]).unwrap();
        std::fs::hard_link(root.path().join("table"), root.path().join("link")).unwrap();
        assert_eq!(usage(root.path()).file_bytes, 5300);
    }
}
