//! Exports. They write records to a file, and can resume after the last whole record of an earlier run.

mod cut_source;
mod live_source;
mod output_file;
mod record_writer;
mod spreadsheet;
#[cfg(test)]
mod typed_line_test;

use std::{
    io::{BufWriter, Write},
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use thermocline_client::{Client, DisplayKey, KeyRange, Record, ScanOptions};
use thermocline_proto::v1::ValueType;
use thermocline_structures::{
    keys::{self, Listed},
    rdb::Libraries,
};

pub use self::cut_source::CutSource;
pub(crate) use self::record_writer::RecordWriter;
use self::{
    live_source::{Exported, LiveSource, resume_after},
    output_file::OutputFile,
};
use crate::{
    error::{SourceError, TransferError},
    interrupt::Interrupt,
    parse::FileFormat,
    tally::Tally,
    text::count,
    typed_line::type_name,
};

type Output = RecordWriter<BufWriter<Box<dyn Write + Send>>>;

/// The settings of an export.
#[derive(Debug)]
pub struct Export {
    /// The output file, or `-` for standard output.
    pub file: PathBuf,
    /// The keys to export.
    pub range: KeyRange,
    /// The format of the file.
    pub format: FileFormat,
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
    /// Writes the file, and returns the number of skipped keys that were unreadable. Only a consistent export awaits `cut`.
    pub async fn run<E: From<TransferError>>(
        &self,
        client: Client,
        cut: impl Future<Output = Result<CutSource, E>>,
        tally: &Tally,
        interrupt: Interrupt,
    ) -> Result<u64, E> {
        let advice = if self.spreadsheet || self.consistent {
            "pass --overwrite to start over"
        } else {
            "pass --resume to continue"
        };
        let interruption = |records| E::from(TransferError::Interrupted { records, resume: advice });
        let (mut output, place, rest) = self.open(&client).await?;
        let mut interrupted = std::pin::pin!(interrupt.wait());
        let mut source = if self.consistent {
            let opened = tokio::select! {
                biased;
                opened = cut => opened,
                () = &mut interrupted => Err(interruption(0)),
            };
            Source::Cut(Box::new(opened.inspect_err(|_| place.discard())?))
        } else {
            Source::Live(Box::new(LiveSource::new(client, rest, self.format == FileFormat::Csv)))
        };
        let mut unreadable = 0;
        let ended = loop {
            let next = tokio::select! {
                () = &mut interrupted => return Err(interruption(output.finish()?)),
                next = source.next() => next,
            };
            let Ok(Some(exported)) = next else { break next };
            unreadable += u64::from(matches!(exported, Exported::Unreadable { .. }));
            let written = self.write(&mut output, exported, tally);
            if matches!(written, Err(TransferError::NotText { .. })) {
                // A format that cannot hold the records could not be resumed.
                place.discard();
            }
            written?;
        };
        // What came before a failure is kept, so that it can be resumed.
        let records = output.finish()?;
        ended.map_err(|source| TransferError::Export { advice, records, source: Box::new(source) })?;
        place.complete()?;
        if output.formulas() > 0 {
            tally.warn(&format!(
                "a spreadsheet would run {} of the cells as formulas; export with --spreadsheet to open the file in one",
                count(output.formulas())
            ));
        }
        Ok(unreadable)
    }

    /// Also returns the keys that the file still lacks.
    async fn open(&self, client: &Client) -> Result<(Output, OutputFile, ScanOptions), TransferError> {
        let mut rest =
            ScanOptions { start: self.range.start().clone(), end: self.range.end().clone(), ..ScanOptions::default() };
        let (file, place, is_empty): (Box<dyn Write + Send>, _, _) = if self.file.as_os_str() == "-" {
            (Box::new(std::io::stdout()), OutputFile::InPlace, true)
        } else {
            let mut begun = OutputFile::open(self)?;
            if let Some((first, last)) = &begun.keys {
                refuse_earlier(client, &self.file, rest.start.clone(), first).await?;
                resume_after(&mut rest, last);
            }
            begun.cut().map_err(output_file::failed(&self.file))?;
            // A resumed CSV file without a record yet may have its header or not: it was cut back to nothing.
            (Box::new(begun.file), begun.place, begun.keys.is_none())
        };
        let mut output =
            RecordWriter::new(BufWriter::new(file), self.format, self.base64, self.file.display().to_string())
                .for_spreadsheet(self.spreadsheet);
        if is_empty {
            output.begin()?;
        }
        Ok((output, place, rest))
    }

    /// Writes as much of a key as the format holds, and reports the rest.
    fn write(&self, output: &mut Output, exported: Exported, tally: &Tally) -> Result<(), TransferError> {
        let (is_csv, before) = (self.format == FileFormat::Csv, output.records);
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
