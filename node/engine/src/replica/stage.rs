//! Staging an export: its files are brought to the devices of their tiers and looked through before anything is touched.
//!
//! What is checked is the file that is ingested. Its checksum is the manifest's, every key lies in the manifest's range,
//! and every record is a value of a version that the manifest admits: a file that broke one of these would overwrite
//! records beside the range, or hide later writes below higher versions.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use super::Replicas;
use super::checksum::checksum_in_steps;
use super::effort::{Breaks, Effort};
use super::manifest::{ExportFile, ExportManifest, HEAT_FILE};
use crate::batch::check_version;
use crate::capacity::Reservation;
use crate::error::{EngineError, IoContext, Result, printable_key};
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::lease::Leases;
use crate::quarantine::Entry;
use crate::rocks::TableFile;

/// Summing bytes takes this part of the time that looking through them does.
const SUMS_FASTER: usize = 4;

/// An export that was checked, on the devices of one store. Its folder is no longer needed; it is installed once.
#[derive(Debug)]
pub struct StagedExport {
    pub(super) manifest: ExportManifest,
    pub(super) lost: Vec<Entry>,
    /// By rank.
    pub(super) files: Vec<Staged>,
    pub(super) heat: Option<Vec<u8>>,
    /// Tells its store from others.
    pub(super) store: Weak<Leases>,
    pub(super) reservation: Reservation,
}

/// A checked file on its tier's device, removed when dropped. Ingested, it has left this name.
#[derive(Debug)]
pub(super) struct Staged {
    /// Of the tier that it comes from.
    pub(super) rank: u32,
    pub(super) tier: usize,
    pub(super) path: PathBuf,
    pub(super) has_attributes: bool,
}

impl Drop for Staged {
    fn drop(&mut self) {
        // What is left goes when the store opens next.
        let _ = fs::remove_file(&self.path);
    }
}

impl Replicas {
    /// Brings the files of an export to their tiers.
    pub(crate) fn stage_export(&self, folder: &Path, manifest: ExportManifest, effort: Effort) -> Result<StagedExport> {
        self.storage.database.check()?;
        check_version(manifest.highest_version)?;
        let lost = manifest.read_lost(folder)?;
        let reservation = self.capacity.empty_reservation();
        let tiers = self.place_files(folder, &manifest, &reservation)?;
        let stage = || {
            let mut breaks = Breaks::new(&self.storage, effort);
            manifest
                .files
                .iter()
                .zip(tiers)
                .map(|(file, tier)| self.stage_file(folder, &manifest, file, tier, &mut breaks))
                .collect::<Result<Vec<_>>>()
        };
        let mut files = effort.spend(stage).on("verify", folder)??;
        files.sort_by_key(|file| (file.rank, file.tier));
        let heat = fs::read(folder.join(HEAT_FILE)).ok();
        Ok(StagedExport { manifest, lost, files, heat, store: Arc::downgrade(&self.locks.leases), reservation })
    }

    /// Chooses the tier of each file. No two files share a key, so any choice is correct.
    ///
    /// Refuses an export for which a tier has no room: all of it stands beside the old range until that is dropped. What is on
    /// the tier's device already has its room.
    fn place_files(&self, folder: &Path, manifest: &ExportManifest, reservation: &Reservation) -> Result<Vec<usize>> {
        let mut placed = Vec::new();
        let mut needed = vec![0_u64; self.storage.tiers.len()];
        for file in &manifest.files {
            // What is copied counts, whatever the manifest says.
            let source = source(folder, file)?;
            let bytes = fs::metadata(&source).on("stat the export file", &source)?.len();
            let tier = match self.storage.tier_for_rank(file.rank) {
                0 => self.capacity.place_hot_file(bytes, reservation),
                slower => slower,
            };
            placed.push(tier);
            let incoming = self.storage.tiers[tier].layout.incoming();
            let is_linked = self.storage.environment.probe.is_one_device(&source, &incoming).on("stat", &incoming)?;
            if !is_linked {
                needed[tier] = needed[tier].saturating_add(bytes);
            }
        }
        self.storage.refresh_space();
        let mut tiers = needed.into_iter().enumerate().filter(|(_, bytes)| *bytes > 0);
        tiers.try_for_each(|(tier, bytes)| self.storage.space.admit_files(tier, bytes))?;
        Ok(placed)
    }

    fn stage_file(
        &self,
        folder: &Path,
        manifest: &ExportManifest,
        file: &ExportFile,
        tier: usize,
        breaks: &mut Breaks<'_>,
    ) -> Result<Staged> {
        let source = source(folder, file)?;
        // Under no lease yet.
        let mut staged =
            Staged { rank: file.rank, tier, path: self.storage.incoming_file(tier, 0), has_attributes: false };
        // On the same device it is there: written again it would take twice the room, and the device from those who wait for it.
        if fs::hard_link(&source, &staged.path).is_err() {
            fs::copy(&source, &staged.path).on("copy an export file to its tier", &staged.path)?;
        }
        fs::File::open(&staged.path).and_then(|f| f.sync_all()).on("sync", &staged.path)?;
        self.storage.tiers[tier].medium_write(&*self.storage.environment.clock, file.bytes);
        let (_, found) = checksum_in_steps(&staged.path, |bytes| breaks.after(bytes / SUMS_FASTER))?;
        if found != file.checksum {
            return Err(EngineError::Invalid(format!(
                "the export file {} is corrupt: its checksum does not match the manifest; export it again",
                source.display()
            )));
        }
        staged.has_attributes = look_through(&staged.path, manifest, file, breaks).map_err(|error| match error {
            Unfit::Is(what) => EngineError::Invalid(format!(
                "the export file {} {what}; nothing was installed, export it again",
                source.display()
            )),
            Unfit::Unknown(error) => error,
        })?;
        Ok(staged)
    }
}

/// Where a file of an export is.
fn source(folder: &Path, file: &ExportFile) -> Result<PathBuf> {
    if Path::new(&file.name).file_name() != Some(OsStr::new(&file.name)) {
        return Err(EngineError::Invalid(format!("the export names the file {:?} outside its directory", file.name)));
    }
    Ok(folder.join(&file.name))
}

/// Why a file is not installed.
enum Unfit {
    /// What is wrong with it.
    Is(String),
    /// It could not be read.
    Unknown(EngineError),
}

impl From<EngineError> for Unfit {
    fn from(error: EngineError) -> Self {
        Self::Unknown(error)
    }
}

/// Returns whether a record has attributes.
fn look_through(
    path: &Path,
    manifest: &ExportManifest,
    file: &ExportFile,
    breaks: &mut Breaks<'_>,
) -> std::result::Result<bool, Unfit> {
    let table = TableFile::open(path, path.with_extension("look"))?;
    let (start, end) = keys::bounds(&manifest.range);
    let outside = |data_key: &[u8]| {
        let key = printable_key(keys::decode(data_key).unwrap_or(data_key));
        Unfit::Is(format!("has key {key}, outside of the export's range {:?}", manifest.range))
    };
    let mut entries = 0;
    if let Some(facts) = table.facts()? {
        entries = facts.entries;
        for key in [&facts.first, &facts.last] {
            // The end of a range deletion is not deleted by it, so it may be the range's end.
            if *key < start || *key > end {
                return Err(outside(key));
            }
        }
    }
    let mut has_attributes = false;
    let records = table.records(|data_key, bytes| {
        if data_key < start.as_slice() || data_key >= end.as_slice() {
            return Err(outside(data_key));
        }
        has_attributes |= !check_record(data_key, bytes, manifest.highest_version)?.is_none();
        Ok(breaks.after(data_key.len() + bytes.len())?)
    })?;
    if records != file.records || records != entries {
        return Err(Unfit::Is(format!(
            "has {records} records among {entries} entries, but the manifest says {} records and no other entries",
            file.records
        )));
    }
    Ok(has_attributes)
}

fn check_record(data_key: &[u8], bytes: &[u8], highest_version: u64) -> std::result::Result<Attributes, Unfit> {
    let key = || printable_key(keys::decode(data_key).unwrap_or(data_key));
    let record =
        record::decode(bytes).map_err(|error| Unfit::Is(format!("has a bad record of key {}: {error}", key())))?;
    if record.kind != RecordKind::Value {
        return Err(Unfit::Is(format!("has a record of key {} that is not a plain value", key())));
    }
    if record.version > highest_version {
        return Err(Unfit::Is(format!(
            "has version {} of key {}, the manifest says at most {highest_version}",
            record.version,
            key()
        )));
    }
    Ok(record.attributes)
}
