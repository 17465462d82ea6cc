//! CSV and JSON files as a source.
//!
//! Records are acknowledged in the order of the file, so "written up to line N" is true of every line before. A batch is sent
//! again only if it was certainly not written; else the import stops. A resumed run writes the batches that were in flight
//! again, whatever became of them. A collection is one record, however many lines it has. A large input is `sorted` first.

mod progress_file;
mod repeats;
mod segment;
mod sorted;
#[cfg(test)]
mod tests;
mod whole_record;

use std::{
    io::Read,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use thermocline_client::DisplayKey;

use self::{
    progress_file::ProgressFile,
    repeats::{Repeats, SeenKeys},
    segment::Segment,
    sorted::Sizes,
};
use super::{
    pipeline::{Entry, Import, Source},
    records::{BatchSink, Content, SortedSink},
};
use crate::{
    error::{Stop, TransferError},
    input::{Input, SourcePosition, Supply, TextEncoding},
    parse::{FileFormat, LineError, Mark, ReadOptions, RecordReader},
};

/// The progress file is replaced at most this often: often enough that little is written twice.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);
const CHANGED: &str = "the part of the input that was already imported has changed";
const UNVERIFIABLE: &str =
    "the pipe cannot be sorted as far as before, so it may have changed (to resume, save it to a file)";

/// Makes an import resumable.
#[derive(Debug, Default)]
pub struct Resumption {
    /// The progress file.
    pub path: PathBuf,
    /// The prefix as it was typed. A resumed import must repeat it.
    pub prefix: String,
    /// Likewise, the other options that decide which records the file yields.
    pub options: String,
    /// Whether to continue an earlier import.
    pub resume: bool,
    /// Whether to discard the progress of an earlier import.
    pub restart: bool,
}

/// The import of one text file.
pub struct FileImport {
    import: Import,
    reader: RecordReader<Box<dyn Read>>,
    /// Reads a regular file ahead of `reader`, to verify the segments of an earlier run.
    lookahead: Option<Box<RecordReader<Box<dyn Read>>>>,
    position: SourcePosition,
    supply: Supply,
    progress: Option<ProgressFile>,
    saved_at: Instant,
    acknowledged: Mark,
    /// What is written beyond `acknowledged`.
    segments: Vec<Segment>,
    /// The end of the latest record.
    last_read: Mark,
    /// The record that ended the sorting.
    unread: Option<Entry<Content>>,
    /// The number of records that had expired, and the first one's key. Only for a warning: the cluster's clock decides.
    expired: Option<(u64, Bytes)>,
    seen: SeenKeys,
    repeats: Repeats,
}

impl FileImport {
    /// Reads up to the first record that is still to be written. Detects the format and the encoding unless they are given.
    pub fn open(
        import: Import,
        Input { content, position, supply, path: input_path, length }: Input,
        format: Option<FileFormat>,
        encoding: Option<TextEncoding>,
        options: &ReadOptions,
        resumption: Option<Resumption>,
    ) -> Result<Self, TransferError> {
        let resume = resume_hint(resumption.is_some());
        let stopped = |source| {
            if import.interrupt.asked() {
                TransferError::Interrupted { records: import.tally.counts().records, resume }
            } else {
                TransferError::Refused { source }
            }
        };
        let open_reader = |bytes: crate::input::Content| -> Result<_, TransferError> {
            let text = bytes.into_text(encoding).map_err(|source| stopped(LineError::Read { line: 1, source }))?;
            RecordReader::with_options(text, format, options).map_err(stopped)
        };
        let mut reader = open_reader(content)?;
        let (mut progress, mut segments) = (None, Vec::new());
        if let Some(Resumption { path, prefix, options, resume, restart }) = resumption {
            let file = progress.insert(ProgressFile::new(path, reader.format(), prefix).with_options(options));
            if restart {
                file.remove()?;
            } else if let Some((mark, records, begun)) = file.starting_point(resume)? {
                segments = begun;
                import.tally.copied(records);
                if !reader.skip_to(mark).map_err(stopped)? {
                    return Err(file.mismatch(CHANGED.to_owned()));
                }
            }
        }
        reader.take_warnings().iter().for_each(|warning| import.tally.warn(warning));
        let lookahead = if length.is_some() && !segments.is_empty() {
            Some(Box::new(open_reader(Input::open(&input_path, &import.interrupt)?.content)?))
        } else {
            None
        };
        let acknowledged = reader.mark();
        Ok(Self {
            import,
            reader,
            lookahead,
            position,
            supply,
            progress,
            saved_at: Instant::now(),
            acknowledged,
            segments,
            last_read: acknowledged,
            unread: None,
            expired: None,
            seen: SeenKeys::default(),
            repeats: Repeats::default(),
        })
    }

    /// Whether [`run_sorted`](Self::run_sorted) pays off. This blocks while it reads ahead in a pipe.
    #[doc(hidden)]
    pub fn is_large(&self) -> bool {
        !self.segments.is_empty() || self.supply.is_large()
    }

    /// As [`run`](Self::run), but in the order of the keys as far as possible.
    #[doc(hidden)]
    pub async fn run_sorted(self, sink: Arc<impl SortedSink>) -> Result<u64, TransferError> {
        Box::pin(self.run_sorted_with(sink, Sizes::DEFAULT)).await
    }

    async fn run_sorted_with(mut self, sink: Arc<impl SortedSink>, sizes: Sizes) -> Result<u64, TransferError> {
        self.save()?;
        let copied = Box::pin(self.copy_sorted(&sink, sizes)).await;
        if copied.is_ok() { Box::pin(self.run(sink)).await } else { self.finish(copied) }
    }

    /// Writes the remaining records, and returns the number of lines read.
    pub async fn run(mut self, sink: Arc<impl BatchSink>) -> Result<u64, TransferError> {
        // Fails before the first record is written if the import could not be resumed.
        self.save()?;
        self.verify_segments().map_err(|stop| self.error(stop))?;
        let import = self.import.clone();
        let copied = import.copy(&mut self, sink).await;
        self.finish(copied)
    }

    fn finish(mut self, copied: Result<(), Stop>) -> Result<u64, TransferError> {
        let import = self.import.clone();
        self.reader.take_warnings().iter().for_each(|warning| import.tally.warn(warning));
        if let Some((records, first)) = &self.expired {
            let what = "records that have expired, and whose keys are deleted";
            import.tally.warn(&format!("{what}: {records}, first {}", DisplayKey(first)));
        }
        if let Some(warning) = self.repeats.warning() {
            import.tally.warn(&warning);
        }
        if let Err(stop) = copied {
            self.save()?;
            return Err(self.error(stop));
        }
        self.progress.iter().try_for_each(ProgressFile::remove)?;
        if import.tally.counts().records == 0 {
            import.tally.warn("the input contains no records");
        }
        Ok(self.last_read.line)
    }

    fn save(&mut self) -> Result<(), TransferError> {
        self.saved_at = Instant::now();
        self.progress
            .iter()
            .try_for_each(|file| file.save(self.acknowledged, self.import.tally.counts().records, &self.segments))
    }

    fn error(&self, stop: Stop) -> TransferError {
        let records = self.import.tally.counts().records;
        let resume = if self.progress.is_none() && !self.segments.is_empty() {
            "import the whole input again (--progress-file FILE makes such an import resumable)"
        } else {
            resume_hint(self.progress.is_some())
        };
        match stop {
            Stop::Collection { key, line, source } => TransferError::Collection { key, line, records, resume, source },
            // A read or a batch that fails after the interruption mostly fails by it, and to resume is right after any.
            _ if self.import.interrupt.asked() => TransferError::Interrupted { records, resume },
            Stop::Line(source) => TransferError::Line { source, records, resume },
            Stop::Store { line, source } => TransferError::Store { from_line: line, records, resume, source },
            Stop::Sorted(source) => TransferError::Sorted { records, resume, source },
            stop @ Stop::Scratch(_) => TransferError::Sorted { records, resume, source: Box::new(stop) },
            Stop::ProgressFile(error) => *error,
            _ => TransferError::Lost { resume },
        }
    }

    /// The end of the segments of earlier runs, until it is read.
    fn unverified_end(&self) -> Option<Mark> {
        let last = self.segments.iter().max_by_key(|segment| segment.end)?;
        (last.end > self.last_read.offset).then(|| last.mark())
    }

    /// Checks that the input of all segments is unchanged. No write may precede this.
    fn verify_segments(&mut self) -> Result<(), Stop> {
        let (Some(end), Some(file)) = (self.unverified_end(), &self.progress) else { return Ok(()) };
        let detail = match self.lookahead.as_mut().map(|reader| reader.skip_to(end)).transpose().map_err(Stop::Line)? {
            Some(true) => return Ok(()),
            Some(false) => CHANGED,
            None => UNVERIFIABLE,
        };
        Err(Stop::ProgressFile(Box::new(file.mismatch(detail.to_owned()))))
    }

    /// The next record that no earlier run has written.
    fn read_entry(&mut self) -> Result<Option<Entry<Content>>, Stop> {
        loop {
            if self.import.interrupt.asked() {
                return Err(Stop::Interrupted);
            }
            let entry = whole_record::read(&mut self.reader, &self.import.prefix)?;
            let end = entry.as_ref().map(|entry| entry.end);
            if let Some(file) = &self.progress
                && self.segments.iter().any(|segment| segment.is_contradicted(self.last_read, end))
            {
                return Err(Stop::ProgressFile(Box::new(file.mismatch(CHANGED.to_owned()))));
            }
            let Some(entry) = entry else { return Ok(None) };
            self.last_read = entry.end;
            let expires_at_ms = entry.content.head().expires_at_ms;
            if expires_at_ms != 0 && expires_at_ms <= (self.import.clock)() {
                self.expired.get_or_insert_with(|| (0, entry.key.clone())).0 += 1;
            }
            if !self.segments.iter().any(|segment| segment.has_written(&entry.key, entry.end)) {
                return Ok(Some(entry));
            }
        }
    }

    /// Counts more records, and notes that all before `end` are written.
    fn advance(&mut self, end: Mark, records: u64) -> Result<(), Stop> {
        self.acknowledged = end;
        self.segments.retain(|segment| segment.end > end.offset);
        self.import.tally.copied(records);
        if self.saved_at.elapsed() >= SAVE_INTERVAL {
            self.save().map_err(|error| Stop::ProgressFile(Box::new(error)))?;
        }
        Ok(())
    }
}

impl Source for FileImport {
    type Content = Content;
    const IS_ORDERED: bool = true;

    async fn next_entry(&mut self) -> Result<Option<Entry<Content>>, Stop> {
        let entry = if self.unread.is_some() { self.unread.take() } else { self.read_entry()? };
        if let Some(Entry { key, .. }) = &entry
            && !self.seen.insert(key)
        {
            self.repeats.add(1, key);
        }
        Ok(entry)
    }

    fn acknowledge(&mut self, entries: u64, end: Mark) -> Result<(), Stop> {
        self.import.tally.observer.read(self.position.bytes());
        self.advance(end, entries)
    }
}

const fn resume_hint(has_progress_file: bool) -> &'static str {
    if has_progress_file {
        "run the same command with --resume to continue"
    } else {
        "import the remaining records again (--progress-file FILE makes such an import resumable)"
    }
}
