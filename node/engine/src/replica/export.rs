//! Exporting a range: SST files of plain values with tier hints, the range's heat, and a manifest.
//!
//! An export is made as fast as it is taken, part by part, and needs no room on a device: whoever paces what it sends paces the
//! reading too, and a store that is full can give a range away (ADR 0017).

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::manifest::{ExportManifest, FILE};
use super::packing::Packing;
use crate::error::{IoContext, Result};
use crate::range::KeyRange;
use crate::read::held::{Cursor, RangeSnapshot};
use crate::read::scan::{Reach, Snapshot};
use crate::tier::identity;

/// Some bytes of a file of an export. Those of one file come in their order, those of several files in turn; the manifest is
/// the last part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportPart {
    /// The file's name in the export's folder.
    pub file: String,
    /// Where in it they begin.
    pub offset: u64,
    /// The bytes.
    pub content: Bytes,
}

/// An export under way. Not to be used after an error.
pub struct Export {
    cursor: Cursor,
    snapshot: RangeSnapshot,
    packing: Packing,
    estimated_bytes: u64,
}

impl Export {
    /// Begins to export what a range held.
    ///
    /// # Errors
    /// When its size cannot be estimated, or it has lost records.
    pub fn begin(snapshot: RangeSnapshot) -> Result<Box<Self>> {
        let (reader, range) = (snapshot.reader(), snapshot.range());
        if snapshot.lost().is_empty()
            && let Some(lost) = reader.storage.quarantine.view().first_in(range, false)
        {
            return Err(lost.error_at(lost.range.start()));
        }
        let (packing, estimated_bytes) =
            (Packing::new(reader, range.clone()).with_lost(snapshot.lost()), reader.range_size(range)?.bytes());
        Ok(Box::new(Self { cursor: snapshot.cursor(range.clone()), snapshot, packing, estimated_bytes }))
    }

    /// Whether it has ranges in quarantine. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_lost_ranges(&self) -> bool {
        self.packing.has_lost()
    }

    /// What its parts come to, by what the range takes in the store.
    #[must_use]
    pub const fn estimated_bytes(&self) -> u64 {
        self.estimated_bytes
    }

    /// Reads on until there is another part; `None` after the last one.
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn next_part(&mut self) -> Result<Option<ExportPart>> {
        let reader = self.snapshot.reader();
        let part = self.packing.next_part(reader, |packing| {
            self.cursor.next_with(|data_key, record, tier| packing.add(reader, data_key, record, tier))?.transpose()
        })?;
        self.snapshot.release_before(self.cursor.unread().start());
        Ok(part)
    }

    /// Closes its iterators until the next part. They keep every file and write buffer that the store had when they were opened,
    /// of all ranges: so this is to be called every few seconds, and before a pause.
    pub fn rest(&mut self) {
        self.cursor.close_iterators();
    }

    /// Writes all of it into a new folder.
    ///
    /// # Errors
    /// When the folder exists or cannot be written, or a tier cannot be read.
    pub fn write_to(&mut self, folder: &Path) -> Result<ExportManifest> {
        write_parts(folder, || self.next_part())
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Export").field("unread", &self.cursor.unread()).finish_non_exhaustive()
    }
}

/// The manifest is there only once all else is synced.
fn write_parts(folder: &Path, mut next_part: impl FnMut() -> Result<Option<ExportPart>>) -> Result<ExportManifest> {
    fs::create_dir(folder).on("create the export directory", folder)?;
    let mut written = BTreeSet::<PathBuf>::new();
    while let Some(ExportPart { file, offset, content }) = next_part()? {
        let path = folder.join(&file);
        if file == FILE {
            written.iter().try_for_each(|path| File::open(path).and_then(|file| file.sync_all()).on("sync", path))?;
            identity::replace(&path, &content)?;
        } else {
            let open = File::options().write(true).create(true).truncate(false).open(&path);
            open.and_then(|open| open.write_all_at(&content, offset)).on("write", &path)?;
            written.insert(path);
        }
    }
    ExportManifest::read(folder)
}

impl Snapshot<'_> {
    /// Writes what the range held into a new folder, as [`Engine::export`](crate::Engine::export) does.
    ///
    /// # Errors
    /// When the folder exists or cannot be written.
    pub fn export(&self, range: &KeyRange, folder: &Path) -> Result<ExportManifest> {
        let reader = self.reader;
        let (mut packing, mut merge) = (Packing::new(reader, range.clone()), self.merge(range, false, Reach::Whole));
        write_parts(folder, || {
            packing.next_part(reader, |packing| {
                let added = merge.next_with(|data_key, record, tier| packing.add(reader, data_key, record, tier));
                added.map_err(|error| reader.storage.merge_error(error))?.transpose()
            })
        })
    }
}
