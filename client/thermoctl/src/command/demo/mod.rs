//! `demo`: tiering, rebalancing and the loss of a node before one's eyes, on real data and this machine alone. `make run` calls
//! it.
//!
//! A fleet of its own in a folder of its own, which is removed at the end and by the next demonstration; the supervisor runs
//! inside this process, so that Ctrl-C ends all of it.

mod balance;
mod data_set;
mod disaster;
mod heat_map;
mod layers;
mod load;
mod manifests;
mod phases;
mod play;
mod progress;
mod proof;
mod residency;
mod results;
mod shards;
mod stage;
mod summary;
mod written;

use std::{
    io::IsTerminal,
    path::Path,
    sync::{Arc, atomic::AtomicU64},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use thermocline_client::Client;
use thermocline_crds::{
    Object, Validated,
    v1alpha1::{Triggers, ValidatedTier},
};
use thermocline_fleet::local::{HomeSettings, Layout, Purpose, SupervisorError, supervise};
use tokio::{sync::oneshot, task::JoinHandle};

use self::{
    balance::Evening,
    data_set::DataSet,
    play::Played,
    progress::{Progress, Step},
    proof::Proof,
    results::Results,
    shards::Spread,
    stage::Stage,
    summary::Summary,
    written::Written,
};
use super::{Ended, fleet, heat, local};
use crate::{
    CommandError, ExitCode,
    args::{DemoArguments, added::DemoOptions},
    context::Context,
    home,
    output::{bytes, count},
    workload::Report,
};

/// Nodes of a fresh fleet are ready within a second or two; a busy machine takes longer.
const READY: Duration = Duration::from_secs(60);
/// The data set is this many times the fastest tier of a node ...
const DATA_PER_FAST_BYTE: u64 = 10;
/// ... up to this size.
const MOST_DATA_BYTES: u64 = 1 << 30;

pub(super) async fn run(context: &Context, arguments: &DemoArguments, options: &DemoOptions) -> Ended {
    let layout = match &context.global.home {
        Some(home) => Layout::new(fleet::absolute(home)?),
        None => Layout::new(home::default_root()?.join("make-run")),
    };
    if options.layers {
        let objects = manifests::read_layers(&arguments.file)?;
        let shown = Box::pin(layers::show(context, arguments, &layout));
        return with_cluster(context, arguments, &layout, &objects, shown).await;
    }
    let objects = manifests::read(&arguments.file)?;
    let seed = arguments.seed.unwrap_or_else(rand::random);
    // Everything that can be wrong is found before anything is started or removed.
    let html = options.html.as_deref();
    html.map(heat::page::check_writable).transpose()?;
    context.printer.remark("reading the data ...");
    let data = data_set::read(arguments.data.as_deref(), data_bytes(&objects), seed)?;
    let shown = Box::pin(show(context, arguments, &layout, &objects, data, seed, html));
    with_cluster(context, arguments, &layout, &objects, shown).await
}

/// Runs a cluster of `objects` until `shown` ends or the user interrupts it.
async fn with_cluster(
    context: &Context,
    arguments: &DemoArguments,
    layout: &Layout,
    objects: &[Object],
    shown: impl Future<Output = Ended>,
) -> Ended {
    clear(layout).await?;
    let settings = HomeSettings { first_address: arguments.address, purpose: Purpose::Demonstration };
    local::prepare(context, layout, settings, objects.to_vec())?;
    let interrupted =
        local::stop_signal().map_err(|source| CommandError::Read { path: "the process's signals".into(), source })?;
    let (mut fleet_task, stop) = start(layout);
    let outcome = tokio::select! {
        ended = &mut fleet_task => Err(fleet_ended(ended)),
        shown = shown => shown,
        () = interrupted => Ok(ExitCode::Interrupted),
    };
    context.printer.remark("stopping the cluster ...");
    if stop.send(()).is_ok() {
        match fleet_task.await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if outcome.is_ok() => return Err(local::failed("stopping the cluster")(&error)),
            // The first failure is the one to tell.
            _ => {}
        }
    }
    if outcome.is_ok() {
        layout.destroy().map_err(|error| local::failed("removing the demo's state directory")(&error))?;
    } else {
        context.printer.remark(&format!("the logs are in {}", layout.nodes().display()));
    }
    outcome
}

type FleetTask = JoinHandle<Result<thermocline_fleet::local::Stopped, SupervisorError>>;

fn start(layout: &Layout) -> (FleetTask, oneshot::Sender<()>) {
    let (sender, receiver) = oneshot::channel::<()>();
    let stop = async {
        // A sender that is gone wants no fleet either.
        let _ = receiver.await;
    };
    (tokio::spawn(supervise(layout.clone(), local::node_program(), Timestamp::now, stop)), sender)
}

fn fleet_ended(
    ended: Result<Result<thermocline_fleet::local::Stopped, SupervisorError>, tokio::task::JoinError>,
) -> CommandError {
    match ended {
        Ok(Err(error)) => local::failed("supervising the cluster")(&error),
        Err(error) => local::failed("supervising the cluster")(&error),
        Ok(Ok(_)) => CommandError::Fleet {
            attempted: "supervising the cluster".to_owned(),
            detail: "the supervisor exited unexpectedly".to_owned(),
            code: ExitCode::Failed,
        },
    }
}

/// Removes what an earlier demonstration left, running or not; a person's fleet is never touched.
async fn clear(layout: &Layout) -> Result<(), CommandError> {
    const ATTEMPTED: &str = "starting the demo";
    let settings = layout.settings().map_err(|error| local::failed(ATTEMPTED)(&error))?;
    match settings.map(|settings| settings.purpose) {
        None => Ok(()),
        Some(Purpose::Fleet) => Err(CommandError::Fleet {
            attempted: ATTEMPTED.to_owned(),
            detail: format!(
                "{} is the state directory of another cluster; choose a different directory with --home DIR",
                layout.root().display()
            ),
            code: ExitCode::Usage,
        }),
        Some(Purpose::Demonstration) => {
            local::stop(layout).await?;
            layout.destroy().map_err(|error| local::failed(ATTEMPTED)(&error))
        }
    }
}

async fn show(
    context: &Context,
    arguments: &DemoArguments,
    layout: &Layout,
    objects: &[Object],
    data: DataSet,
    seed: u64,
    html: Option<&Path>,
) -> Ended {
    local::wait_until_ready(context, layout, READY, || None).await?;
    let progress = Progress::new(context.printer);
    let stage =
        Stage { context, layout, progress: &progress, voters: voters(objects)?, uneven_over: uneven_over(objects) };
    let client = stage.connect().await?;
    let evening = Evening::from(&fill(stage, &client, &data).await?);
    let key = data.records.first().map(|(key, _)| String::from_utf8_lossy(key).into_owned()).unwrap_or_default();
    let written = Arc::new(Written::loaded(data.records));
    let warm_up = Duration::from_secs(arguments.seconds);
    let playing = Box::pin(play::play(stage, &client, Arc::clone(&written), evening, warm_up, seed));
    let (played, page_written) = Box::pin(heat_map::record(stage, html, playing)).await;
    let Played { load, tiering, recovery, evening } = played?;
    // Before everything is read again: the table tells what the load met.
    let statuses = stage.statuses().await;
    progress.start(Step::Verify);
    let done = AtomicU64::new(0);
    let proof =
        progress.count(&done, written.records().len(), Box::pin(proof::read_all(&client, &written, &done))).await?;
    drop(progress);
    let (summary, shards) = (Summary::of(&statuses, &declared(objects)), Spread::of(&statuses));
    let source = format!("{}, repeated {} times", data.source, data.copies);
    let results = Results { source, balance: evening, load, summary, shards, recovery, proof, tiering };
    context.printer.print(&results, |results| results.text(&context.printer))?;
    judge(&results.load, proof)?;
    page_written?;
    if let Some(file) = html {
        context.printer.remark(&format!("Heat map   file://{}", fleet::absolute(file)?.display()));
    }
    let home = layout.root().display();
    let commands = format!("\n  thermoctl top --home {home}\n  thermoctl explain --home {home} {key}");
    linger(context, arguments, &commands).await
}

/// On a terminal, suggests commands and keeps the cluster running.
async fn linger(context: &Context, arguments: &DemoArguments, commands: &str) -> Ended {
    let terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
    if !terminal || arguments.exit {
        return Ok(ExitCode::Success);
    }
    let program = std::env::args().next().unwrap_or_default();
    let hint = format!("\nCtrl-C stops the cluster. Try in another terminal ({program}):{commands}");
    context.printer.remark(&hint);
    // Until Ctrl-C, which the caller hears.
    std::future::pending().await
}

/// Loads the data, and tells how it lies over the nodes then.
async fn fill(stage: Stage<'_>, client: &Client, data: &DataSet) -> Result<Spread, CommandError> {
    let Stage { context, progress, .. } = stage;
    progress.start(Step::Import);
    progress.log(&format!(
        "{} nodes are ready. Loading {} records, {} ({}: {} records, repeated {} times)",
        client.nodes().len(),
        count(data.records.len() as u64),
        bytes(data.bytes),
        data.source,
        count(data.distinct as u64),
        data.copies
    ));
    stage.until_whole().await?;
    let (start, done) = (Instant::now(), AtomicU64::new(0));
    progress.count(&done, data.records.len(), Box::pin(load::import(client, &data.records, &done))).await?;
    let loaded = start.elapsed();
    let spread = Spread::of(&stage.statuses().await);
    progress.log(&format!(
        "loaded in {:.1} s ({}/s); shard placement:\n{}",
        loaded.as_secs_f64(),
        bytes((data.bytes as f64 / loaded.as_secs_f64().max(0.001)) as u64),
        spread.text(&context.printer)
    ));
    Ok(spread)
}

/// Whether all went as it is promised.
fn judge(load: &Report, proof: Proof) -> Result<(), CommandError> {
    let failed = |attempted: &str, detail: String| {
        Err(CommandError::Fleet { attempted: attempted.to_owned(), detail, code: ExitCode::Failed })
    };
    if !proof.holds() {
        let Proof { missing, different, .. } = proof;
        let detail = format!("{missing} records are missing and {different} differ from what was written");
        return failed("verifying the records", detail);
    }
    match &load.first_error {
        Some(error) if load.errors > 0 => {
            failed("the load", format!("{} operations failed; first error: {error}", load.errors))
        }
        _ => Ok(()),
    }
}

fn declared(objects: &[Object]) -> Vec<ValidatedTier> {
    let tier = |object: &Object| match object.validated() {
        Ok(Validated::StorageTier(tier)) => Some(*tier),
        _ => None,
    };
    objects.iter().filter_map(tier).collect()
}

/// How much is loaded: so much that the fastest tier can hold the hot set and little else.
fn data_bytes(objects: &[Object]) -> u64 {
    let fastest = declared(objects).into_iter().min_by_key(|tier| tier.rank);
    fastest.map_or(0, |tier| tier.size.bytes()).saturating_mul(DATA_PER_FAST_BYTE).min(MOST_DATA_BYTES)
}

/// The nodes that each shard is on.
fn voters(objects: &[Object]) -> Result<usize, CommandError> {
    let pool = objects.iter().find_map(|object| match object.validated() {
        Ok(Validated::StoragePool(pool)) => Some(pool.replication.voters()),
        _ => None,
    });
    pool.ok_or_else(|| CommandError::Usage("the manifests contain no StoragePool".to_owned()))
}

/// The imbalance that the policy allows, in percent.
fn uneven_over(objects: &[Object]) -> f64 {
    let policies = objects.iter().filter_map(|object| match object.validated() {
        Ok(Validated::MigrationPolicy(policy)) => Some(policy.triggers.imbalance_percent),
        _ => None,
    });
    let default = || Triggers::default().imbalance_percent.unsigned_abs();
    f64::from(policies.min().unwrap_or_else(default))
}
