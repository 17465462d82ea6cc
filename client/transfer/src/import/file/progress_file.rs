//! How far an import came, in a small file next to its input.
//!
//! It is replaced as a whole (written aside, then renamed), so a crash leaves the old or the new one; it is removed
//! when the import ends.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use super::segment::Segment;
use crate::{
    error::TransferError,
    parse::{FileFormat, Mark},
};

/// What the file holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Progress {
    format: FileFormat,
    prefix: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    options: String,
    records: u64,
    line: u64,
    offset: u64,
    /// Hexadecimal: JSON numbers of 64 bits do not survive every reader.
    hash: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    segments: Vec<Segment>,
}

/// The position before which all is written, the number of written records, and what is written beyond that position.
type Saved = (Mark, u64, Vec<Segment>);

/// The progress of one import.
#[derive(Debug, Clone)]
pub struct ProgressFile {
    path: PathBuf,
    format: FileFormat,
    prefix: String,
    options: String,
}

impl ProgressFile {
    /// The progress of an import of `format` with `prefix`, kept in `path`.
    #[must_use]
    pub const fn new(path: PathBuf, format: FileFormat, prefix: String) -> Self {
        Self { path, format, prefix, options: String::new() }
    }

    /// Adds the other options that decide which records a file yields, as they are typed.
    #[must_use]
    pub fn with_options(self, options: String) -> Self {
        Self { options, ..self }
    }

    /// As [`Self::load`], but checks that an unfinished import is resumed, and no other.
    pub fn starting_point(&self, resume: bool) -> Result<Option<Saved>, TransferError> {
        match (self.load()?, resume) {
            // Of an import that wrote nothing there is nothing to decide.
            (Some((_, 0, _)), _) | (None, false) => Ok(None),
            (Some(earlier), true) => Ok(Some(earlier)),
            (Some((_, records, _)), false) => Err(TransferError::Unfinished { path: self.path.clone(), records }),
            (None, true) => Err(TransferError::NothingToResume { path: self.path.clone() }),
        }
    }

    /// Where an earlier run stopped and how many records it wrote; `None` where there is no file.
    ///
    /// # Errors
    /// Where it cannot be read or belongs to an import with other options.
    pub fn load(&self) -> Result<Option<Saved>, TransferError> {
        let text = match fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(self.failed("reading", source)),
        };
        let progress = self.parsed(&text)?;
        if progress.records == 0 {
            // Nothing depends on that run, so the file and the options may have changed.
            return Ok(Some((Mark::BEGIN, 0, Vec::new())));
        }
        if progress.options != self.options {
            let options = if progress.options.is_empty() { "the default options" } else { &progress.options };
            return Err(self.mismatch(format!("the file was imported with {options}")));
        }
        if progress.format != self.format {
            return Err(self.mismatch("the file was imported with another --format".to_owned()));
        }
        if progress.prefix != self.prefix {
            return Err(self.mismatch(format!("the file was imported with --prefix {:?}", progress.prefix)));
        }
        let hash = u64::from_str_radix(&progress.hash, 16)
            .map_err(|error| self.mismatch(format!("its hash is not a number: {error}")))?;
        let mark = Mark { line: progress.line, offset: progress.offset, hash };
        Ok(Some((mark, progress.records, progress.segments)))
    }

    /// Notes that everything before `mark` is written.
    ///
    /// # Errors
    /// Where it cannot be written.
    pub fn save(&self, mark: Mark, records: u64, segments: &[Segment]) -> Result<(), TransferError> {
        let progress = Progress {
            format: self.format,
            prefix: self.prefix.clone(),
            options: self.options.clone(),
            records,
            line: mark.line,
            offset: mark.offset,
            hash: format!("{:016x}", mark.hash),
            segments: segments.iter().filter(|segment| segment.is_begun()).cloned().collect(),
        };
        let text = serde_json::to_string(&progress).map_err(|error| self.failed("writing", error.into()))?;
        let aside = self.path.with_added_extension("new");
        fs::File::create(&aside)
            .and_then(|mut file| {
                file.write_all(text.as_bytes())?;
                file.sync_all()
            })
            .and_then(|()| fs::rename(&aside, &self.path))
            .map_err(|source| self.failed("writing", source))
    }

    fn parsed(&self, text: &str) -> Result<Progress, TransferError> {
        serde_json::from_str(text).map_err(|source| TransferError::NotProgress { path: self.path.clone(), source })
    }

    /// Forgets the progress: the import ended, or begins anew.
    ///
    /// # Errors
    /// Where it cannot be removed, or is something else: somebody's data, named by mistake.
    pub fn remove(&self) -> Result<(), TransferError> {
        match fs::read_to_string(&self.path) {
            Ok(text) => drop(self.parsed(&text)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(self.failed("reading", source)),
        }
        fs::remove_file(&self.path).map_err(|source| self.failed("removing", source))
    }

    /// The refusal of a progress that does not fit the file.
    #[must_use]
    pub fn mismatch(&self, detail: String) -> TransferError {
        TransferError::Mismatch { path: self.path.clone(), detail }
    }

    fn failed(&self, attempted: &'static str, source: io::Error) -> TransferError {
        TransferError::Progress { attempted, path: self.path.clone(), source }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_found_again_and_refused_for_other_options() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data.jsonl.progress");
        let file = ProgressFile::new(path.clone(), FileFormat::Jsonl, "a/".to_owned());
        assert_eq!(file.load().unwrap(), None);
        let mark = Mark { line: 3, offset: 40, hash: u64::MAX };
        file.save(mark, 2, &[]).unwrap();
        assert_eq!(file.load().unwrap(), Some((mark, 2, Vec::new())));

        let other_prefix = ProgressFile::new(path.clone(), FileFormat::Jsonl, "b/".to_owned());
        assert!(matches!(other_prefix.load(), Err(TransferError::Mismatch { .. })));
        let other_key = file.clone().with_options("--key \"id\"".to_owned());
        assert!(matches!(other_key.load(), Err(TransferError::Mismatch { .. })));
        let other_format = ProgressFile::new(path, FileFormat::Csv, "a/".to_owned());
        assert!(matches!(other_format.load(), Err(TransferError::Mismatch { .. })));

        file.save(mark, 0, &[]).unwrap();
        assert_eq!(other_key.load().unwrap(), Some((Mark::BEGIN, 0, Vec::new())), "no record depends on the options");

        file.remove().unwrap();
        file.remove().unwrap();
        assert_eq!(file.load().unwrap(), None);
    }

    #[test]
    fn what_is_no_progress_file_is_neither_read_nor_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data.jsonl");
        fs::write(&path, "{\"key\":\"a\",\"value\":\"1\"}\n").unwrap();
        let file = ProgressFile::new(path.clone(), FileFormat::Jsonl, String::new());
        assert!(matches!(file.remove(), Err(TransferError::NotProgress { .. })));
        assert!(matches!(file.load(), Err(TransferError::NotProgress { .. })));
        assert!(path.exists());
    }
}
