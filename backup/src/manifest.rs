//! The manifest of a backup. It is written last, so a backup is complete exactly if its manifest exists.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::error::{Error, Result};
use crate::format::{ObjectRef, sha256};

const FORMAT: u32 = 1;
pub(crate) const MANIFESTS: &str = "backups";

/// The name of a backup within its repository.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BackupName(String);

impl BackupName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn path(&self) -> String {
        format!("{MANIFESTS}/{self}.json")
    }
}

impl TryFrom<String> for BackupName {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
        if (1..=128).contains(&text.len()) && text.chars().all(is_allowed) {
            return Ok(Self(text));
        }
        Err(Error::Invalid(format!("{text:?} is not a backup name: use 1 to 128 letters, digits, `-`, `_` and `.`")))
    }
}

impl FromStr for BackupName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Summary {
    /// Its name.
    pub name: BackupName,
    /// Distinguishes it from an earlier backup of the same name.
    pub id: String,
    /// The id of the source cluster.
    pub cluster_id: String,
    /// The BackupSchedule whose retention applies.
    pub schedule: Option<String>,
    /// It has every write that was acknowledged before this time.
    pub started_at: Timestamp,
    /// It has no write from after this time.
    pub completed_at: Timestamp,
    /// The number of records.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The size of the objects that it added to the repository.
    pub uploaded_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub summary: Summary,
    /// In key order, without gaps.
    pub shards: Vec<Shard>,
}

/// A key range from one snapshot.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Shard {
    /// In hex, exclusive.
    pub end_key: String,
    pub highest_version: u64,
    pub heat: ObjectRef,
    pub pages: Vec<PageRef>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageRef {
    pub object: ObjectRef,
    /// In hex.
    pub last_key: String,
    pub records: u64,
}

#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    /// Of the exact text of `backup`.
    sha256: String,
    backup: Box<RawValue>,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        let backup = to_raw_value(self)?;
        Ok(serde_json::to_vec(&Envelope { format: FORMAT, sha256: sha256(backup.get().as_bytes()), backup })?)
    }

    /// `object` is the URL for errors.
    pub(crate) fn decode(bytes: &[u8], object: &str) -> Result<Self> {
        let damaged = |problem: String| Error::Damaged { object: object.to_owned(), problem };
        let malformed = |error: serde_json::Error| damaged(error.to_string());
        let Versioned { format } = serde_json::from_slice(bytes).map_err(malformed)?;
        if format != FORMAT {
            return Err(Error::Refused(format!(
                "{object} has format version {format}, and this build reads version {FORMAT}; use a newer build"
            )));
        }
        let envelope: Envelope = serde_json::from_slice(bytes).map_err(malformed)?;
        if sha256(envelope.backup.get().as_bytes()) != envelope.sha256 {
            return Err(damaged("its SHA-256 checksum does not match".to_owned()));
        }
        serde_json::from_str(envelope.backup.get()).map_err(malformed)
    }

    pub(crate) fn into_pages(self) -> Vec<PageRef> {
        self.shards.into_iter().flat_map(|shard| shard.pages).collect()
    }
}
