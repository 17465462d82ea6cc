//! A validator's key, and the vote journal without which the key must not be used.
//!
//! A validator that forgot its votes could vote twice in a view. It therefore takes a new key when its journal is missing, and never
//! returns to an epoch whose journal it has deleted.

use std::path::{Path, PathBuf};

use thermocline_authority_client::signing::{Signer, random};
use thermocline_authority_client::validation::Invalid;

use crate::error::{Error, Result};
use crate::files::{self, Fsync};

const KEY: &str = "key";
/// The last epoch in which the key may have voted, in decimal.
const EPOCH: &str = "epoch";
const JOURNALS: &str = "journals";
/// The name that simplex gives to its directory inside an epoch's.
pub(crate) const PARTITION: &str = "votes";

pub(crate) struct Identity {
    directory: PathBuf,
    pub(crate) seed: Vec<u8>,
    pub(crate) signer: Signer,
}

impl Identity {
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        files::create_directory(directory)?;
        let lost_journal =
            last_epoch(directory)?.is_some_and(|epoch| !journal(directory, epoch).join(PARTITION).is_dir());
        if lost_journal {
            tracing::warn!(
                "the vote journal is missing; this validator takes a new key and must rejoin in a new epoch"
            );
        }
        let seed = match files::read(&directory.join(KEY))? {
            Some(seed) if !lost_journal => seed,
            _ => create_key(directory)?,
        };
        files::create_directory(&directory.join(JOURNALS))?;
        Ok(Self { directory: directory.to_owned(), signer: Signer::from_seed(&seed)?, seed })
    }

    /// Returns the directory of the epoch's journal, and deletes the others. `None` if the key has been in a later epoch.
    pub(crate) fn enter(&self, epoch: u64) -> Result<Option<PathBuf>> {
        if last_epoch(&self.directory)? > Some(epoch) {
            return Ok(None);
        }
        let current = journal(&self.directory, epoch);
        files::create_directory(&current)?;
        files::create_directory(&current.join(PARTITION))?;
        files::write(&self.directory.join(EPOCH), epoch.to_string().as_bytes(), Fsync::Yes)?;
        let journals = files::list(&self.directory.join(JOURNALS))?;
        journals.iter().filter(|path| **path != current).try_for_each(|path| files::remove(path))?;
        Ok(Some(current))
    }
}

/// The old key goes first, so that a crash cannot leave it without its epoch.
fn create_key(directory: &Path) -> Result<Vec<u8>> {
    let seed = random().map_err(Error::Key)?;
    files::write(&directory.join(KEY), &seed, Fsync::Yes)?;
    files::remove(&directory.join(EPOCH))?;
    files::remove(&directory.join(JOURNALS))?;
    Ok(seed.to_vec())
}

fn journal(directory: &Path, epoch: u64) -> PathBuf {
    directory.join(JOURNALS).join(epoch.to_string())
}

fn last_epoch(directory: &Path) -> Result<Option<u64>> {
    let path = directory.join(EPOCH);
    let epoch = files::read(&path)?.map(|text| String::from_utf8_lossy(&text).parse()).transpose();
    Ok(epoch.map_err(|error| Invalid(format!("{} is damaged: {error}", path.display())))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_never_used_without_its_journal() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Identity::open(directory.path()).unwrap();
        let first = open();
        let [old, current] = [1, 2].map(|epoch| first.enter(epoch).unwrap().unwrap());
        assert!(!old.exists());
        assert_eq!(open().seed, first.seed);
        assert_eq!(open().enter(1).unwrap(), None);

        files::remove(&current).unwrap();
        let second = open();
        assert_ne!(second.seed, first.seed);
        assert_eq!(open().seed, second.seed);
    }
}
