//! Exports. They write records to a file, and in a text format can resume after the last whole record of an earlier run.

mod cut_source;
mod large_string;
mod live_source;
mod output_file;
mod rdb_writer;
mod record_writer;
mod spreadsheet;
#[cfg(test)]
mod typed_line_test;

use std::{
    fs::File,
    io::{self, BufWriter},
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use thermocline_client::{Client, DisplayKey, KeyRange, Record, ScanOptions};
use thermocline_proto::v1::ValueType;
#[doc(hidden)]
pub use thermocline_structures::rdb::Version as RdbVersion;
use thermocline_structures::{
    keys::{self, Listed},
    rdb::Libraries,
};

pub use self::cut_source::CutSource;
pub(crate) use self::record_writer::RecordWriter;
use self::{
    live_source::{Exported, LiveSource, resume_after},
    output_file::OutputFile,
    rdb_writer::RdbWriter,
};
use crate::{
    error::{SourceError, TransferError},
    interrupt::Interrupt,
    parse::FileFormat,
    tally::Tally,
    text::count,
    typed_line::type_name,
};

type TextOutput = RecordWriter<BufWriter<File>>;

/// The format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum ExportFormat {
    /// JSON Lines or CSV.
    Text(FileFormat),
    /// An RDB file of this version, or of the oldest one that holds the keys.
    Rdb(Option<RdbVersion>),
}

/// The result of an export, besides the counts of its [`Tally`].
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct Summary {
    /// The skipped keys whose loss is not a known limit of the format.
    pub unreadable: u64,
    /// The version of an RDB file.
    pub rdb_version: Option<RdbVersion>,
}

/// The settings of an export.
#[derive(Debug)]
pub struct Export {
    /// The output file, or `-` for standard output.
    pub file: PathBuf,
    /// The keys to export.
    pub range: KeyRange,
    /// The format of the file.
    pub format: ExportFormat,
    /// Whether CSV columns are base64.
    pub base64: bool,
    /// Whether CSV is escaped for a spreadsheet.
    pub spreadsheet: bool,
    /// Whether all keys are read at one instant.
    pub consistent: bool,
    /// Whether to continue an earlier export.
    pub resume: bool,
    /// Whether an existing file may be replaced.
    pub overwrite: bool,
}

enum Output {
    Text(TextOutput),
    Rdb(Box<RdbWriter>),
}

impl Output {
    /// Keeps the records so far if the export can be resumed, and returns their number.
    fn flush(&mut self, tally: &Tally) -> Result<u64, TransferError> {
        match self {
            Self::Text(output) => output.finish(),
            Self::Rdb(_) => Ok(tally.counts().records),
        }
    }
}

enum Source {
    Live(Box<LiveSource>),
    Cut(Box<CutSource>),
}

impl Source {
    async fn next(&mut self) -> Result<Option<Exported>, SourceError> {
        match self {
            Self::Live(source) => source.next().await,
            Self::Cut(source) => source.next().await,
        }
    }
}

impl Export {
    /// Whether the format holds only strings without a TTL.
    #[doc(hidden)]
    pub fn is_csv(&self) -> bool {
        self.format == ExportFormat::Text(FileFormat::Csv)
    }

    const fn can_resume(&self) -> bool {
        !(self.spreadsheet || self.consistent || matches!(self.format, ExportFormat::Rdb(_)))
    }

    /// Writes the file. Only a consistent export awaits `cut`.
    pub async fn run<E: From<TransferError>>(
        &self,
        client: Client,
        cut: impl Future<Output = Result<CutSource, E>>,
        tally: &Tally,
        interrupt: Interrupt,
    ) -> Result<Summary, E> {
        let advice = if self.can_resume() { "pass --resume to continue" } else { "pass --overwrite to start over" };
        let interruption = |records| E::from(TransferError::Interrupted { records, resume: advice });
        let (mut output, place, rest) = self.open(&client, tally).await?;
        let mut interrupted = std::pin::pin!(interrupt.wait());
        let mut source = if self.consistent {
            let opened = tokio::select! {
                biased;
                opened = cut => opened,
                () = &mut interrupted => Err(interruption(0)),
            };
            Source::Cut(Box::new(opened.inspect_err(|_| place.discard())?))
        } else {
            Source::Live(Box::new(LiveSource::new(client, rest, self.is_csv())))
        };
        let mut unreadable = 0;
        let ended = loop {
            let next = tokio::select! {
                () = &mut interrupted => return Err(interruption(output.flush(tally)?)),
                next = source.next() => next,
            };
            let Ok(Some(exported)) = next else { break next };
            unreadable += u64::from(matches!(exported, Exported::Unreadable { .. }));
            let written = match &mut output {
                Output::Text(output) => self.write(output, exported, tally),
                Output::Rdb(output) => output.write(exported),
            };
            if matches!(written, Err(TransferError::NotText { .. })) {
                // A format that cannot hold the records could not be resumed.
                place.discard();
            }
            written?;
        };
        // What came before a failure is kept, so that it can be resumed.
        let records = output.flush(tally)?;
        ended.map_err(|source| TransferError::Export { advice, records, source: Box::new(source) })?;
        let (summary, formulas) = match output {
            Output::Text(output) => (Summary { unreadable, rdb_version: None }, output.formulas()),
            Output::Rdb(output) => {
                let rdb_version = Some(output.finish()?);
                (Summary { unreadable: tally.counts().skipped, rdb_version }, 0)
            }
        };
        place.complete()?;
        if formulas > 0 {
            tally.warn(&format!(
                "a spreadsheet would run {} of the cells as formulas; export with --spreadsheet to open the file in one",
                count(formulas)
            ));
        }
        Ok(summary)
    }

    /// Also returns the keys that the file still lacks.
    async fn open(&self, client: &Client, tally: &Tally) -> Result<(Output, OutputFile, ScanOptions), TransferError> {
        let mut rest =
            ScanOptions { start: self.range.start().clone(), end: self.range.end().clone(), ..ScanOptions::default() };
        let (file, place, is_empty) = if self.file.as_os_str() == "-" {
            let stdout = io::stdout().as_fd().try_clone_to_owned().map_err(output_file::failed(&self.file))?;
            (File::from(stdout), OutputFile::InPlace, true)
        } else {
            let mut begun = OutputFile::open(self)?;
            if let Some((first, last)) = &begun.keys {
                refuse_earlier(client, &self.file, rest.start.clone(), first).await?;
                resume_after(&mut rest, last);
            }
            begun.cut().map_err(output_file::failed(&self.file))?;
            // A resumed CSV file without a record yet may have its header or not: it was cut back to nothing.
            (begun.file, begun.place, begun.keys.is_none())
        };
        let what = self.file.display().to_string();
        let output = match self.format {
            ExportFormat::Rdb(target) => {
                let can_seek = place != OutputFile::InPlace;
                Output::Rdb(Box::new(RdbWriter::new(file, can_seek, target, what, tally.clone())?))
            }
            ExportFormat::Text(format) => {
                let mut output = RecordWriter::new(BufWriter::new(file), format, self.base64, what)
                    .for_spreadsheet(self.spreadsheet);
                if is_empty {
                    output.begin()?;
                }
                Output::Text(output)
            }
        };
        Ok((output, place, rest))
    }

    /// Writes as much of a key as the format holds, and reports the rest.
    fn write(&self, output: &mut TextOutput, exported: Exported, tally: &Tally) -> Result<(), TransferError> {
        let (is_csv, before) = (self.is_csv(), output.records);
        match exported {
            Exported::Collection(spool) => output.write_collection(*spool)?,
            Exported::Unreadable { key, reason } => tally.skip(DisplayKey(&key), reason),
            Exported::Record(record) if record.key.starts_with(keys::PREFIX) && is_csv && !self.base64 => {
                skip_mapped(&record.key, tally);
            }
            Exported::Record(record) if record.r#type() != ValueType::String => {
                tally.skip(DisplayKey(&record.key), format_args!("CSV cannot hold a {}", type_name(record.r#type())));
            }
            Exported::Record(record) if record.expires_at_ms != 0 && !is_csv => output.write_expiring(&record)?,
            Exported::Record(record) => {
                let plain = Record { key: record.key, value: record.value, version: 0 };
                output.write(&plain)?;
                if record.expires_at_ms != 0 {
                    let key = DisplayKey(&plain.key);
                    tally.alter(format_args!("wrote {key} without its TTL, which CSV cannot hold"));
                }
            }
        }
        tally.copied(output.records - before);
        Ok(())
    }
}

/// Skips a Redis key that is not stored under its name. Cached scripts and other internal records are no loss.
fn skip_mapped(key: &Bytes, tally: &Tally) {
    let skip = |key: &[u8], what: &str| tally.skip(DisplayKey(key), format_args!("CSV cannot hold {what}"));
    match keys::listed(key) {
        Listed::Name(database @ 1.., name) => skip(&name, &format!("database {database}")),
        Listed::Name(_, name) => skip(&name, "this name"),
        Listed::Hashed(_) => skip(key, "a key that is stored under the hash of its name"),
        Listed::Internal if *key == Libraries::key() => skip(key, "function libraries"),
        Listed::Internal => {}
    }
}

/// Keys that are asked for and lie before the first one of a file that is gone on with would never be in it.
async fn refuse_earlier(client: &Client, file: &Path, start: Bytes, first: &Bytes) -> Result<(), TransferError> {
    let before = ScanOptions { start, end: first.clone(), limit: Some(1), keys_only: true, ..ScanOptions::default() };
    if before.start >= before.end {
        return Ok(());
    }
    let found = client.scan(before).next_chunk().await?.and_then(|chunk| chunk.into_iter().next());
    found.map_or(Ok(()), |record| {
        let option = match std::str::from_utf8(first) {
            Ok(text) if !text.contains(char::is_control) => format!("--start {}", DisplayKey(first)),
            _ => format!("--base64-range --start {}", BASE64_STANDARD.encode(first)),
        };
        Err(TransferError::Usage(format!(
            "{} starts at the key {first}, but {} sorts before it: the export was started with another key range, or that key was written later; \
             pass {option} to resume without the earlier keys, or export everything to another file",
            file.display(),
            DisplayKey(&record.key),
            first = DisplayKey(first),
        )))
    })
}
