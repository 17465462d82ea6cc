//! Backups of an Authority cell: the pages of its export at one height, each of which two data validators have signed.
//!
//! They share no object with each other or with a cluster's backups, so they need neither locks nor garbage collection.

mod catalog;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
#[cfg(test)]
mod tests;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use thermocline_authority_client::{self as authority, Client};
use thermocline_proto::authority::v1::ExportPage;

pub use self::catalog::CellListing;
pub use self::format::CellBackup;
use crate::error::{Error, Result};
use crate::format::MAX_OBJECT_BYTES;
use crate::manifest::{self, BackupName};
use crate::progress::{Failure, percent};
use crate::repository::Repository;
use crate::window::windowed;

/// The size of a page is unknown until it is read.
const PAGE_WEIGHT: u64 = authority::MAX_MESSAGE_BYTES as u64;

#[doc(hidden)]
impl Repository {
    /// Backs up a cell's whole history. `id` must be unique.
    ///
    /// # Errors
    /// If the name is taken, or a request fails for too long.
    pub async fn back_up_cell(
        &self,
        cell: &Client,
        name: BackupName,
        id: String,
        now: Timestamp,
    ) -> Result<CellBackup> {
        let mut backup = self.begin_cell_backup(name, id, now).await?;
        backup.cell = self.ask("identify the cell", || Box::pin(cell.id())).await?;
        let any_range = || Box::pin(cell.positions_and_floor("a".into(), "b".into()));
        backup.version_floor = self.ask("export the cell", any_range).await?.1;
        let mut page = self.ask("export the cell", || Box::pin(cell.export(None))).await?;
        while let Some(cursor) = page.next.clone() {
            let next = self.ask("export the cell", || Box::pin(cell.export(Some(cursor.clone()))));
            page = futures::future::try_join(Box::pin(self.append_page(&mut backup, page)), next).await?.1;
        }
        self.append_page(&mut backup, page).await?;
        self.commit_cell_backup(&backup).await.map(|()| backup)
    }

    /// Downloads the named or the newest backup of a cell, and checks every page.
    ///
    /// # Errors
    /// If an object is missing or damaged.
    pub async fn verify_cell_backup(&self, name: Option<&BackupName>) -> Result<CellBackup> {
        let backup = self.select_cell_backup(name).await?;
        let mut pages = self.cell_pages(&backup, 0);
        while pages.try_next().await?.is_some() {}
        Ok(backup)
    }

    /// Loads a verified backup into a cell without history, or resumes that.
    ///
    /// # Errors
    /// If the cell has other data, an object is missing or damaged, or a request fails for too long.
    pub async fn restore_cell(&self, cell: &Client, backup: &CellBackup) -> Result<()> {
        let floor = backup.floor_in(&self.ask("identify the cell", || Box::pin(cell.id())).await?);
        let (mut pages, mut index) = (self.cell_pages(backup, 0), 0);
        while let Some(page) = pages.try_next().await? {
            let wanted = self.ask("restore the cell", || Box::pin(cell.restore(page.clone(), floor))).await?;
            if wanted != index + 1 {
                pages = self.cell_pages(backup, wanted);
            }
            index = wanted;
        }
        Ok(())
    }

    async fn begin_cell_backup(&self, name: BackupName, id: String, started_at: Timestamp) -> Result<CellBackup> {
        if self.store.head(&format::manifest_path(&name)).await?.is_some() {
            return Err(Error::Refused(format!("the backup {name} exists already")));
        }
        Ok(CellBackup {
            name,
            id,
            cell: String::new(),
            version_floor: 0,
            started_at,
            height: 0,
            highest_version: 0,
            pages: 0,
            rows: 0,
            bytes: 0,
        })
    }

    async fn append_page(&self, backup: &mut CellBackup, page: ExportPage) -> Result<()> {
        backup.height = page.at.as_ref().map_or(0, |at| at.height);
        backup.highest_version =
            page.positions.iter().map(|range| range.position).fold(backup.highest_version, u64::max);
        backup.rows += page.rows.len() as u64;
        let (id, index) = (backup.id.clone(), backup.pages);
        let bytes = self.compute(move || format::encode_page(&id, index, &page)).await?;
        backup.pages += 1;
        backup.bytes += bytes.len() as u64;
        self.pace(bytes.len() as u64).await;
        self.store.put(&backup.page_path(index), bytes).await?;
        self.store.monitor.update(|progress| progress.records = backup.rows);
        Ok(())
    }

    async fn commit_cell_backup(&self, backup: &CellBackup) -> Result<()> {
        // Fails if the backup was deleted while it ran.
        self.store.modified(&backup.page_path(0)).await?;
        self.store.put(&format::manifest_path(&backup.name), manifest::encode(backup, format::FORMAT)?.into()).await
    }

    /// The verified pages from the index `first` on. Taking one advances the progress.
    fn cell_pages(&self, backup: &CellBackup, first: u64) -> BoxStream<'static, Result<ExportPage>> {
        let (repository, monitor, total) = (self.clone(), self.store.monitor.clone(), backup.pages);
        let (backup, mut taken, mut rows) = (backup.clone(), first, 0);
        let jobs = stream::iter(first..total)
            .map(move |index| Ok((PAGE_WEIGHT, repository.clone().cell_page(backup.clone(), index))));
        let count = move |page: ExportPage| {
            taken += 1;
            rows += page.rows.len() as u64;
            monitor.update(|progress| (progress.percent, progress.records) = (percent(taken, total), rows));
            page
        };
        windowed(jobs).map_ok(count).boxed()
    }

    async fn cell_page(self, backup: CellBackup, index: u64) -> Result<ExportPage> {
        let path = backup.page_path(index);
        let bytes = self.store.get(&path, MAX_OBJECT_BYTES).await?;
        self.pace(bytes.len() as u64).await;
        let page = self.compute(move || format::decode_page(&backup.id, index, bytes)).await?;
        page.map_err(|problem| Error::Damaged { object: self.store.url(&path), problem })
    }

    /// Repeats a request while the cell is unavailable.
    async fn ask<T, Sent>(&self, attempt: &'static str, send: impl Fn() -> Sent) -> Result<T>
    where
        Sent: Future<Output = Result<T, authority::Error>>,
    {
        let failure = |source: authority::Error| match source {
            authority::Error::Unavailable { .. } => Failure::Transient(Error::Cell { attempt, source }),
            _ => Failure::Permanent(Error::Cell { attempt, source }),
        };
        self.store.monitor.retry(|| async { send().await.map_err(failure) }).await
    }
}
