//! A state directory that the release wrote: recording it, and unpacking it at another site.
//!
//! The archive holds `state/`, `manifests.yaml`, the [`Site`] of the recording in `site.json`, and its records in `expected.json`.
//! [`record`] writes format version 1. The recorder of version 2 is in `tests/cluster`, because it needs the client libraries.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, NODES, Programs, Site, stdout_of};

use crate::Expected;
use crate::data_set::{self, Stage, Writer, marker};

const SITE: &str = "site.json";
const EXPECTED: &str = "expected.json";
const LARGEST_ARCHIVE: u64 = 3_000_000;
/// Under the range of ephemeral ports, so that no free site has them.
const RECORDED_PORTS: [u16; 4] = [17400, 17401, 17402, 17403];

/// Where an unpacked cluster listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addresses {
    /// On free addresses and ports.
    Free,
    /// Where it was recorded.
    Recorded,
}

/// Unpacks an archive of [`record`] into `directory`, and moves its cluster to free addresses.
pub fn unpack(archive: &Path, directory: &Path) -> Result<(Site, Expected)> {
    let site = unpack_site(archive, directory, Addresses::Free)?;
    Ok((site, serde_json::from_slice(&fs::read(directory.join(EXPECTED))?)?))
}

/// Unpacks an archive, and starts its cluster with this build. The archive's other files are in [`Cluster::directory`].
pub fn start(archive: &Path, addresses: Addresses) -> Result<Cluster> {
    let directory = tempfile::tempdir()?;
    Cluster::start_recorded(unpack_site(archive, directory.path(), addresses)?, directory)
}

/// Unpacks an archive into `directory`.
///
/// Only paths, addresses and ports in YAML and JSON files change. The files of RocksDB, and the engine's identity files, stay as the
/// release wrote them.
pub fn unpack_site(archive: &Path, directory: &Path, addresses: Addresses) -> Result<Site> {
    stdout_of(Command::new("tar").arg("-xzf").arg(archive).arg("--no-same-owner").arg("-C").arg(directory))?;
    let recorded: Site = serde_json::from_slice(&fs::read(directory.join(SITE))?)?;
    let site = match addresses {
        Addresses::Free => Site::free(directory)?,
        Addresses::Recorded => Site { directory: directory.canonicalize()?, ..recorded },
    };
    let is_configuration = |path: &PathBuf| {
        (has_extension(path, "yaml") || has_extension(path, "json"))
            && !path.ends_with("store.json")
            && !path.ends_with("tier.json")
    };
    for path in files(&site.state())?.into_iter().chain([site.manifests()]).filter(is_configuration) {
        fs::write(&path, relocated(&fs::read_to_string(&path)?, &recorded, &site))?;
    }
    Ok(site)
}

fn relocated(text: &str, from: &Site, to: &Site) -> String {
    let addresses = (0..).take(NODES.len()).map(|index| (from.address_of(index), to.address_of(index)));
    let mut words: BTreeMap<_, _> = addresses.map(|(from, to)| (from.to_string(), to.to_string())).collect();
    words.extend(from.ports.iter().zip(to.ports).map(|(from, to)| (from.to_string(), to.to_string())));
    // Whole words, because the digits of a port may be part of an id.
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-');
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        words.get(word).map_or_else(|| piece.to_owned(), |new| piece.replacen(word, new, 1))
    };
    let text: String = text.split_inclusive(is_separator).map(replace).collect();
    text.replace(&*from.directory.to_string_lossy(), &to.directory.to_string_lossy())
}

/// Runs the release in the empty `directory`, and packs what it leaves into `archive`. The archive names `directory` and the host.
pub fn record(released: &Programs, directory: &Path, archive: &Path) -> Result<()> {
    let site = Site { directory: directory.to_owned(), address: Ipv4Addr::LOCALHOST, ports: RECORDED_PORTS };
    let mut cluster = data_set::create_cluster(site.clone(), released)?;
    let mut writer = Writer::start(&cluster)?;
    for stage in [Stage::Cold, Stage::Warm, Stage::Hot] {
        writer.write(&cluster, stage)?;
    }
    pause_tiering(&cluster)?;
    cluster.shards_within(0)?;
    // A restart flushes the fastest tier.
    cluster.restart()?;
    writer.write(&cluster, Stage::Wal)?;
    // These reads wait until both replicas have applied the writes.
    cluster.on_both_replicas(|| crate::expected::scan(&cluster).map(drop))?;

    let before = NODES.iter().map(|node| engine_files(&site.node(node))).collect::<Result<Vec<_>>>()?;
    writer.write(&cluster, Stage::Log)?;
    let expected = writer.finish(&cluster)?;
    cluster.shards_within(0)?;
    cluster.crash()?;
    for (node, before) in NODES.iter().zip(before) {
        let directory = site.node(node);
        lose_unsynced_writes(&directory, &before).and_then(|()| check_files(&directory)).context(*node)?;
    }

    fs::write(directory.join(EXPECTED), serde_json::to_vec(&expected)?)?;
    pack(&site, &[], archive)?;
    check_archive(released, archive)
}

/// Stops all tier moves, also after a restart, so that records stay in their tiers.
fn pause_tiering(cluster: &Cluster) -> Result<()> {
    let paused = fs::read_to_string(cluster.site.manifests())?.replace(r#""tiering":"Auto""#, r#""tiering":"Paused""#);
    fs::write(cluster.site.manifests(), &paused)?;
    cluster.apply_manifests(&paused)
}

/// The contents of the engine's files.
pub fn engine_files(node: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut paths = vec![node.join("root/synced")];
    for directory in ["root/db", "root/wal", "tiers"] {
        paths.extend(files(&node.join(directory))?);
    }
    paths.retain(|path| !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LOG")));
    paths.into_iter().map(|path| Ok((path.clone(), fs::read(path)?))).collect()
}

/// Cuts the engine's WAL back to `before`, as a power loss would. After SIGKILL alone, the page cache keeps every applied entry.
pub fn lose_unsynced_writes(node: &Path, before: &BTreeMap<PathBuf, Vec<u8>>) -> Result<()> {
    let now = engine_files(node)?;
    ensure!(now.keys().eq(before.keys()), "the engine has flushed or compacted during the last stage; record again");
    for ((path, now), before) in now.iter().zip(before.values()) {
        if path.starts_with(node.join("root/wal")) {
            ensure!(now.starts_with(before), "{} was rewritten", path.display());
            fs::OpenOptions::new().write(true).open(path)?.set_len(u64::try_from(before.len())?)?;
        } else {
            // That includes the synced mark, so the engine has not synced what is cut off.
            ensure!(now == before, "{} has changed during the last stage; record again", path.display());
        }
    }
    Ok(())
}

/// Checks that each stage is in the intended files of a node. Neither WAL is compressed.
fn check_files(node: &Path) -> Result<()> {
    for tier in ["hot", "warm", "cold"] {
        let tables = files(&node.join("tiers").join(tier))?;
        ensure!(tables.iter().any(|path| has_extension(path, "sst")), "the tier {tier} has no SST file");
    }
    let holds = |directory: &str, stage: Stage| holds(&node.join(directory), &marker(stage));
    ensure!(!holds("root/wal", Stage::Hot)?, "the fastest tier was not flushed");
    ensure!(holds("root/wal", Stage::Wal)?, "the engine's WAL lacks its stage");
    ensure!(holds("root/raft-log", Stage::Log)?, "the Raft log lacks the last stage");
    ensure!(!holds("root/wal", Stage::Log)?, "the engine has the last stage");
    Ok(())
}

/// Whether a file under `directory` contains `text`.
pub fn holds(directory: &Path, text: &str) -> Result<bool> {
    let contents = files(directory)?.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?;
    Ok(contents.iter().any(|bytes| String::from_utf8_lossy(bytes).contains(text)))
}

/// Packs a stopped cluster, `expected.json`, and `further` paths of its directory.
///
/// Leaves out logs, and the records of processes: their ids would name unrelated processes on another host.
pub fn pack(site: &Site, further: &[&str], archive: &Path) -> Result<()> {
    fs::write(site.directory.join(SITE), serde_json::to_vec(site)?)?;
    let left_out = ["node.log", "supervisor.log", "LOG", "LOG.old.*", "supervisor.json", "state/run/*"];
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--use-compress-program=gzip -9n"]);
    tar.args(left_out.map(|pattern| format!("--exclude={pattern}")));
    tar.arg("-cf").arg(archive).arg("-C").arg(&site.directory);
    stdout_of(tar.args([SITE, EXPECTED, "manifests.yaml", "state"]).args(further))?;
    let bytes = archive.metadata()?.len();
    ensure!(bytes < LARGEST_ARCHIVE, "the archive has {bytes} bytes, and the limit is {LARGEST_ARCHIVE}");
    Ok(())
}

/// Opens the archive with the release itself, and checks the records and their tiers on both data replicas.
fn check_archive(released: &Programs, archive: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (site, expected) = unpack(archive, directory.path())?;
    let cluster = Cluster::open(site, released)?;
    ensure!(cluster.settled_shards()?.len() == data_set::PREFIXES.len(), "the number of shards is wrong");
    cluster.on_both_replicas(|| expected.check_records(&cluster).and_then(|()| data_set::check_entries(&cluster)))?;
    cluster.finish()
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension() == Some(OsStr::new(extension))
}

/// All files under a directory.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() { found.extend(files(&path)?) } else { found.push(path) }
    }
    Ok(found)
}
