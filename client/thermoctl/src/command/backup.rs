//! `backup` and `verify`, and what they share with `restore`. This process moves the data between the cluster and the repository.

use std::{
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    sync::mpsc::Receiver,
    time::Duration,
};

use indicatif::{HumanDuration, ProgressStyle};
use jiff::Timestamp;
use serde_json::json;
use thermocline_backup::{
    BackupName, BackupRequest, Cluster, Error, Location, Monitor, Progress, Repository, S3Access, Summary,
};
use tokio::time::Instant;

use super::{Ended, delete::is_yes, progress, time_left::TimeLeft};
use crate::{
    CommandError, ExitCode,
    cli::{BackupArguments, RepositoryArguments, VerifyArguments},
    context::Context,
    output::{bytes, count, printable_lines, record_count},
    relay::Settings,
};

const REDRAW: Duration = Duration::from_millis(200);
/// Between two lines of progress where there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn backup(context: &Context, arguments: &BackupArguments) -> Ended {
    let command = Command::open(context, &arguments.repository)?;
    match arguments.name.clone() {
        _ if arguments.list => command.list().await,
        Some(name) if arguments.delete => command.delete(&name).await,
        name if arguments.verify => {
            let work = thermocline_backup::verify(&command.repository, name);
            command.report(&command.follow("the verification", work).await?, "is intact")
        }
        name => command.take(name).await,
    }
}

pub(super) async fn verify(context: &Context, arguments: &VerifyArguments) -> Ended {
    const ATTEMPTED: &str = "the verification";
    let command = Command::open(context, &arguments.repository)?;
    let repository = &command.repository;
    let mut names = vec![arguments.name.clone()];
    if arguments.name.is_none() {
        let listed = command.follow(ATTEMPTED, async { repository.list().await?.intact() }).await?;
        if let Some(newest) = listed.len().checked_sub(1) {
            let skipped = if arguments.all { 0 } else { newest };
            names = listed.into_iter().skip(skipped).map(|backup| Some(backup.name)).collect();
        }
    }
    let (mut backups, mut segments, mut windows) = (Vec::new(), 0, Vec::new());
    for name in names {
        backups.push(command.follow(ATTEMPTED, thermocline_backup::verify(repository, name)).await?);
    }
    let mut lines: Vec<String> = backups.iter().map(|backup| outcome_line(backup, "is intact")).collect();
    if arguments.name.is_none() {
        segments = command.follow(ATTEMPTED, repository.verify_log()).await?;
        windows = command.follow(ATTEMPTED, repository.windows()).await?;
        lines.extend((segments > 0).then(|| format!("the change log is intact (segments: {})\n", count(segments))));
        lines.extend(windows.iter().map(|window| format!("restorable with --at: {window}\n")));
    }
    let answer = json!({"backups": backups, "segments": segments, "windows": windows});
    context.printer.print(&answer, |_| printable_lines(&lines.concat()))?;
    Ok(ExitCode::Success)
}

pub(super) fn outcome_line(summary: &Summary, outcome: &str) -> String {
    format!("the backup {} ({}, {}) {outcome}\n", summary.name, record_count(summary.records), bytes(summary.bytes))
}

pub(super) struct Command<'a> {
    context: &'a Context,
    pub(super) repository: Repository,
    monitor: Monitor,
    pub(super) is_interactive: bool,
    relayed_answers: Option<Receiver<String>>,
}

impl<'a> Command<'a> {
    pub(super) fn open(context: &'a Context, arguments: &RepositoryArguments) -> Result<Self, CommandError> {
        let (monitor, failed) = (Monitor::new(arguments.retry_for), |error| failure("opening the repository", &error));
        let location: Location = arguments.url.parse().map_err(failed)?;
        let (settings, relayed_answers) = if arguments.relayed {
            Settings::receive().map(|(settings, answers)| (settings, Some(answers)))?
        } else {
            (Settings::local(arguments)?, None)
        };
        let is_interactive = settings.is_interactive;
        let access = if location.directory().is_some() { S3Access::default() } else { settings.s3_access()? };
        let repository = Repository::open(location, &access, arguments.rate, monitor.clone()).map_err(failed)?;
        Ok(Self { context, repository, monitor, is_interactive, relayed_answers })
    }

    pub(super) fn confirm(&self, about: &str) -> io::Result<bool> {
        write!(io::stderr().lock(), "{about}\nContinue? [y/N] ")?;
        let answer = match &self.relayed_answers {
            Some(answers) => answers.recv().ok(),
            None => io::stdin().lines().next().transpose()?,
        };
        Ok(answer.is_some_and(|answer| is_yes(&answer)))
    }

    pub(super) async fn cluster(&self) -> Result<Cluster, CommandError> {
        let client = self.context.connect().await?;
        let nodes = move || (0..client.nodes().len()).filter_map(|node| client.admin_channel(node)).collect();
        Ok(Cluster::new(nodes, self.monitor.clone()))
    }

    async fn take(&self, name: Option<BackupName>) -> Ended {
        let id = random_id();
        let request = BackupRequest::new(name_or_time(name, &id)?, id);
        let cluster = self.cluster().await?;
        let work = Box::pin(thermocline_backup::back_up(&cluster, &self.repository, &request, Timestamp::now));
        let summary = self.follow("the backup", work).await?;
        if summary.consistent_at.is_none() {
            self.context
                .printer
                .warn("a node runs an earlier version, so this backup is consistent only within each shard");
        }
        self.report(&summary, &format!("is complete; {} uploaded", bytes(summary.uploaded_bytes)))
    }

    async fn list(&self) -> Ended {
        let (listing, printer) =
            (self.follow("listing the backups", self.repository.list()).await?, self.context.printer);
        let row = |backup: &Summary| {
            let Summary { name, started_at, records, uploaded_bytes, .. } = backup;
            vec![
                name.to_string(),
                format!("{started_at:.0}"),
                count(*records),
                bytes(backup.bytes),
                bytes(*uploaded_bytes),
            ]
        };
        let header = ["NAME", "STARTED", "RECORDS", "SIZE", "UPLOADED"];
        printer.print(&listing.backups, |backups| printer.table(&header, backups.iter().map(row).collect()))?;
        listing.damaged.iter().for_each(|error| printer.warn(&error.to_string()));
        if listing.damaged.is_empty() {
            for window in self.follow("listing the change log", self.repository.windows()).await? {
                printer.remark(&format!("restorable with --at: {window}"));
            }
        }
        Ok(if listing.damaged.is_empty() { ExitCode::Success } else { ExitCode::Failed })
    }

    async fn delete(&self, name: &BackupName) -> Ended {
        self.follow("deleting the backup", self.repository.delete(name)).await?;
        let freed = self.follow("freeing space", self.repository.collect_garbage(&random_id())).await;
        let freed = freed.map_err(|error| error.having_done(format!("deleted the backup {name}")))?;
        self.context.printer.print(&json!({"name": name, "freedBytes": freed}), |_| match freed {
            Some(freed) => format!("deleted the backup {name}, and freed {}\n", bytes(freed)),
            None => {
                format!("deleted the backup {name}; the repository is in use, so a later deletion frees its space\n")
            }
        })?;
        Ok(ExitCode::Success)
    }

    fn report(&self, summary: &Summary, outcome: &str) -> Ended {
        self.context.printer.print(summary, |summary| outcome_line(summary, outcome))?;
        Ok(ExitCode::Success)
    }

    pub(super) async fn follow<T>(
        &self,
        attempted: &str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, CommandError> {
        follow(self.context, &self.monitor, attempted, work).await
    }
}

/// Shows the progress of `work` until it ends.
pub(super) async fn follow<T>(
    context: &Context,
    monitor: &Monitor,
    attempted: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, CommandError> {
    let (printer, mut work, mut logged) = (context.printer, Box::pin(work), Instant::now());
    let style = ProgressStyle::with_template("{bar:30} {wide_msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = progress::bar(&printer, Some(100), false).with_style(style);
    let (began, mut time_left) = (Instant::now(), TimeLeft::default());
    loop {
        if let Ok(outcome) = tokio::time::timeout(REDRAW, &mut work).await {
            bar.finish_and_clear();
            return outcome.map_err(|error| failure(attempted, &error));
        }
        let Progress { percent, records, obstacle, .. } = monitor.progress();
        let left = if records > 0 { time_left.observe(began.elapsed(), percent) } else { None };
        let left = left.map(|left| format!("  {} left", HumanDuration(left))).unwrap_or_default();
        let state = obstacle.unwrap_or_else(|| format!("{}{left}", record_count(records)));
        let line = printable_lines(&format!("{percent} %  {state}"));
        if !printer.draws_progress() && logged.elapsed() >= LOG_INTERVAL {
            printer.remark(&line);
            logged = Instant::now();
        }
        bar.set_position(percent.into());
        bar.set_message(line);
    }
}

pub(super) fn name_or_time(name: Option<BackupName>, id: &str) -> Result<BackupName, CommandError> {
    let name = name.map_or_else(|| format!("{}-{id:.4}", Timestamp::now().strftime("%Y%m%d-%H%M%S")).parse(), Ok);
    name.map_err(|error| failure("the backup", &error))
}

/// The standard library seeds this hasher from the operating system.
pub(super) fn random_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(()))
}

fn failure(attempted: &str, error: &Error) -> CommandError {
    let code = match error {
        Error::Invalid(_) => ExitCode::Usage,
        Error::NoBackup(_) => ExitCode::NotFound,
        _ => ExitCode::Failed,
    };
    CommandError::Fleet { attempted: attempted.to_owned(), detail: thermocline_fleet::chain(error), code }
}
