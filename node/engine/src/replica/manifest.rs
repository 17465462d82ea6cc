//! What an export consists of.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::LogicalHash;
use crate::error::{EngineError, IoContext, Result};
use crate::quarantine::Entry;
use crate::range::KeyRange;

/// The version of the export's layout.
pub(crate) const FORMAT: u32 = 1;
/// That of an export with ranges in quarantine. A build that would ignore them refuses it.
const FORMAT_WITH_LOST: u32 = 2;
/// The manifest's file in an export's folder.
pub(crate) const FILE: &str = "manifest.json";
/// The heat's file.
pub(crate) const HEAT_FILE: &str = "heat.bin";

/// One file of an export: plain values in key order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportFile {
    /// Its name in the export's folder.
    pub name: String,
    /// The rank of the tier its records were in: a hint where to install them.
    pub rank: u32,
    /// Records in it.
    pub records: u64,
    /// Its size.
    pub bytes: u64,
    /// XXH3 of the file.
    pub checksum: u64,
}

/// `manifest.json`: written last, so a folder without one is no export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportManifest {
    /// The version of this layout.
    pub format: u32,
    /// The range exported.
    pub range: KeyRange,
    /// Its files. Files of one rank do not overlap.
    pub files: Vec<ExportFile>,
    /// The hash of the range when it was exported.
    pub logical_hash: LogicalHash,
    /// No record has a version above this one.
    pub highest_version: u64,
}

/// The field that [`FORMAT_WITH_LOST`] adds to the manifest.
#[derive(Serialize, Deserialize)]
struct Lost {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost: Vec<Entry>,
}

#[derive(Serialize)]
struct Encoded {
    #[serde(flatten)]
    manifest: ExportManifest,
    #[serde(flatten)]
    lost: Lost,
}

fn corrupt(path: &Path, why: &str) -> EngineError {
    EngineError::Invalid(format!("the export manifest {} is corrupt ({why}); export it again", path.display()))
}

impl ExportManifest {
    pub(super) fn encode(self, lost: &[Entry]) -> Result<Vec<u8>> {
        let manifest = if lost.is_empty() { self } else { Self { format: FORMAT_WITH_LOST, ..self } };
        serde_json::to_vec_pretty(&Encoded { manifest, lost: Lost { lost: lost.to_vec() } })
            .map_err(|error| EngineError::Invalid(format!("cannot encode a manifest: {error}")))
    }

    /// The ranges in quarantine of the export in `folder`, whose manifest this is.
    pub(super) fn read_lost(&self, folder: &Path) -> Result<Vec<Entry>> {
        if self.format != FORMAT_WITH_LOST {
            return Ok(Vec::new());
        }
        let path = folder.join(FILE);
        let bytes = fs::read(&path).on("read the export manifest", &path)?;
        let Lost { lost } = serde_json::from_slice(&bytes).map_err(|error| corrupt(&path, &error.to_string()))?;
        if !lost.iter().all(|entry| self.range.covers(entry.range())) {
            return Err(corrupt(&path, "a lost range lies outside its range"));
        }
        Ok(lost)
    }

    /// That of the export in a folder.
    ///
    /// # Errors
    /// When there is none, or it is corrupt or of another format.
    pub fn read(folder: &Path) -> Result<Self> {
        let path = folder.join(FILE);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(EngineError::Invalid(format!("{} has no {FILE}, so it is not a finished export", folder.display())))
            }
            read => Self::parse(&read.on("read the export manifest", &path)?, &path),
        }
    }

    /// Parses the content of the file at `path`.
    pub(crate) fn parse(bytes: &[u8], path: &Path) -> Result<Self> {
        let manifest: Self = serde_json::from_slice(bytes).map_err(|error| corrupt(path, &error.to_string()))?;
        if ![FORMAT, FORMAT_WITH_LOST].contains(&manifest.format) {
            return Err(EngineError::Invalid(format!(
                "the export has format {}, this version reads {FORMAT} and {FORMAT_WITH_LOST}",
                manifest.format
            )));
        }
        // Deserialization bypasses `KeyRange::new`.
        if manifest.range.end().is_some_and(|end| end < manifest.range.start()) {
            return Err(corrupt(path, "its range ends before it starts"));
        }
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> String {
        ExportManifest::parse(text.as_bytes(), Path::new(FILE)).unwrap_err().to_string()
    }

    #[test]
    fn a_range_that_ends_before_it_starts_is_refused() {
        let text = r#"{"format": 1, "range": {"start": [2], "end": [1]}, "files": [],
            "logical_hash": {"hash": 0, "records": 0, "bytes": 0}, "highest_version": 0}"#;
        assert!(refusal(text).contains("its range ends before it starts"));
    }

    #[test]
    fn the_remedy_for_a_corrupt_manifest_is_a_new_export() {
        assert!(refusal("{").contains("export it again"));
    }
}
