//! Why a transfer stopped, how far it came and how it goes on.

use std::{io, path::PathBuf};

use redis::RedisError;
use thermocline_backup::chain;
use thermocline_client::Error as ClientError;
use thermocline_structures::rdb;
use tonic::Status;

use crate::{parse::LineError, text::record_count};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a transfer stopped. `records` counts those that were written, and `resume` or `advice` says how to continue.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum TransferError {
    #[error("the import stopped at line {}, before its first record: {source}", source.line())]
    Refused { source: LineError },
    #[error("the import stopped at line {}: {source}; it wrote {} before that; correct the cause, then {resume}", source.line(), record_count(*records))]
    Line { source: LineError, records: u64, resume: &'static str },
    #[error(
        "the import stopped: the records from line {from_line} on were not all written; it wrote {} before that line; {resume}", record_count(*records)
    )]
    Store { from_line: u64, records: u64, resume: &'static str, source: Box<ClientError> },
    #[error(
        "the import stopped in the collection {key} of line {line}, which may be incomplete and then expires in 10 minutes; it wrote {} before that line; {resume}", record_count(*records)
    )]
    Collection { key: String, line: u64, records: u64, resume: &'static str, source: BoxError },
    #[doc(hidden)]
    #[error("the import stopped after writing {}, in the order of their keys; {resume}", record_count(*records))]
    Sorted { records: u64, resume: &'static str, source: BoxError },
    #[error("interrupted after writing {}; {resume}", record_count(*records))]
    Interrupted { records: u64, resume: &'static str },
    #[error("the import stopped: a writer task exited without a result; {resume}")]
    Lost { resume: &'static str },
    #[error(
        "an earlier import of this file stopped after {} (its progress is in {path:?}); pass --resume to continue, or --restart to start over", record_count(*records)
    )]
    Unfinished { path: PathBuf, records: u64 },
    #[error("there is nothing to resume: {path:?} does not exist; omit --resume to start a new import")]
    NothingToResume { path: PathBuf },
    #[error("the progress in {path:?} does not match this import: {detail}; pass --restart to start over")]
    Mismatch { path: PathBuf, detail: String },
    #[error("{path:?} is not an import progress file and was left unchanged; choose another file with --progress-file")]
    NotProgress { path: PathBuf, source: serde_json::Error },
    #[error("{attempted} the progress file {path:?} failed; choose another location with --progress-file FILE")]
    Progress { attempted: &'static str, path: PathBuf, source: io::Error },
    #[error("{path:?} already exists; pass {}--overwrite to replace it", if *can_resume { "--resume to continue that export, or " } else { "" })]
    Exists { can_resume: bool, path: PathBuf },
    #[error("{path:?} is not an export that can be resumed; pass --overwrite to replace it")]
    NotAnExport { path: PathBuf, source: LineError },
    #[error(
        "the record {key} cannot be written as CSV text because it is not UTF-8; pass --base64, or use --format jsonl"
    )]
    NotText { key: String },
    #[error("the export stopped after {}; {advice}", record_count(*records))]
    Export { advice: &'static str, records: u64, source: Box<SourceError> },
    #[error("writing {what} failed after {}", record_count(*records))]
    Output { what: String, records: u64, source: io::Error },
    #[error("the import failed: {cause}; nothing was written")]
    Corrupt { cause: Box<Stop> },
    #[error(
        "the import failed: {cause}; it copied {}, and some collections may be incomplete; {advice}", record_count(*records)
    )]
    Incomplete { cause: Box<Stop>, records: u64, advice: &'static str },
    #[error(
        "the import stopped following the source: {cause}; the cluster may differ from the source; correct the cause and import \
         again, which leaves the keys that the source lacks unless you pass --delete-extra"
    )]
    Follow { cause: BoxError },
    #[error("connecting to {role} at {address} failed: {cause}")]
    Connect { role: &'static str, address: String, cause: BoxError },
    /// Options that do not fit each other, the file or the server.
    #[error("{0}")]
    Usage(String),
    #[error("reading {path:?} failed")]
    Read { path: PathBuf, source: io::Error },
    #[error("writing {} failed", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Redis(#[from] Failure),
}

/// The class of a [`TransferError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The options must change.
    Usage,
    /// Some or all records were not transferred.
    Partial,
    /// It was stopped on request.
    Interrupted,
    /// A Redis server or port is unreachable.
    Unavailable,
    /// The reader of an export closed its pipe.
    OutputClosed,
    /// Any other failure.
    Failed,
}

impl TransferError {
    /// The class of this failure.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Output { source, .. } if source.kind() == io::ErrorKind::BrokenPipe => ErrorKind::OutputClosed,
            Self::Read { source, .. } if source.kind() == io::ErrorKind::NotFound => ErrorKind::Usage,
            Self::Refused { .. }
            | Self::Line { .. }
            | Self::Store { .. }
            | Self::Collection { .. }
            | Self::Sorted { .. }
            | Self::Lost { .. }
            | Self::Corrupt { .. }
            | Self::Incomplete { .. }
            | Self::Follow { .. }
            | Self::Export { .. }
            | Self::Output { .. } => ErrorKind::Partial,
            Self::Interrupted { .. } => ErrorKind::Interrupted,
            Self::Unfinished { .. }
            | Self::NothingToResume { .. }
            | Self::Mismatch { .. }
            | Self::NotProgress { .. }
            | Self::Exists { .. }
            | Self::NotAnExport { .. }
            | Self::NotText { .. }
            | Self::Usage(_) => ErrorKind::Usage,
            Self::Connect { .. } => ErrorKind::Unavailable,
            Self::Progress { .. } | Self::Read { .. } | Self::Write { .. } | Self::Client(_) | Self::Redis(_) => {
                ErrorKind::Failed
            }
        }
    }
}

/// Why the import pipeline stopped. Each kind of import adds how far it came.
#[derive(Debug, thiserror::Error)]
pub enum Stop {
    #[error(transparent)]
    Line(#[from] LineError),
    #[error("{} (at byte {offset}){}", chain(source), alternative(source))]
    Rdb { offset: u64, source: rdb::Error },
    #[error(transparent)]
    Redis(#[from] Failure),
    #[error(transparent)]
    Spool(#[from] io::Error),
    #[error("{}", chain(&**source))]
    Store { line: u64, source: Box<ClientError> },
    #[error("{}", chain(&**source))]
    Collection { key: String, line: u64, source: BoxError },
    #[error(transparent)]
    Sorted(Box<ClientError>),
    #[error("reading the sorted records from $TMPDIR failed")]
    Scratch(#[source] io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    ProgressFile(Box<TransferError>),
    #[error("interrupted")]
    Interrupted,
}

/// Another way to import data whose RDB file cannot be read.
const fn alternative(error: &rdb::Error) -> &'static str {
    match error {
        rdb::Error::UnknownType(_) | rdb::Error::PreRelease(_) => {
            "; --from, without --follow, copies a running server whatever its RDB format"
        }
        rdb::Error::Signature => "; pass --format for a CSV or JSON file",
        _ => "",
    }
}

/// A Redis request that failed.
#[derive(Debug, thiserror::Error)]
#[error("a request to {role} failed: {source}")]
pub struct Failure {
    pub(crate) role: &'static str,
    pub(crate) source: RedisError,
}

/// Why an export cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The cluster refused or did not respond.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A stream failed, and repeating it did not help.
    #[error("reading the records failed: {}", .0.message())]
    Stream(Box<Status>),
    /// The records could not be read at one cut.
    #[error("reading a consistent cut failed")]
    Cut(#[from] thermocline_backup::Error),
    /// The temporary file failed.
    #[error(transparent)]
    Spool(#[from] io::Error),
}
