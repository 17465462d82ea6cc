//! `import`: writes the records of a file, and goes on where an earlier run stopped.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Serialize;

use super::{Ended, import_rdb, progress};
use crate::{
    CommandError, ExitCode,
    args::{ImportArguments, added::ImportOptions},
    context::{Context, typed_durability},
    interrupt::Interrupt,
    output::record_count,
    transfer::{
        Content, FileFormat, ImportPlan, ImportSummary, Importer, LineError, Mark, ProgressFile, ReadOptions,
        RecordReader, Selection, Source, SourcePosition, StoreSink, StreamedInput, TransferError,
    },
};

/// The progress file is replaced at most this often: often enough that little is written twice.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Imported {
    records: u64,
    lines: u64,
    seconds: f64,
}

/// An open file or pipe.
pub(super) struct Input {
    pub content: Content,
    pub position: SourcePosition,
    /// `None` unless it is a regular file.
    pub length: Option<u64>,
}

impl Input {
    pub(super) fn open(path: &Path, interrupt: &Interrupt) -> Result<Self, CommandError> {
        let ((source, length), position) = (open(path, interrupt)?, SourcePosition::default());
        let content = Content::open(source, &position).map_err(|source| {
            if interrupt.asked() {
                TransferError::Interrupted { records: 0, resume: "run the same command again".to_owned() }
            } else {
                TransferError::Refused { source: LineError::Read { line: 1, source } }
            }
        })?;
        Ok(Self { content, position, length })
    }
}

pub(super) async fn run(context: &Context, arguments: &ImportArguments, added: &ImportOptions) -> Ended {
    let interrupt = Interrupt::listen(
        || "waiting for requests in flight; press Ctrl-C again to exit now".to_owned(),
        || "aborted: the last batches may or may not have been written".to_owned(),
    )?;
    let format = format(arguments, added)?;
    let is_streamed =
        arguments.file.as_os_str() == "-" || fs::metadata(&arguments.file).is_ok_and(|file| !file.is_file());
    let progress_path = progress_path(arguments, is_streamed)?;
    let input = Input::open(&arguments.file, &interrupt)?;
    if format.is_none() && (input.content.is_rdb() || arguments.file.extension().is_some_and(|name| name == "rdb")) {
        return Box::pin(import_rdb::run(context, arguments, added, input, &interrupt)).await;
    }
    let Input { content, position, length } = input;
    let resume_hint = resume_hint(progress_path.is_some());
    let stopped = |source: LineError, records: u64| {
        if interrupt.asked() {
            TransferError::Interrupted { records, resume: resume_hint.to_owned() }
        } else {
            TransferError::Refused { source }
        }
    };
    let mut reader = start_reading(content, format, added).map_err(|source| stopped(source, 0))?;
    let progress_file = progress_path.map(|path| {
        ProgressFile::new(path, reader.format(), arguments.prefix.clone()).with_options(typed_options(added))
    });
    let begun = progress_file.as_ref().map_or(Ok(None), |file| starting_point(arguments, file))?;

    let records_before = begun.map_or(0, |(_, records)| records);
    if let Some((mark, 1..)) = begun
        && !reader.skip_to(mark).map_err(|source| stopped(source, records_before))?
        && let Some(file) = &progress_file
    {
        let detail = "the part of the input that was already imported has changed".to_owned();
        return Err(file.mismatch(detail).into());
    }
    warn(context, reader.take_warnings());

    let client = context.connect_to_import().await?.with_durability(typed_durability(arguments.durability));
    let bar = progress::bar(&context.printer, length, true);
    bar.set_position(position.bytes());
    let plan = ImportPlan {
        prefix: prefix(arguments, added),
        batch_records: arguments.batch as usize,
        concurrency: arguments.concurrency as usize,
        now_ms: now_ms(),
        resume_hint: resume_hint.to_owned(),
    };
    let sink = Arc::new(StoreSink::new(client, arguments.patience, interrupt.clone()).bulk());
    let first = reader.mark();
    if let Some(file) = &progress_file {
        // Before the first record is written: where the file cannot be, the import could not be gone on with.
        file.save(first, records_before)?;
    }
    let mut importer = Importer::new(sink, reader, plan, interrupt.clone(), records_before);

    let start = Instant::now();
    let mut latest: Option<ImportSummary> = None;
    let mut saved = start;
    let result = importer
        .run(|step| {
            bar.set_position(position.bytes());
            bar.set_message(record_count(step.records));
            latest = Some(step);
            match &progress_file {
                Some(file) if saved.elapsed() >= SAVE_INTERVAL => {
                    saved = Instant::now();
                    file.save(step.mark, step.records)
                }
                _ => Ok(()),
            }
        })
        .await;
    bar.finish_and_clear();
    warn(context, importer.take_warnings());
    match (result, &progress_file) {
        (Ok(summary), file) => {
            if let Some(file) = file {
                file.remove()?;
            }
            if summary.records == 0 {
                context.printer.warn("warning: the input contains no records");
            }
            report(context, summary, start.elapsed())?;
            // It came too late to end anything, and whoever asked is answered so.
            Ok(if interrupt.asked() { ExitCode::Interrupted } else { ExitCode::Success })
        }
        (Err(error), Some(file)) => {
            // Also where nothing is written yet: the message says that --resume goes on.
            let (mark, records) = latest.map_or((first, records_before), |step| (step.mark, step.records));
            file.save(mark, records)?;
            Err(error.into())
        }
        (Err(error), None) => Err(error.into()),
    }
}

pub(super) fn prefix(arguments: &ImportArguments, added: &ImportOptions) -> Bytes {
    added.prefix.prefix_base64.clone().unwrap_or_else(|| arguments.prefix.clone().into())
}

pub(super) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

fn warn(context: &Context, warnings: Vec<String>) {
    for warning in warnings {
        context.printer.warn(&format!("warning: {warning}"));
    }
}

fn report(context: &Context, summary: ImportSummary, elapsed: Duration) -> Result<(), CommandError> {
    let imported = Imported { records: summary.records, lines: summary.mark.line, seconds: elapsed.as_secs_f64() };
    context.printer.print(&imported, |imported| {
        format!("{} imported in {:.1} s", record_count(imported.records), imported.seconds)
    })
}

/// The input, and its length where it is a file. What else it may be, standard input, a pipe, a device, can wait for ever, and
/// is interrupted then.
fn open(path: &Path, interrupt: &Interrupt) -> Result<(Source, Option<u64>), CommandError> {
    let streamed = |input: StreamedInput| (Source::Stream(Box::new(input)), None);
    if path.as_os_str() == "-" {
        return Ok(streamed(StreamedInput::stdin(interrupt.clone())));
    }
    let failed = |source| CommandError::Read { path: path.to_owned(), source };
    let metadata = fs::metadata(path).map_err(failed)?;
    if metadata.is_dir() {
        return Err(CommandError::Usage(format!("{} is a directory; pass a CSV or JSON file", path.display())));
    }
    if !metadata.is_file() {
        return Ok(streamed(StreamedInput::file(path.to_owned(), interrupt.clone())));
    }
    let file = File::open(path).map_err(failed)?;
    Ok((Source::File(file), Some(metadata.len())))
}

/// The format that the options or the file name give. `None` leaves it to the content.
fn format(arguments: &ImportArguments, added: &ImportOptions) -> Result<Option<FileFormat>, CommandError> {
    match (arguments.format, added.delimiter) {
        (Some(FileFormat::Jsonl), Some(_)) => Err(CommandError::Usage("--delimiter applies only to CSV".to_owned())),
        (None, Some(_)) => Ok(Some(FileFormat::Csv)),
        (format, _) => Ok(format.or_else(|| FileFormat::named_by(&arguments.file))),
    }
}

fn start_reading(
    content: Content,
    format: Option<FileFormat>,
    added: &ImportOptions,
) -> Result<RecordReader<Box<dyn Read>>, LineError> {
    let text = content.into_text(added.encoding).map_err(|source| LineError::Read { line: 1, source })?;
    let options = ReadOptions {
        selection: Selection { key: added.key.clone(), value: added.value.clone() },
        delimiter: added.delimiter,
        trim: added.trim,
        skip_lines: added.skip_lines.unwrap_or(0),
    };
    RecordReader::with_options(text, format, &options)
}

/// The options that a resumed import must repeat.
fn typed_options(added: &ImportOptions) -> String {
    // The encoding may change: the progress holds a hash of the transcoded text.
    let ImportOptions { prefix, key, value, delimiter, encoding: _, trim, skip_lines } = added;
    let typed = [
        prefix.prefix_base64.as_ref().map(|prefix| format!("--prefix-base64 {}", BASE64_STANDARD.encode(prefix))),
        key.as_ref().map(|key| format!("--key {key:?}")),
        value.as_ref().map(|value| format!("--value {value:?}")),
        delimiter.map(|delimiter| format!("--delimiter {:?}", char::from(delimiter))),
        trim.then(|| "--trim".to_owned()),
        skip_lines.map(|lines| format!("--skip-lines {lines}")),
    ];
    typed.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn progress_path(arguments: &ImportArguments, streamed: bool) -> Result<Option<PathBuf>, CommandError> {
    match (&arguments.progress_file, streamed) {
        (Some(path), _) => Ok(Some(path.clone())),
        (None, false) => Ok(Some(ProgressFile::beside(&arguments.file))),
        (None, true) if arguments.resume => Err(CommandError::Usage(
            "--resume from standard input or a pipe requires the --progress-file FILE of the interrupted import"
                .to_owned(),
        )),
        (None, true) => Ok(None),
    }
}

/// Where an earlier run stopped, with its record count. `None` starts at the top of the file.
fn starting_point(arguments: &ImportArguments, file: &ProgressFile) -> Result<Option<(Mark, u64)>, CommandError> {
    if arguments.restart {
        file.remove()?;
        return Ok(None);
    }
    match (file.load()?, arguments.resume) {
        (Some(earlier), true) => Ok(Some(earlier)),
        // Of an import that wrote nothing there is nothing to decide.
        (Some((_, 0)), false) => Ok(None),
        (Some((_, records)), false) => Err(TransferError::Unfinished { path: file.path().to_owned(), records }.into()),
        (None, true) => Err(TransferError::NothingToResume { path: file.path().to_owned() }.into()),
        (None, false) => Ok(None),
    }
}

const fn resume_hint(has_progress_file: bool) -> &'static str {
    if has_progress_file {
        "run the same command with --resume to continue"
    } else {
        "import the remaining records again (--progress-file FILE makes such an import resumable)"
    }
}
