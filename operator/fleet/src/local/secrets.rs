//! Secrets as directories with a file for each key, as a pod would mount them. Only the owner of the state directory can read them.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use thermocline_crds::validate::Secret;
use thermocline_security::{ACCESS_FILE, Files};

use super::layout::{Layout, write_in_one_step};
use super::object_store::StoreError;
use crate::home::Change;

/// The Secrets of a local cluster.
#[derive(Debug)]
pub struct SecretStore {
    root: PathBuf,
}

impl SecretStore {
    /// The Secrets in a state directory.
    #[must_use]
    pub fn new(layout: &Layout) -> Self {
        Self { root: layout.secrets() }
    }

    /// Reads a Secret.
    pub fn get(&self, name: &str) -> Result<Option<Files>, StoreError> {
        self.locked("read", name, read)
    }

    /// Creates or replaces a Secret.
    pub fn put(&self, name: &str, files: &Files) -> Result<Change, StoreError> {
        self.locked("write", name, |directory| {
            let before = read(directory.clone())?;
            fs::create_dir_all(&directory)?;
            // Nodes read their bundle without the lock, and rely on the policy being written last.
            let mut ordered = Vec::from_iter(files);
            ordered.sort_by_key(|(key, _)| *key == ACCESS_FILE);
            for (key, content) in ordered {
                write_in_one_step(&directory.join(checked(key)?), content)?;
            }
            let Some(before) = before else { return Ok(Change::Created) };
            for removed in before.keys().filter(|key| !files.contains_key(*key)) {
                fs::remove_file(directory.join(removed))?;
            }
            Ok(if before == *files { Change::Unchanged } else { Change::Configured })
        })
    }

    /// Deletes a Secret, and returns whether it existed.
    pub fn delete(&self, name: &str) -> Result<bool, StoreError> {
        self.locked("remove", name, |directory| match fs::remove_dir_all(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        })
    }

    fn locked<T>(
        &self,
        attempt: &'static str,
        name: &str,
        work: impl FnOnce(PathBuf) -> io::Result<T>,
    ) -> Result<T, StoreError> {
        let run = || {
            match DirBuilder::new().mode(0o700).create(&self.root) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            let lock = File::open(&self.root)?;
            lock.lock()?;
            work(self.root.join(checked(name)?))
        };
        run().map_err(|source| StoreError::Io { attempt, path: self.root.join(name), source })
    }
}

fn checked(name: &str) -> io::Result<&str> {
    if Secret::is_name(name) { Ok(name) } else { Err(io::ErrorKind::InvalidFilename.into()) }
}

fn read(directory: PathBuf) -> io::Result<Option<Files>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    let file = |entry: fs::DirEntry| Ok((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    entries.map(|entry| file(entry?)).collect::<io::Result<_>>().map(Some)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_secret_is_private_and_is_replaced_whole() {
        let directory = tempfile::tempdir().unwrap();
        let store = SecretStore::new(&Layout::new(directory.path().to_owned()));
        let files = |key: &str| Files::from([(key.to_owned(), b"value".to_vec())]);
        let changes = ["a", "a", "b"].map(|key| store.put("app", &files(key)).unwrap());
        assert_eq!(changes, [Change::Created, Change::Unchanged, Change::Configured]);
        assert_eq!(store.get("app").unwrap(), Some(files("b")));
        assert_eq!(fs::metadata(&store.root).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(store.get("..").is_err());
        assert!(store.delete("app").unwrap() && store.get("app").unwrap().is_none());
    }
}
