//! The text formats.

use std::path::Path;

use serde::{Deserialize, Serialize};

/// How records stand in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileFormat {
    /// One JSON object per line: `{"key": ..., "value": ...}`, with `keyBase64` and `valueBase64` for binary data.
    Jsonl,
    /// RFC 4180 CSV with the header `key,value` (or `keyBase64`, `valueBase64`).
    Csv,
}

impl FileFormat {
    /// The format that a file's name tells; JSONL for any other.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        match path.extension() {
            Some(extension) if extension.eq_ignore_ascii_case("csv") => Self::Csv,
            _ => Self::Jsonl,
        }
    }

    /// The format of a file to import, if its extension names one.
    pub fn named_by(path: &Path) -> Option<Self> {
        match path.extension()?.to_ascii_lowercase().to_str()? {
            "csv" => Some(Self::Csv),
            "json" | "jsonl" | "ndjson" => Some(Self::Jsonl),
            _ => None,
        }
    }
}
