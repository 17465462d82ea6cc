//! Data that the releases stored in format version 2 opens whole in this build. tests/upgrade/README.md describes the fixtures.

mod databases;
mod device;
mod quarantine;
mod recorder;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde::{Deserialize, Serialize};
use thermocline_authority_client::ChangeKind;
use thermocline_client::{KeyRange, ScanOptions};
use thermocline_harness::{Cluster, Spec};
use thermocline_upgrade::fixture::{self, Addresses};
use tokio::runtime::{Handle, Runtime};

use self::databases::Databases;
use crate::contents::{Clients, Contents, Edit, Kind, Peers, REGIONS, census, ensure_same, live, text};

const EXPECTED: &str = "expected.json";
const BACKUPS: &str = "backups";
/// The repository of a continuous schedule.
const CONTINUOUS: &str = "continuous";
/// This key was written several times.
const HISTORY_KEY: &str = "a/history";

/// What a fixture holds.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Expected {
    /// Once the open transactions have ended.
    contents: Contents,
    versions: BTreeMap<String, u64>,
    /// The tier of each key that is in a slower one.
    tiers: BTreeMap<String, String>,
    stubs: Vec<String>,
    /// The changes of [`HISTORY_KEY`], newest first. A delete has no value.
    history: Vec<(u64, Option<String>)>,
    /// The contents of each backup, by its name.
    backups: BTreeMap<String, Contents>,
    device_id: String,
    #[serde(default)]
    databases: Databases,
    /// By the name of the backup.
    #[serde(default)]
    backup_databases: BTreeMap<String, Databases>,
    point_in_time: Option<PointInTime>,
}

/// A state that only the change log has.
#[derive(Debug, Serialize, Deserialize)]
struct PointInTime {
    time: String,
    contents: Contents,
    databases: Databases,
}

impl Expected {
    fn read(directory: &Path) -> Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(directory.join(EXPECTED))?)?)
    }

    fn check_records(&self, clients: &Clients) -> Result<()> {
        clients.check(&self.contents)?;
        let found = clients.scan(ScanOptions { keys_only: true, ..ScanOptions::default() })?;
        let expected = live(&self.contents).map(|(key, _)| (key.clone(), self.versions[key])).collect();
        ensure_same("the version", &found.into_iter().map(|(key, record)| (key, record.version)).collect(), &expected)
    }

    fn check_storage(&self, peers: &Peers<'_>) -> Result<()> {
        for (key, _) in live(&self.contents) {
            let Some(tier) = self.tiers.get(key) else { continue };
            let found = peers.tiers(key.as_bytes())?;
            ensure!(found == [tier.clone(), tier.clone()], "{key} is in {found:?}, not in {tier}");
        }
        let stubs = census(&peers.stored(&REGIONS[1..])?).into_iter().filter(|(kind, _)| *kind == Kind::Stub);
        let stubs: Vec<_> = stubs.rev().map(|(_, key)| text(&key)).collect();
        ensure!(stubs == self.stubs, "the stubs are {stubs:?}, not {:?}", self.stubs);
        Ok(())
    }

    fn check_authority(&self, peers: &Peers<'_>, runtime: &Handle) -> Result<()> {
        let history = runtime.block_on(peers.authority()?.history(HISTORY_KEY.into(), self.history[0].0, 100))?;
        let history =
            history.iter().map(|one| (one.version, (one.kind() == ChangeKind::Put).then(|| text(&one.value))));
        let history: Vec<_> = history.collect();
        ensure!(history == self.history, "the history is {history:?}, not {:?}", self.history);
        peers.check_archive(&self.contents, &REGIONS[1..])
    }

    /// Edits every entry. Every version must grow.
    fn edit_everything(&mut self, clients: &Clients) -> Result<()> {
        let mut random = ChaCha8Rng::seed_from_u64(0);
        let keys: Vec<String> = live(&self.contents).map(|(key, _)| key.clone()).collect();
        let mut changed = Vec::new();
        for key in keys {
            let entry = self.contents.get_mut(&key).unwrap();
            let (before, edit) = (entry.clone(), Edit::generate(entry, &mut random));
            clients.edit(&key, entry, &edit)?;
            changed.extend((*entry != before).then_some(key));
        }
        for (key, record) in clients.scan(ScanOptions { keys_only: true, ..ScanOptions::default() })? {
            let before = self.versions.insert(key.clone(), record.version);
            ensure!(!changed.contains(&key) || before < Some(record.version), "{record:?} had the version {before:?}");
        }
        Ok(())
    }
}

fn archive_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../upgrade/fixtures/{name}.tar.gz"))
}

/// Opens the cluster of a fixture and its mobile store. Both must have everything, take writes, and keep them across a restart.
fn check_cluster(archive: &Path, has_authority: bool) -> Result<()> {
    // The Authority store names the validators' addresses, so that fixture cannot move, and runs on one host take turns.
    let turn =
        has_authority.then(|| File::create(std::env::temp_dir().join("thermocline-fixture.lock"))).transpose()?;
    turn.iter().try_for_each(File::lock)?;
    let cluster = fixture::start(archive, if has_authority { Addresses::Recorded } else { Addresses::Free })?;
    let (mut expected, runtime) = (Expected::read(cluster.directory())?, Runtime::new()?);
    let (clients, peers) = (Clients::connect(&cluster, runtime.handle())?, Peers::of(&cluster, runtime.handle())?);

    peers.until_locked(0).context("the open transactions do not end")?;
    expected.check_storage(&peers)?;
    if has_authority {
        expected.check_authority(&peers, runtime.handle())?;
    }
    cluster.on_both_replicas(|| {
        expected.check_records(&clients)?;
        expected.databases.check(&cluster, runtime.handle())
    })?;
    device::check(&cluster, &expected.device_id).context("in the mobile store")?;

    expected.edit_everything(&clients)?;
    cluster.down()?;
    cluster.up()?;
    if has_authority {
        expected.check_authority(&peers, runtime.handle())?;
    }
    expected.check_records(&clients)?;
    expected.databases.check(&cluster, runtime.handle())?;
    cluster.finish()
}

/// Verifies and restores each backup of a fixture's repository, and adds one to it. Also restores from its change log.
fn check_backups(archive: &Path) -> Result<()> {
    let (directory, runtime) = (tempfile::tempdir()?, Runtime::new()?);
    fixture::unpack_site(archive, directory.path(), Addresses::Recorded)?;
    let (expected, url) =
        (Expected::read(directory.path())?, format!("file://{}/{BACKUPS}", directory.path().display()));
    ensure!(expected.backups.len() == 2, "the fixture must have a full and an incremental backup");

    let cluster = Cluster::start(Spec::default().redis())?;
    let clients = Clients::connect(&cluster, runtime.handle())?;
    for (name, contents) in &expected.backups {
        runtime.block_on(clients.grpc.delete_range(&KeyRange::all()))?;
        cluster.run(&["backup", &url, "--name", name, "--verify"])?;
        cluster.run(&["restore", &url, "--name", name])?;
        clients.check(contents).with_context(|| format!("in the backup {name}"))?;
        if let Some(databases) = expected.backup_databases.get(name) {
            databases.check(&cluster, runtime.handle()).with_context(|| format!("in the backup {name}"))?;
        }
    }
    if let Some(PointInTime { time, contents, databases }) = &expected.point_in_time {
        let url = format!("file://{}/{CONTINUOUS}", directory.path().display());
        cluster.run(&["verify", &url])?;
        cluster.run(&["restore", &url, "--at", time, "--replace", "--yes"])?;
        clients.check(contents).context("in the change log")?;
        databases.check(&cluster, runtime.handle()).context("in the change log")?;
    }
    cluster.run(&["backup", &url, "--name", "new"])?;
    cluster.run(&["backup", &url, "--name", "1-full", "--delete"])?;
    for name in ["2-incremental", "new"] {
        cluster.run(&["backup", &url, "--name", name, "--verify"])?;
    }
    cluster.finish()
}

#[test]
fn a_cluster_and_a_mobile_store_of_format_2_open_whole_and_take_writes() -> Result<()> {
    check_cluster(&archive_of("aa60114"), false)
}

#[test]
fn the_backups_of_format_2_restore_whole() -> Result<()> {
    check_backups(&archive_of("aa60114"))
}

#[test]
fn streams_functions_and_databases_of_0_2_0_open_whole() -> Result<()> {
    check_cluster(&archive_of("d0e22c20"), false)
}

#[test]
fn the_backups_and_the_change_log_of_0_2_0_restore_whole() -> Result<()> {
    check_backups(&archive_of("d0e22c20"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_0_2_0_has_quarantined_stays_lost_until_it_is_deleted() -> Result<()> {
    quarantine::check(&archive_of("d0e22c20-quarantine")).await
}

#[suite::long]
#[test]
fn stubs_and_an_authority_store_of_format_2_open_whole_and_take_writes() -> Result<()> {
    for archive in ["aa60114-authority", "d0e22c20-authority"].map(archive_of) {
        check_cluster(&archive, true)?;
        check_backups(&archive)?;
    }
    Ok(())
}
