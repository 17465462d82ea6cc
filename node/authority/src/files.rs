//! File operations with errors that name the path.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// Whether a write must survive a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fsync {
    Yes,
    No,
}

/// Replaces a file atomically. Only its owner can read it.
pub(crate) fn write(path: &Path, content: &[u8], fsync: Fsync) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let replace = || {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(content)?;
        if fsync == Fsync::No {
            return fs::rename(&temporary, path);
        }
        file.sync_data()?;
        fs::rename(&temporary, path)?;
        sync_parent(path)
    };
    replace().map_err(Error::file("write", path))
}

pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    unless_missing(fs::read(path)).map_err(Error::file("read", path))
}

/// Removes a file or a directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    unless_missing(removed).map(drop).map_err(Error::file("remove", path))
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).and_then(|()| sync_parent(path)).map_err(Error::file("create", path))
}

pub(crate) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(Error::file("list", directory))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
