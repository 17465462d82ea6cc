//! `import`: the arguments and the report for text files, RDB files and live Redis servers.

mod follow;

use std::{fs, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;
use thermocline_fleet::local::{Layout, NodeAddresses};
use thermocline_transfer::{
    Counts, Input, ReadOptions, Selection, Tally,
    import::{FileImport, Import, LiveImport, RERUN, Resumption, Server, StoreSink, import_rdb, verify_rdb},
};

use super::{Ended, progress::TransferBar};
use crate::{
    CommandError, ExitCode,
    args::{
        IMPORT_BATCH, IMPORT_CONCURRENCY, ImportArguments,
        added::{AddedOptions, ImportOptions, RedisOptions},
    },
    context::{Context, typed_durability},
    home,
    interrupt::{self, Interrupt},
    output::record_count,
    transfer::FileFormat,
};

/// The variable that redis-cli reads. Other users of the host can see a password in a URL.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
/// An import also works where the admin port is blocked.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct FileReport {
    records: u64,
    lines: u64,
    seconds: f64,
}

#[derive(Serialize)]
struct RedisReport {
    #[serde(flatten)]
    counts: Counts,
    seconds: f64,
}

pub(super) async fn run(context: &Context, arguments: &ImportArguments, added: &AddedOptions) -> Ended {
    match &added.redis.from {
        Some(url) if added.redis.follow => Box::pin(follow::run(context, arguments, added, url)).await,
        Some(url) => Box::pin(from_server(context, arguments, added, url)).await,
        None => Box::pin(from_file(context, arguments, &added.import)).await,
    }
}

async fn from_file(context: &Context, arguments: &ImportArguments, added: &ImportOptions) -> Ended {
    let interrupt = interrupt::listen(
        || "waiting for requests in flight; press Ctrl-C again to exit now".to_owned(),
        || "aborted: the last batches may or may not have been written".to_owned(),
    )?;
    let (format, resumption) = (format(arguments, added)?, resumption(arguments, added)?);
    let mut input = Input::open(&arguments.file, &interrupt)?;
    let progress = TransferBar::new(context.printer, input.length, true);
    let import = settings(arguments, added, interrupt.clone(), &progress);
    let durability = typed_durability(arguments.durability);
    if format.map_or_else(|| input.is_rdb(), |format| format == FileFormat::Rdb) {
        check_rdb_options(arguments, added)?;
        // The checksum comes last, so a file is read twice. A pipe cannot be.
        if input.length.is_some() {
            progress.bar.set_message("verifying");
            verify_rdb(&import, input)?;
            progress.bar.reset();
            input = Input::open(&arguments.file, &interrupt)?;
        }
        let client = context.connect_to_import().await?.with_durability(durability);
        let ((), seconds) = progress.time(import_rdb(&import, input, client)).await?;
        return report_redis(context, &import, seconds);
    }

    let options = ReadOptions {
        selection: Selection { key: added.key.clone(), value: added.value.clone() },
        delimiter: added.delimiter,
        trim: added.trim,
        skip_lines: added.skip_lines.unwrap_or(0),
    };
    let file = FileImport::open(
        import.clone(),
        input,
        format.and_then(FileFormat::text),
        added.encoding,
        &options,
        resumption,
    )?;
    let client = context.connect_to_import().await?.with_durability(durability);
    let sink = Arc::new(StoreSink::new(client, arguments.patience, interrupt.clone()).bulk());
    // A custom batch size or concurrency throttles the import.
    let has_default_pace = (arguments.batch, arguments.concurrency) == (IMPORT_BATCH, IMPORT_CONCURRENCY);
    let work = async {
        if has_default_pace && file.is_large() && Box::pin(accepts_sorted(context)).await {
            progress.bar.set_message("sorting");
            Box::pin(file.run_sorted(sink)).await
        } else {
            Box::pin(file.run(sink)).await
        }
    };
    let (lines, seconds) = progress.time(Box::pin(work)).await?;
    let report = FileReport { records: import.tally.counts().records, lines, seconds };
    context.printer.print(&report, |report| format!("{} imported in {seconds:.1} s", record_count(report.records)))?;
    // It came too late to end anything, and whoever asked is answered so.
    Ok(if interrupt.asked() { ExitCode::Interrupted } else { ExitCode::Success })
}

/// Whether every node that responds accepts a sorted import.
async fn accepts_sorted(context: &Context) -> bool {
    let ask = async {
        let nodes = context.nodes().await.ok()?;
        nodes.statuses().await.ok()
    };
    let Ok(Some(answers)) = tokio::time::timeout(STATUS_TIMEOUT, Box::pin(ask)).await else { return false };
    !answers.told.is_empty() && answers.told.iter().all(|(_, status)| status.accepts_sorted_imports)
}

async fn from_server(context: &Context, arguments: &ImportArguments, added: &AddedOptions, url: &str) -> Ended {
    let (from, to) = servers(context, &added.redis, url)?;
    let ((ask, interrupt), progress) = (Interrupt::asked_by(), TransferBar::new(context.printer, None, false));
    let import = settings(arguments, &added.import, interrupt, &progress);
    let live =
        LiveImport::connect(import.clone(), &from, &to[0], added.redis.to_database, context.global.timeout).await?;
    interrupt::forward(
        ask,
        || "finishing the keys in flight; press Ctrl-C again to exit now".to_owned(),
        || format!("aborted: some collections may be incomplete; {RERUN}"),
    )?;
    let ((), seconds) = progress.time(Box::pin(live.run())).await?;
    report_redis(context, &import, seconds)
}

/// The source, and at least one Redis port of the cluster.
fn servers(context: &Context, options: &RedisOptions, url: &str) -> Result<(Server, Vec<Server>), CommandError> {
    let from = Server::source(url, options.from_ca_file.as_deref(), std::env::var(PASSWORD_VARIABLE).ok())?;
    let (addresses, credentials) = match &options.to {
        Some(list) => (list.split(',').map(str::to_owned).collect(), context.explicit_credentials()?),
        None => (local_redis_ports(context)?, context.credentials(&context.endpoints()?)?.clone()),
    };
    let to = addresses.into_iter().map(|address| Server::target(address, &credentials));
    Ok((from, to.collect::<Result<_, _>>()?))
}

fn settings(arguments: &ImportArguments, added: &ImportOptions, interrupt: Interrupt, bar: &TransferBar) -> Import {
    Import {
        prefix: added.prefix.prefix_base64.clone().unwrap_or_else(|| arguments.prefix.clone().into()),
        batch_records: arguments.batch as usize,
        concurrency: arguments.concurrency as usize,
        patience: arguments.patience,
        clock: || u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0),
        interrupt,
        tally: Tally::new(Arc::new(bar.clone()), u64::MAX),
    }
}

fn report_redis(context: &Context, import: &Import, seconds: f64) -> Ended {
    let counts @ Counts { records, skipped, altered } = import.tally.counts();
    context.printer.print(&RedisReport { counts, seconds }, |_| {
        let altered = if altered > 0 { format!(", {altered} altered") } else { String::new() };
        format!("{} imported in {seconds:.1} s, {skipped} skipped{altered}", record_count(records))
    })?;
    if import.interrupt.asked() {
        context.printer.warn(&format!("interrupted; {RERUN}"));
        return Ok(ExitCode::Interrupted);
    }
    Ok(if skipped + altered > 0 { ExitCode::Partial } else { ExitCode::Success })
}

fn local_redis_ports(context: &Context) -> Result<Vec<String>, CommandError> {
    let usage = |text: &str| CommandError::Usage(text.to_owned());
    if context.global.endpoints.is_some() {
        return Err(usage(
            "--from writes through the cluster's Redis port: pass --to HOST:PORT instead of --endpoints, or with --follow beside it",
        ));
    }
    let layout = Layout::new(home::state_directory(context.global.home.as_deref())?);
    let nodes = NodeAddresses::read(&layout).map_err(|source| CommandError::Read { path: layout.layers(), source })?;
    let active = nodes.iter().filter(|node| node.layer.is_active());
    let addresses: Vec<_> = active.filter_map(|node| Some(node.redis?.to_string())).collect();
    if addresses.is_empty() {
        return Err(usage("the cluster has no Redis port; set spec.listeners.redis in its StorageCluster"));
    }
    Ok(addresses)
}

fn check_rdb_options(arguments: &ImportArguments, added: &ImportOptions) -> Result<(), CommandError> {
    let options = [
        ("--resume", arguments.resume),
        ("--progress-file", arguments.progress_file.is_some()),
        ("--key", added.key.is_some()),
        ("--value", added.value.is_some()),
        ("--encoding", added.encoding.is_some()),
        ("--trim", added.trim),
        ("--skip-lines", added.skip_lines.is_some()),
    ];
    match options.into_iter().find(|(_, is_set)| *is_set) {
        Some((option, _)) => Err(CommandError::Usage(format!("{option} does not apply to an RDB file"))),
        None => Ok(()),
    }
}

/// The format that the options or the file name give. `None` leaves it to the content.
fn format(arguments: &ImportArguments, added: &ImportOptions) -> Result<Option<FileFormat>, CommandError> {
    match (arguments.format, added.delimiter) {
        (Some(FileFormat::Jsonl | FileFormat::Rdb), Some(_)) => {
            Err(CommandError::Usage("--delimiter applies only to CSV".to_owned()))
        }
        (None, Some(_)) => Ok(Some(FileFormat::Csv)),
        (format, _) => Ok(format.or_else(|| FileFormat::named_by(&arguments.file))),
    }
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

fn resumption(arguments: &ImportArguments, added: &ImportOptions) -> Result<Option<Resumption>, CommandError> {
    let &ImportArguments { ref file, ref prefix, resume, restart, .. } = arguments;
    let is_streamed = file.as_os_str() == "-" || fs::metadata(file).is_ok_and(|file| !file.is_file());
    let beside = (!is_streamed).then(|| file.with_added_extension("progress"));
    let path = arguments.progress_file.clone().or(beside);
    if path.is_none() && resume {
        let rule = "--resume from standard input or a pipe requires the --progress-file FILE of the interrupted import";
        return Err(CommandError::Usage(rule.to_owned()));
    }
    Ok(path.map(|path| Resumption { path, prefix: prefix.clone(), options: typed_options(added), resume, restart }))
}
