//! `export`: its arguments and its report.

use std::{sync::Arc, time::Duration};

use serde::Serialize;
use thermocline_backup::{Cluster, Monitor};
use thermocline_client::Client;
use thermocline_transfer::{
    Counts, Tally,
    export::{CutSource, Export, ExportFormat, RdbVersion, Summary},
};

use super::{Ended, backup, key_range, progress::TransferBar};
use crate::{
    CommandError, ExitCode,
    args::{
        ExportArguments,
        added::{ExportOptions, RdbServer},
    },
    context::Context,
    interrupt::{self, Interrupt},
    output::{Format, count, record_count},
    transfer::FileFormat,
};

/// The default of `backup --retry-for`.
const RETRY_TIME: Duration = Duration::from_secs(120);
/// The keys that are named, of each kind of loss.
const MAX_WARNINGS: u64 = 100;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    records: u64,
    skipped: u64,
    dropped_ttls: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rdb_version: Option<u16>,
    seconds: f64,
}

pub(super) async fn run(context: &Context, arguments: &ExportArguments, added: &ExportOptions) -> Ended {
    let to_stdout = arguments.file.as_os_str() == "-";
    if to_stdout && (arguments.resume || arguments.overwrite) {
        return Err(CommandError::Usage("--resume and --overwrite require an output file".to_owned()));
    }
    // What has gone to standard output cannot be gone on with: there Ctrl-C ends the process.
    let interrupt = if to_stdout { Interrupt::never() } else { interrupt::listen(String::new, String::new)? };
    let export = Export {
        file: arguments.file.clone(),
        format: format(arguments, added)?,
        range: key_range::selected(&arguments.range, added.base64_range)?,
        base64: arguments.base64,
        spreadsheet: added.spreadsheet,
        consistent: added.consistent,
        resume: arguments.resume,
        overwrite: arguments.overwrite,
    };
    let client = context.connect_for_load().await?;
    let progress = TransferBar::new(context.printer, None, false);
    let tally = Tally::new(Arc::new(progress.clone()), MAX_WARNINGS);
    let cut = Box::pin(take_cut(context, client.clone(), &export));
    let (Summary { unreadable, rdb_version }, seconds) =
        progress.time(Box::pin(export.run(client, cut, &tally, interrupt))).await?;

    let Counts { records, skipped, altered: dropped_ttls } = tally.counts();
    let is_complete = skipped + dropped_ttls == 0;
    if !is_complete {
        let losses = format!("keys skipped: {}, TTLs dropped: {}", count(skipped), count(dropped_ttls));
        let advice = if unreadable > 0 { "" } else { "; JSON Lines keeps both, and --allow-loss accepts the loss" };
        context.printer.warn(&format!("warning: the export is incomplete ({losses}){advice}"));
    }
    let servers = rdb_version.map(|version| format!(", for {} or later", version.servers())).unwrap_or_default();
    let summary = format!("{} exported in {seconds:.1} s{servers}", record_count(records));
    if !to_stdout {
        let rdb_version = rdb_version.map(RdbVersion::number);
        context.printer.print(&Report { records, skipped, dropped_ttls, rdb_version, seconds }, |_| summary)?;
    } else if context.printer.format == Format::Table && context.printer.draws_progress() {
        context.printer.remark(&summary);
    }
    Ok(if is_complete || (added.allow_loss && unreadable == 0) { ExitCode::Success } else { ExitCode::Partial })
}

async fn take_cut(context: &Context, client: Client, export: &Export) -> Result<CutSource, CommandError> {
    let nodes = move || (0..client.nodes().len()).filter_map(|node| client.admin_channel(node)).collect();
    let (monitor, id) = (Monitor::new(RETRY_TIME), backup::random_id());
    let cluster = Cluster::new(nodes, monitor.clone());
    let keys = export.range.start().clone()..export.range.end().clone();
    let copy = CutSource::open(&cluster, keys, export.is_csv(), &id);
    backup::follow(context, &monitor, "the consistent export", copy).await
}

fn format(arguments: &ExportArguments, added: &ExportOptions) -> Result<ExportFormat, CommandError> {
    let usage = |text: &str| Err(CommandError::Usage(text.to_owned()));
    let format = match (arguments.format, FileFormat::named_by(&arguments.file), added.spreadsheet) {
        (Some(FileFormat::Jsonl | FileFormat::Rdb), _, true) => {
            return usage("--spreadsheet writes CSV; omit --format");
        }
        (None, Some(FileFormat::Jsonl | FileFormat::Rdb), true) => {
            return usage("--spreadsheet writes CSV, but the file's extension names another format; name it FILE.csv");
        }
        (Some(format), ..) | (None, Some(format), _) => format,
        (None, None, true) => FileFormat::Csv,
        (None, None, false) if added.rdb_for.is_some() => FileFormat::Rdb,
        (None, None, false) => FileFormat::Jsonl,
    };
    match (format.text(), added.rdb_for) {
        (Some(_), Some(_)) => usage("--rdb-for applies only to an RDB file; name it FILE.rdb, or pass --format rdb"),
        (Some(format), None) => Ok(ExportFormat::Text(format)),
        (None, None) => Ok(ExportFormat::Rdb(None)),
        (None, Some(RdbServer::Redis)) => Ok(ExportFormat::Rdb(Some(RdbVersion::Redis7_4))),
        (None, Some(RdbServer::Valkey)) => Ok(ExportFormat::Rdb(Some(RdbVersion::Valkey9))),
    }
}
