//! The stored form of a cell's backup. Pure.
//!
//! `authority/NAME.json` is the manifest, which is written last. `authority/NAME.pages/ID-INDEX` is a checksum, followed by a compressed
//! page of the cell's export. The checksum covers the backup's id and the page's index, so the manifest needs no list of pages.

use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thermocline_proto::authority::v1::ExportPage;

use crate::format::{self, ObjectRef, Sealed, sha256};
use crate::manifest::BackupName;
use crate::versions;

pub(super) const FORMAT: u32 = 1;
pub(super) const DIRECTORY: &str = "authority";
pub(super) const MANIFEST_SUFFIX: &str = ".json";
pub(super) const PAGES_SUFFIX: &str = ".pages";
/// SHA-256 in hex.
const CHECKSUM_BYTES: usize = 64;

/// A complete backup of an Authority cell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CellBackup {
    /// Its name.
    pub name: BackupName,
    /// Distinguishes it from an earlier backup of the same name.
    pub id: String,
    /// The cell's id: its pool, a hyphen, and a fingerprint of its cluster.
    pub cell: String,
    /// The cell's own version floor, which is 0 unless it was restored.
    pub version_floor: u64,
    /// It has every shipment that the cell confirmed before this time.
    pub started_at: Timestamp,
    /// The block whose state it has.
    pub height: u64,
    /// It has no later version of any key.
    pub highest_version: u64,
    /// The number of its pages.
    pub pages: u64,
    /// The number of the cell's rows: about one for each version of a key.
    pub rows: u64,
    /// The size of its pages in the repository.
    pub bytes: u64,
}

impl CellBackup {
    /// The version floor of a cell into which it is restored. Its own cluster never repeats a version, so that needs no new floor.
    pub(super) fn floor_in(&self, cell: &str) -> u64 {
        if cell.rsplit('-').next() == self.cell.rsplit('-').next() {
            return self.version_floor;
        }
        versions::cell_floor(self.highest_version, self.started_at)
    }

    pub(super) fn page_path(&self, index: u64) -> String {
        format!("{}/{}-{index:010}", pages_path(&self.name), self.id)
    }
}

pub(super) fn manifest_path(name: &BackupName) -> String {
    format!("{DIRECTORY}/{name}{MANIFEST_SUFFIX}")
}

pub(super) fn pages_path(name: &BackupName) -> String {
    format!("{DIRECTORY}/{name}{PAGES_SUFFIX}")
}

pub(super) fn encode_page(id: &str, index: u64, page: &ExportPage) -> Bytes {
    let Sealed { reference, bytes } = format::seal(page);
    [checksum(id, index, &reference).as_bytes(), &bytes[..]].concat().into()
}

/// The page, or the check that the object fails.
pub(super) fn decode_page(id: &str, index: u64, mut bytes: Bytes) -> Result<ExportPage, String> {
    let stored = bytes.split_to(CHECKSUM_BYTES.min(bytes.len()));
    let reference = ObjectRef { sha256: sha256(&bytes), size: bytes.len() as u64 };
    if stored != checksum(id, index, &reference) {
        return Err("its SHA-256 checksum does not match".to_owned());
    }
    format::decode(&Sealed { reference, bytes })
}

pub(super) fn checksum(id: &str, index: u64, content: &ObjectRef) -> String {
    sha256(format!("{id} {index} {}", content.sha256).as_bytes())
}
