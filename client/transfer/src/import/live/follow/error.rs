//! Why replication cannot continue.

use std::io;

use redis::ServerError;
use thermocline_backup::chain;
use thermocline_client::DisplayKey;

use crate::error::Stop;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// Does not end the import: a new snapshot makes the cluster right again.
    #[error("{0}")]
    Resync(&'static str),
    #[error("the source refused to replicate: {0}")]
    Refused(String),
    #[error("the link to the source failed: {0}")]
    Link(io::Error),
    #[error("cannot read the source's replication offset: {0}")]
    Position(String),
    #[error("the source's replication stream has an invalid {0}")]
    Protocol(&'static str),
    #[error("cannot spool the source's data in $TMPDIR: {0}")]
    Spool(io::Error),
    #[error("cannot index the source's keys in $TMPDIR: {0}")]
    Index(#[from] rusqlite::Error),
    #[error("cannot load the snapshot: {}", chain(&**.0))]
    Load(Box<Stop>),
    #[error("cannot apply {command}: {reason}")]
    Command { command: String, reason: String },
    #[error("the cluster was unavailable for longer than --patience: {0}")]
    Unavailable(String),
    #[error("a task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    /// Names the command and its first argument. The others may be large or confidential.
    pub(super) fn command(words: &[impl AsRef<[u8]>], reason: impl Into<String>) -> Self {
        let head: Vec<_> = words.iter().take(2).map(|word| DisplayKey(word.as_ref()).to_string()).collect();
        Self::Command { command: head.join(" "), reason: reason.into() }
    }
}

/// An error reply as the server sent it.
pub(super) fn reply_text(error: &ServerError) -> String {
    format!("{} {}", error.code(), error.details().unwrap_or_default())
}
