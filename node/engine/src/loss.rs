//! Tells the errors that mean lost files or bytes from those that may pass, such as a failed read or a full device.

use std::io::{self, ErrorKind};

use crate::error::EngineError;
use crate::tier::identity;

/// How a store has lost what it once had.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Files are not there. Their device may only be unmounted.
    Missing,
    /// Files are there, but corrupt or truncated.
    Damaged,
}

impl Loss {
    /// Of a store that cannot read its own metadata.
    #[must_use]
    pub fn of_engine(error: &EngineError) -> Option<Self> {
        match error {
            EngineError::Rocks { source, .. } => Self::of_rocks(source),
            EngineError::Io { source, .. } => Self::of_io(source),
            other => identity::is_corrupt(other).then_some(Self::Damaged),
        }
    }

    /// Of a file that must exist.
    #[must_use]
    pub fn of_io(error: &io::Error) -> Option<Self> {
        match error.kind() {
            ErrorKind::NotFound => Some(Self::Missing),
            ErrorKind::InvalidData => Some(Self::Damaged),
            _ => None,
        }
    }

    pub(crate) fn of_rocks(error: &rocksdb::Error) -> Option<Self> {
        Self::of_message(error.as_ref())
    }

    /// At opening, RocksDB also reports a file that it could not access as corruption, with the I/O error in its text.
    fn of_message(message: &str) -> Option<Self> {
        if message.contains("No such file or directory") {
            return Some(Self::Missing);
        }
        (message.starts_with("Corruption") && !message.contains("IO error")).then_some(Self::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_io_error_is_no_loss_even_where_rocksdb_calls_it_corruption() {
        for (message, loss) in [
            ("Corruption: block checksum mismatch: stored = 1, computed = 2 in /a/000012.sst", Some(Loss::Damaged)),
            ("Corruption: IO error: No such file or directory: While open a file: /a/000012.sst", Some(Loss::Missing)),
            ("Corruption: Can't access /000012.sst: IO error: while stat a file for size: Input/output error", None),
            ("IO error: While pread offset 0 len 53: /a/000012.sst: Input/output error", None),
            ("IO error: No space left on device: While appending to file: /a/000013.log", None),
            ("IO error: While open a file for random read: /a/000012.sst: Too many open files", None),
        ] {
            assert_eq!(Loss::of_message(message), loss, "{message}");
        }
    }
}
