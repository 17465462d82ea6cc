//! Errors in the input, and quoting of its text for messages.

use std::io;

const MAX_LISTED: usize = 30;
const MAX_EXCERPT_CHARS: usize = 40;

/// Why a line is not usable.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The file ends inside a record.
    #[error("the file is truncated: {detail}")]
    Truncated {
        /// The record's first line.
        line: u64,
        /// What is incomplete.
        detail: String,
    },
    /// The line is not a valid record.
    #[error("{detail}")]
    Bad {
        /// The line.
        line: u64,
        /// What is wrong and what is allowed.
        detail: String,
    },
    /// The input cannot be read, decompressed or transcoded.
    #[error("reading failed: {source}")]
    Read {
        /// The first line that was not read completely.
        line: u64,
        /// The cause.
        source: io::Error,
    },
}

impl LineError {
    pub(super) fn bad(line: u64, detail: impl Into<String>) -> Self {
        Self::Bad { line, detail: detail.into() }
    }

    pub(super) fn truncated(line: u64, detail: impl Into<String>) -> Self {
        Self::Truncated { line, detail: detail.into() }
    }

    pub(super) fn not_utf8(line: u64, subject: &str) -> Self {
        Self::bad(
            line,
            format!(
                "{subject} is not UTF-8; name the file's encoding with --encoding (such as windows-1252), or give binary data as keyBase64 and valueBase64"
            ),
        )
    }

    /// The line, from 1.
    #[must_use]
    pub const fn line(&self) -> u64 {
        match self {
            Self::Truncated { line, .. } | Self::Bad { line, .. } | Self::Read { line, .. } => *line,
        }
    }
}

/// The start of `text` in quotes, with control characters escaped.
pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(MAX_EXCERPT_CHARS) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Excerpts of the first names, separated by commas.
pub fn quoted_list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> = names.by_ref().take(MAX_LISTED).map(|name| excerpt(name.as_ref())).collect();
    match names.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
