//! `demo --layers`: follows one write from an offline mobile store through an edge and the Active layer to the Authority layer.
//! Each step reads the write back from its layer.

use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;
use thermocline_authority_client::{AGREEING, Client as Cell, VALIDATORS};
use thermocline_client::{Client, Endpoints};
use thermocline_crds::v1alpha1::Layer;
use thermocline_fleet::local::{Layout, NodeAddresses};
use thermocline_mobile::{self as mobile, Credentials, Lookup, Options, Remote, Store};
use thermocline_security::Dialer;

use crate::command::{Ended, local};
use crate::{CommandError, ExitCode, args::DemoArguments, context::Context};

const PREFIX: &str = "users/ada/";
const KEY: &str = "notes/shopping";
const VALUE: &str = "tea and oranges";
const READY_TIMEOUT: Duration = Duration::from_secs(180);
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Journey {
    key: String,
    value: &'static str,
    version: u64,
    edge: String,
    synced_after_ms: u64,
    archived_after_ms: u64,
}

pub(super) async fn show(context: &Context, arguments: &DemoArguments, layout: &Layout) -> Ended {
    context.printer.remark("starting the Edge, Active and Authority pools ...");
    local::wait_until_ready(context, layout, READY_TIMEOUT, || None).await?;
    let journey = travel(context, layout).await?;
    context.printer.print(&journey, |Journey { key, synced_after_ms, archived_after_ms, .. }| {
        format!("All four layers saw {key}. After reconnecting, the sync took {synced_after_ms} ms, and L1 confirmed it at {archived_after_ms} ms.\n")
    })?;
    let commands = [format!("get {}", journey.key), format!("watch --prefix {PREFIX}"), "get all".to_owned()];
    let home = layout.root().display();
    super::linger(
        context,
        arguments,
        &commands.map(|command| format!("\n  thermoctl --home {home} {command}")).concat(),
    )
    .await
}

async fn travel(context: &Context, layout: &Layout) -> Result<Journey, CommandError> {
    let step = |layer: &str, text: String| context.printer.remark(&format!("{layer:<13} {text}"));
    let (edge, cell) = find_layers(layout)?;
    let active = Client::connect(Endpoints::read(&layout.endpoints())?, thermocline_client::Options::default()).await?;
    let devices = tempfile::tempdir().map_err(failed("creating the devices' directory"))?;
    let (phone, laptop) = (devices.path().join("phone.db"), devices.path().join("laptop.db"));
    let key = format!("{PREFIX}{KEY}");

    on_device(&phone, |store| store.put(KEY, VALUE)).await?;
    let queued = on_device(&phone, Store::statistics).await?.queued;
    verify(queued == 1 && active.get(key.clone()).await?.is_none(), "the write is not only in the phone's queue")?;
    step("L4 Mobile", format!("An offline phone writes {key} = {VALUE:?}. The write is queued in SQLite."));

    let reconnected = Instant::now();
    sync_through(&phone, &edge).await?;
    let synced_after_ms = reconnected.elapsed().as_millis() as u64;
    step("L3 Edge", format!("The phone reconnects, and syncs through {} at {}.", edge.name, edge.kv));

    let record = active.get(key.clone()).await?.filter(|record| record.value == VALUE);
    let version = record.ok_or_else(|| mismatch("the Active layer does not have the write"))?.version;
    step("L2 Active", format!("Raft committed the write as version {version}."));

    until_archived(&cell, &key, version).await?;
    let archived_after_ms = reconnected.elapsed().as_millis() as u64;
    step(
        "L1 Authority",
        format!("{AGREEING} of {VALIDATORS} validators return the same signed value for that version."),
    );

    sync_through(&laptop, &edge).await?;
    step("L4 Mobile", format!("A laptop syncs through {}, and reads {VALUE:?} locally.", edge.name));
    Ok(Journey { key, value: VALUE, version, edge: edge.name, synced_after_ms, archived_after_ms })
}

fn find_layers(layout: &Layout) -> Result<(NodeAddresses, Cell), CommandError> {
    let nodes = NodeAddresses::read(layout).map_err(failed("reading the nodes' addresses"))?;
    let of_layer = |layer: Layer| nodes.iter().filter(move |node| node.layer == layer);
    let validators: Vec<String> = of_layer(Layer::Authority).map(|node| node.kv.clone()).collect();
    let Some(edge) = of_layer(Layer::Edge).next().filter(|_| validators.len() == VALIDATORS) else {
        return Err(CommandError::Usage(
            "--layers needs manifests with an Edge pool and one Authority pool".to_owned(),
        ));
    };
    let cell = Cell::new("", &validators, &Dialer::default()).map_err(failed("connecting to the validators"))?;
    Ok((edge.clone(), cell))
}

/// Opens a device's store for one action.
async fn on_device<T: Send + 'static>(
    path: &Path,
    action: impl FnOnce(&Store) -> Result<T, mobile::Error> + Send + 'static,
) -> Result<T, CommandError> {
    const ATTEMPTED: &str = "using the mobile store";
    let path = path.to_owned();
    let task = tokio::task::spawn_blocking(move || action(&Store::open(path, PREFIX, Options::default())?));
    task.await.map_err(failed(ATTEMPTED))?.map_err(failed(ATTEMPTED))
}

async fn sync_through(device: &Path, edge: &NodeAddresses) -> Result<(), CommandError> {
    let remote = Remote::new([&edge.kv], &Credentials::default()).map_err(failed("connecting to the edge"))?;
    let synced = on_device(device, move |store| Ok((store.sync(&remote)?.queued, store.get(KEY)?))).await?;
    verify(synced == (0, Lookup::Value(VALUE.into())), "the device does not have the synced write")
}

async fn until_archived(cell: &Cell, key: &str, version: u64) -> Result<(), CommandError> {
    let started = Instant::now();
    loop {
        match cell.get(key.to_owned().into(), Some(version)).await {
            Ok(Some(change)) => {
                return verify(change.version == version && change.value == VALUE, "the archived record differs");
            }
            _ if started.elapsed() < ARCHIVE_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            Ok(None) => return Err(mismatch(&format!("the write was not archived within {ARCHIVE_TIMEOUT:?}"))),
            Err(error) => return Err(failed("reading from the validators")(error)),
        }
    }
}

fn failed<E: std::error::Error>(attempted: &'static str) -> impl FnOnce(E) -> CommandError {
    move |error| local::failed(attempted)(&error)
}

fn verify(holds: bool, otherwise: &str) -> Result<(), CommandError> {
    if holds { Ok(()) } else { Err(mismatch(otherwise)) }
}

fn mismatch(detail: &str) -> CommandError {
    CommandError::Fleet {
        attempted: "following the write".to_owned(),
        detail: detail.to_owned(),
        code: ExitCode::Failed,
    }
}
