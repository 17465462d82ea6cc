//! Counts the records of a transfer, and names those that it did not keep.

use std::{fmt::Display, sync::Arc};

use parking_lot::Mutex;
use serde::Serialize;
use thermocline_client::DisplayKey;

/// Receives the warnings and the progress of a transfer.
pub trait Observer: Send + Sync {
    /// The text may contain control characters from the source.
    fn warn(&self, warning: &str);
    /// The number of records written so far.
    fn written(&self, records: u64);
    /// The number of input bytes read so far, before decompression.
    fn read(&self, _bytes: u64) {}
    /// How many of the records that were sorted are written.
    #[doc(hidden)]
    fn merged(&self, _done: u64, _total: u64) {}
}

/// The results of a transfer.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Counts {
    /// Records written, including those of the import that was resumed.
    pub records: u64,
    /// Keys, databases and function libraries that were left out.
    pub skipped: u64,
    /// Keys among `records` that lost something.
    pub altered: u64,
}

/// Keeps the [`Counts`] and informs an [`Observer`]. Clones share their state.
#[derive(Clone)]
pub struct Tally {
    pub(crate) observer: Arc<dyn Observer>,
    counts: Arc<Mutex<Counts>>,
    max_warnings: u64,
}

impl Tally {
    /// Names up to `max_warnings` skipped keys, and as many altered ones.
    pub fn new(observer: Arc<dyn Observer>, max_warnings: u64) -> Self {
        Self { observer, counts: Arc::default(), max_warnings }
    }

    /// The results so far.
    pub fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    pub(crate) fn copied(&self, records: u64) {
        let mut counts = self.counts.lock();
        counts.records += records;
        self.observer.written(counts.records);
    }

    pub(crate) fn skip(&self, subject: impl Display, reason: impl Display) {
        self.counts.lock().skipped += 1;
        if self.counts().skipped <= self.max_warnings {
            self.warn(&format!("skipped {subject}: {reason}"));
        }
    }

    pub(crate) fn skip_library(&self, source: &[u8], reason: impl Display) {
        let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
        self.skip(format_args!("the function library {}", DisplayKey(first_line)), reason);
    }

    pub(crate) fn alter(&self, warning: impl Display) {
        self.counts.lock().altered += 1;
        if self.counts().altered <= self.max_warnings {
            self.warn(&warning.to_string());
        }
    }

    pub(crate) fn warn(&self, warning: &str) {
        self.observer.warn(warning);
    }
}
