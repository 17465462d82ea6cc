//! The types of import and export in the public API, as adapters of the internal library's.

use std::path::Path;

use thermocline_transfer::{self as library, ErrorKind};

use crate::ExitCode;

/// How records stand in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileFormat {
    /// One JSON object per line: `{"key": ..., "value": ...}`, with `keyBase64` and `valueBase64` for binary data.
    Jsonl,
    /// RFC 4180 CSV with the header `key,value` (or `keyBase64`, `valueBase64`).
    Csv,
    /// The snapshot format of Redis and Valkey.
    Rdb,
}

impl FileFormat {
    /// The format that a file's extension names.
    pub(crate) fn named_by(path: &Path) -> Option<Self> {
        match library::FileFormat::named_by(path) {
            Some(library::FileFormat::Jsonl) => Some(Self::Jsonl),
            Some(library::FileFormat::Csv) => Some(Self::Csv),
            None => path.extension()?.eq_ignore_ascii_case("rdb").then_some(Self::Rdb),
        }
    }

    /// `None` for RDB.
    pub(crate) const fn text(self) -> Option<library::FileFormat> {
        match self {
            Self::Jsonl => Some(library::FileFormat::Jsonl),
            Self::Csv => Some(library::FileFormat::Csv),
            Self::Rdb => None,
        }
    }
}

/// Why a transfer stopped.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct TransferError(pub(crate) library::TransferError);

impl TransferError {
    /// The exit code of this failure.
    #[must_use]
    pub fn exit_code(&self) -> ExitCode {
        match self.0.kind() {
            ErrorKind::Usage => ExitCode::Usage,
            ErrorKind::Partial => ExitCode::Partial,
            ErrorKind::Interrupted => ExitCode::Interrupted,
            ErrorKind::Unavailable => ExitCode::Unavailable,
            ErrorKind::Failed => ExitCode::Failed,
            ErrorKind::OutputClosed => ExitCode::Success,
        }
    }
}
