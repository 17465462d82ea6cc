//! Finds and deletes the backups of cells.

use futures::future::try_join_all;
use object_store::ObjectMeta;
use object_store::path::Path;

use super::format::{CellBackup, DIRECTORY, FORMAT, MANIFEST_SUFFIX, PAGES_SUFFIX, manifest_path, pages_path};
use crate::error::{Error, Result};
use crate::manifest::{self, BackupName};
use crate::repository::Repository;

const MAX_MANIFEST_BYTES: u64 = 64 << 10;
const PAGES_PER_LISTING: usize = 1000;
const DELETES_AT_ONCE: usize = 32;

/// The backups of cells in a repository.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CellListing {
    /// The complete backups, oldest first.
    pub backups: Vec<CellBackup>,
    /// Those that are running or were interrupted.
    pub incomplete: Vec<BackupName>,
    /// One error for each damaged manifest.
    pub damaged: Vec<Error>,
}

#[doc(hidden)]
impl Repository {
    /// Reads the manifests of all backups of cells.
    ///
    /// # Errors
    /// If the repository is unreachable, or has a newer format.
    pub async fn list_cell_backups(&self) -> Result<CellListing> {
        let (mut listing, found) = (CellListing::default(), self.store.list(DIRECTORY).await?);
        let names: Vec<_> = found.objects.iter().filter_map(|file| name_of(&file.location, MANIFEST_SUFFIX)).collect();
        for name in &names {
            match self.cell_manifest(name).await {
                Ok(backup) => listing.backups.push(backup),
                Err(Error::NoBackup(_)) => {}
                Err(error) if error.is_damage() => listing.damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        for directory in &found.common_prefixes {
            if let Some(name) = name_of(directory, PAGES_SUFFIX)
                && !names.contains(&name)
                && !self.stored_pages(&name, 1).await?.is_empty()
            {
                listing.incomplete.push(name);
            }
        }
        listing.backups.sort_by_key(|backup| backup.started_at);
        Ok(listing)
    }

    /// Deletes a complete or incomplete backup, and returns its size.
    ///
    /// # Errors
    /// If there is no such backup, or the repository is unreachable.
    pub async fn delete_cell_backup(&self, name: &BackupName) -> Result<u64> {
        let (path, mut freed) = (manifest_path(name), 0);
        let mut pages = self.stored_pages(name, PAGES_PER_LISTING).await?;
        if pages.is_empty() && self.store.head(&path).await?.is_none() {
            return Err(self.no_cell_backup(name));
        }
        self.store.delete(&path).await?;
        while !pages.is_empty() {
            for batch in pages.chunks(DELETES_AT_ONCE) {
                let deletes: Vec<_> = batch.iter().map(|page| self.store.delete(page.location.as_ref())).collect();
                try_join_all(deletes).await?;
            }
            freed += pages.iter().map(|page| page.size).sum::<u64>();
            pages = self.stored_pages(name, PAGES_PER_LISTING).await?;
        }
        Ok(freed)
    }

    /// The named backup, or else the newest. A damaged manifest could be the newest, so it is an error.
    pub(super) async fn select_cell_backup(&self, name: Option<&BackupName>) -> Result<CellBackup> {
        if let Some(name) = name {
            return self.cell_manifest(name).await;
        }
        let mut listing = self.list_cell_backups().await?;
        listing.damaged.pop().map_or(Ok(()), Err)?;
        let none = || Error::NoBackup(format!("{} has no complete backup of a cell", self.store.location));
        listing.backups.pop().ok_or_else(none)
    }

    async fn cell_manifest(&self, name: &BackupName) -> Result<CellBackup> {
        let path = manifest_path(name);
        let bytes = match self.store.get(&path, MAX_MANIFEST_BYTES).await {
            Err(Error::Missing(_)) => return Err(self.no_cell_backup(name)),
            bytes => bytes?,
        };
        let stored: CellBackup = manifest::decode(&bytes, &self.store.url(&path), FORMAT)?;
        // The files may have been renamed.
        Ok(CellBackup { name: name.clone(), ..stored })
    }

    async fn stored_pages(&self, name: &BackupName, limit: usize) -> Result<Vec<ObjectMeta>> {
        self.store.find(&Path::from(pages_path(name)), limit, &is_page).await
    }

    fn no_cell_backup(&self, name: &BackupName) -> Error {
        let url = self.store.url(&manifest_path(name));
        Error::NoBackup(format!("there is no complete backup {name} of a cell: {url} is missing"))
    }
}

fn name_of(path: &Path, suffix: &str) -> Option<BackupName> {
    path.filename()?.strip_suffix(suffix)?.parse().ok()
}

/// False for a foreign file.
fn is_page(object: &ObjectMeta) -> bool {
    let path: &str = object.location.as_ref();
    Path::from(path) == object.location && path.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u64>().is_ok())
}
