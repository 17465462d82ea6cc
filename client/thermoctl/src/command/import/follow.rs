//! `import --follow`: the lag while it runs, and the verdict at its end.

use std::time::Duration;

use serde::Serialize;
use thermocline_transfer::{
    Counts, Tally,
    import::follow::{Cutover, Follow, FollowOptions, Monitor, Phase, Status},
};
use tokio::time::Instant;

use super::{servers, settings};
use crate::{
    CommandError, ExitCode,
    args::{ImportArguments, added::AddedOptions},
    command::{Ended, progress::TransferBar},
    context::Context,
    interrupt::{self, Interrupt},
    output::{bytes, count, printable, record_count},
};

const DEFAULT_SPOOL_LIMIT: u64 = 16 << 30;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal, a line repeats the status this often.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    counts: Counts,
    writes: u64,
    seconds: f64,
    equal: bool,
    differences: Vec<String>,
}

pub(super) async fn run(context: &Context, arguments: &ImportArguments, added: &AddedOptions, url: &str) -> Ended {
    let (from, to) = servers(context, &added.redis, url)?;
    if added.redis.to.is_some() && context.global.endpoints.is_none() && context.endpoints().is_err() {
        let rule = "--follow loads the snapshot through the cluster's client port: pass --endpoints beside --to";
        return Err(CommandError::Usage(rule.to_owned()));
    }
    let ((ask, interrupt), progress) = (Interrupt::asked_by(), TransferBar::status_line(context.printer));
    let import = settings(arguments, &added.import, interrupt, &progress);
    let options = FollowOptions {
        from,
        to,
        to_database: added.redis.to_database,
        timeout: context.global.timeout,
        spool_limit: added.redis.spool_limit.unwrap_or(DEFAULT_SPOOL_LIMIT),
        deletes_extra: added.redis.delete_extra,
        id: rand::random(),
    };
    let follow = Box::pin(Follow::connect(import.clone(), context.connect_to_import().await?, options)).await?;
    interrupt::forward(
        ask,
        || "applying the source's last writes; press Ctrl-C again to abort".to_owned(),
        || "aborted: the cluster differs from the source, and some keys expire up to an hour late".to_owned(),
    )?;
    let display = tokio::spawn(show(follow.monitor(), import.tally.clone(), progress.clone()));
    let followed = progress.time(Box::pin(follow.run())).await;
    display.abort();
    let (Cutover { writes, differences }, seconds) = followed?;
    let report = Report { counts: import.tally.counts(), writes, seconds, equal: differences.is_empty(), differences };
    context.printer.print(&report, verdict)?;
    Ok(if report.equal { ExitCode::Success } else { ExitCode::Partial })
}

fn verdict(Report { counts, writes, seconds, equal, differences }: &Report) -> String {
    let (records, writes) = (record_count(counts.records), count(*writes));
    let verdict = if *equal { "the cluster equals the source" } else { "the cluster differs from the source:" };
    let lines = [format!("{records} and {writes} later writes imported in {seconds:.1} s"), verdict.to_owned()];
    lines
        .into_iter()
        .chain(differences.iter().map(|text| format!("  {}", printable(text))))
        .collect::<Vec<_>>()
        .join("\n")
}

async fn show(monitor: Monitor, tally: Tally, progress: TransferBar) {
    let mut logged: Option<(Phase, Instant)> = None;
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let status = monitor.status();
        let is_due = logged.is_none_or(|(phase, at)| phase != status.phase || at.elapsed() >= LOG_INTERVAL);
        if is_due {
            logged = Some((status.phase, Instant::now()));
        }
        progress.show_status(describe(status, tally.counts().records), is_due);
    }
}

fn describe(status: Status, records: u64) -> String {
    let link = if status.is_linked { "" } else { "; the link is down" };
    let lag = format!("lag {:.1} s, {}{link}", status.lag.as_secs_f64(), bytes(status.lag_bytes));
    match status.phase {
        Phase::Receiving => format!("receiving the snapshot: {}", bytes(status.snapshot_bytes)),
        Phase::Loading => format!("loading the snapshot: {}; {lag}", record_count(records)),
        Phase::Following => format!("following: {lag}"),
        Phase::Comparing => "comparing the cluster with the source".to_owned(),
    }
}
