//! The manifest of a backup. It is written last, so a backup is complete exactly if its manifest exists.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use thermocline_proto::v1;

use crate::error::{Error, Result};
use crate::format::{ObjectRef, hex, sha256, unhex};

const FORMAT: u32 = 1;
/// A build that would ignore the overlay refuses this version.
const FORMAT_WITH_OVERLAY: u32 = 2;
/// A build that would take a shard with a page list for empty refuses this version.
const FORMAT_WITH_PAGE_LISTS: u32 = 3;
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
    /// The time of its cut. `None` if its shards are from different times, because a node or the writer had no cuts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistent_at: Option<Timestamp>,
    /// The number of records in the shards' snapshots, without the changes between those and the cut. A verification, and
    /// a restore that was not resumed, return the number with those changes.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The size of the objects that it added to the repository.
    pub uploaded_bytes: u64,
}

impl Summary {
    /// It has no write from after this time.
    pub(crate) fn state_time(&self) -> Timestamp {
        self.consistent_at.unwrap_or(self.completed_at)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub summary: Summary,
    /// In key order, without gaps.
    pub shards: Vec<Shard>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<CutRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<Overlay>,
}

/// The cut whose records a backup has.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CutRef {
    pub time_ms: u64,
    /// In hex.
    bounds: Vec<String>,
    positions: Vec<u64>,
}

impl CutRef {
    pub(crate) fn new(cut: &v1::Cut) -> Self {
        let v1::Positions { bounds, positions } = cut.positions.clone().unwrap_or_default();
        Self { time_ms: cut.time_ms, bounds: bounds.iter().map(|bound| hex(bound)).collect(), positions }
    }

    pub(crate) fn positions(&self) -> v1::Positions {
        let bounds = self.bounds.iter().map(|bound| unhex(bound)).collect();
        v1::Positions { bounds, positions: self.positions.clone() }
    }
}

/// The net changes between the shards' snapshots and the cut.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overlay {
    /// They apply first. Each is a record with the start as its key and the exclusive end as its value.
    pub deleted_ranges: Vec<PageRef>,
    /// Puts and tombstones.
    pub changes: Vec<PageRef>,
}

/// A key range from one snapshot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Shard {
    /// In hex, exclusive.
    pub end_key: String,
    pub highest_version: u64,
    pub heat: ObjectRef,
    /// Empty if there is a `page_list`.
    pub pages: Vec<PageRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_list: Option<PageListRef>,
    /// Lets the next backup skip the shard if it has not changed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub etag: String,
}

impl Shard {
    pub(crate) fn records(&self) -> u64 {
        self.page_list.as_ref().map_or_else(|| self.pages.iter().map(|page| page.records).sum(), |list| list.records)
    }

    /// The heat digest and the page list.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &ObjectRef> {
        std::iter::once(&self.heat).chain(self.page_list.as_ref().map(|list| &list.object))
    }
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageRef {
    #[prost(message, required, tag = "1")]
    pub object: ObjectRef,
    /// In hex.
    #[prost(string, tag = "2")]
    pub last_key: String,
    #[prost(uint64, tag = "3")]
    pub records: u64,
}

/// A shard's pages as an object, which keeps the manifest of a large backup small.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PageList {
    #[prost(message, repeated, tag = "1")]
    pub pages: Vec<PageRef>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageListRef {
    pub object: ObjectRef,
    /// In hex.
    pub last_key: String,
    pub pages: usize,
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
        let format = if self.shards.iter().any(|shard| shard.page_list.is_some()) {
            FORMAT_WITH_PAGE_LISTS
        } else if self.overlay.is_some() {
            FORMAT_WITH_OVERLAY
        } else {
            FORMAT
        };
        encode(self, format)
    }

    /// `object` is the URL for errors.
    pub(crate) fn decode(bytes: &[u8], object: &str) -> Result<Self> {
        decode(bytes, object, FORMAT_WITH_PAGE_LISTS)
    }
}

/// Adds the format version and a checksum.
pub(crate) fn encode(manifest: &impl Serialize, format: u32) -> Result<Vec<u8>> {
    let backup = to_raw_value(manifest)?;
    Ok(serde_json::to_vec(&Envelope { format, sha256: sha256(backup.get().as_bytes()), backup })?)
}

/// The inverse of [`encode`], for the formats up to `newest`.
pub(crate) fn decode<M: DeserializeOwned>(bytes: &[u8], object: &str, newest: u32) -> Result<M> {
    let damaged = |problem: String| Error::Damaged { object: object.to_owned(), problem };
    let malformed = |error: serde_json::Error| damaged(error.to_string());
    let Versioned { format } = serde_json::from_slice(bytes).map_err(malformed)?;
    if !(FORMAT..=newest).contains(&format) {
        return Err(Error::Refused(format!(
            "{object} has format version {format}, and this build reads up to version {newest}; use a newer build"
        )));
    }
    let envelope: Envelope = serde_json::from_slice(bytes).map_err(malformed)?;
    if sha256(envelope.backup.get().as_bytes()) != envelope.sha256 {
        return Err(damaged("its SHA-256 checksum does not match".to_owned()));
    }
    serde_json::from_str(envelope.backup.get()).map_err(malformed)
}
