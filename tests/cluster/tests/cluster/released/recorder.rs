//! Records a fixture with the programs of a release. `scripts/record-fixture` runs it, with the clock set to the year 2020.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde_json::json;
use thermocline_client::{Batch, KeyRange, ScanOptions};
use thermocline_faults::{Signal, signal};
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_upgrade::fixture;
use tokio::runtime::{Handle, Runtime};

use super::{
    BACKUPS, CONTINUOUS, EXPECTED, Expected, HISTORY_KEY, PointInTime, check_backups, check_cluster, device, quarantine,
};
use crate::archive;
use crate::contents::{Clients, Edit, Entry, Kind, Peers, REGIONS, Transaction, now_ms, text};
use crate::recovery::point_in_time::restorable_from;

/// The expiry of the records that are live in the recording, and expired in every later test.
pub(super) const EXPIRED_SINCE: (&str, u64) = ("2021-01-01T00:00:00Z", 1_609_459_200_000);
/// The shards finish a decided transaction after this time, and abort the undecided one.
const RESOLVED_AFTER: Duration = Duration::from_secs(2);
/// A point in time has every write that was acknowledged this long before it.
const MAX_LOSS: Duration = Duration::from_secs(10);

struct Recorder<'a> {
    cluster: &'a Cluster,
    runtime: &'a Handle,
    clients: Clients,
    peers: Peers<'a>,
    has_authority: bool,
    random: ChaCha8Rng,
    expected: Expected,
    stages: Vec<&'static str>,
}

impl Recorder<'_> {
    /// Writes every kind under `REGION/STAGE/`, and changes a part of what the earlier stages wrote.
    fn write(&mut self, stage: &'static str) -> Result<()> {
        let earlier: Vec<String> = self.expected.contents.keys().filter(|key| is_of_a_stage(key)).cloned().collect();
        for (number, key) in earlier.iter().enumerate().skip(self.stages.len()).step_by(7) {
            self.expected.tiers.remove(key);
            if self.expected.stubs.contains(key) {
                continue;
            }
            if number % 3 == 0 {
                self.expected.contents.remove(key);
                self.clients.delete(key)?;
            } else {
                let entry = self.expected.contents.get_mut(key).unwrap();
                let edit = Edit::generate(entry, &mut self.random);
                self.clients.edit(key, entry, &edit)?;
            }
        }
        for (kind, region) in Kind::all().into_iter().zip(REGIONS.iter().cycle().skip(self.stages.len())) {
            let key = format!("{region}/{stage}/{}", kind.label());
            let entry = kind.generate(EXPIRED_SINCE.1, &mut self.random);
            self.put(&key, entry)?;
            match kind {
                Kind::Orphans => {
                    self.expected.contents.remove(&key);
                    self.clients.delete(&key)?;
                }
                Kind::Stub if self.has_authority && stage != "log" => {
                    self.peers.until_shipped()?;
                    self.peers.archive(&key, &format!("{key}\0"))?;
                    self.expected.stubs.push(key);
                }
                _ => {}
            }
        }
        self.write_batch(stage)?;
        self.expected.databases.write(self.cluster, self.runtime, stage, &mut self.random)?;
        self.stages.push(stage);
        Ok(())
    }

    /// A batch across shards, whose records have a visible version, and a range delete of a part of the last stage's batch.
    fn write_batch(&mut self, stage: &str) -> Result<()> {
        let keys = REGIONS.map(|region| format!("{region}/{stage}/batch"));
        let batch = keys.iter().fold(Batch::new(), |batch, key| batch.put(key.clone(), stage.to_owned()));
        self.runtime.block_on(self.clients.grpc.write(batch))?;
        self.expected.contents.extend(keys.map(|key| (key, Entry::string(stage))));
        if let Some(last) = self.stages.last() {
            let key = format!("{}/{last}/batch", REGIONS[1]);
            self.runtime.block_on(self.clients.grpc.delete_range(&KeyRange::prefix(key.clone())))?;
            self.expected.contents.remove(&key);
        }
        Ok(())
    }

    fn put(&mut self, key: &str, entry: Entry) -> Result<()> {
        self.clients.write(key, &entry)?;
        self.expected.contents.insert(key.to_owned(), entry);
        Ok(())
    }

    fn write_history(&mut self) -> Result<()> {
        for value in [Some("first"), Some("second"), None, Some("third")] {
            let version = match value {
                Some(value) => self.runtime.block_on(self.clients.grpc.put(HISTORY_KEY, value))?,
                None => self.runtime.block_on(self.clients.grpc.delete(HISTORY_KEY))?,
            };
            self.expected.history.insert(0, (version, value.map(str::to_owned)));
        }
        self.expected.contents.insert(HISTORY_KEY.to_owned(), Entry::string("third"));
        Ok(())
    }

    /// Moves the last stage to the tier of its name.
    fn move_down(&mut self, tier: &str) -> Result<()> {
        // A tier move is local to a node, so every replica must have the writes first.
        self.cluster.shards_within(0)?;
        for prefix in REGIONS.map(|region| format!("{region}/{tier}/")) {
            self.cluster.run(&["move", "--prefix", &prefix, "--to", tier])?;
            let moved = self.expected.contents.keys().filter(|key| key.starts_with(&prefix));
            self.expected.tiers.extend(moved.map(|key| (key.clone(), tier.to_owned())));
        }
        Ok(())
    }

    fn url(&self, repository: &str) -> String {
        format!("file://{}/{repository}", self.cluster.directory().display())
    }

    /// Takes a backup while a counter grows, so that it has an overlay.
    fn back_up(&mut self, name: &str) -> Result<()> {
        const COUNTER: &str = "a/counter";
        let url = self.url(BACKUPS);
        let mut backup = self.cluster.thermoctl(&["backup", &url, "--name", name]).spawn()?;
        let mut count = 0_u64;
        while backup.try_wait()?.is_none() {
            count += 1;
            self.put(COUNTER, Entry::string(count.to_string()))?;
        }
        ensure!(backup.wait()?.success(), "the backup has failed");
        let manifest =
            std::fs::read_to_string(self.cluster.directory().join(format!("{BACKUPS}/backups/{name}.json")))?;
        ensure!(manifest.starts_with(r#"{"format":2"#), "the backup has no overlay; record again");

        // Only the backup knows the count at its cut.
        self.cluster.run(&["restore", &url, "--name", name, "--prefix", COUNTER, "--replace", "--yes"])?;
        let restored = self.runtime.block_on(self.clients.grpc.get(COUNTER))?.context("the backup has no counter")?;
        self.put(COUNTER, Entry::string(text(&restored.value)))?;
        self.expected.backups.insert(name.to_owned(), self.expected.contents.clone());
        self.expected.backup_databases.insert(name.to_owned(), self.expected.databases.clone());
        Ok(())
    }

    /// Writes a stage after the base backup of a continuous schedule.
    fn write_to_change_log(&mut self, stage: &'static str) -> Result<()> {
        let schedule =
            json!({"schedule": "0 0 1 7 *", "continuous": true, "destination": {"url": self.url(CONTINUOUS)}});
        self.cluster.apply("BackupSchedule", "always", schedule)?;
        restorable_from(self.cluster, Timestamp::now())?;
        self.write(stage)?;
        let time = restorable_from(self.cluster, Timestamp::now() + MAX_LOSS)?.to_string();
        self.cluster.run(&["delete", "tcbs", "always"])?;
        let backups = self.cluster.directory().join(CONTINUOUS).join("backups").read_dir()?.count();
        ensure!(backups == 1, "a later backup has the stage; record again");
        let (contents, databases) = (self.expected.contents.clone(), self.expected.databases.clone());
        self.expected.point_in_time = Some(PointInTime { time, contents, databases });
        Ok(())
    }

    /// Changes the running cluster, and the manifests from which it starts.
    fn replace_in_manifests(&self, from: &str, to: &str) -> Result<()> {
        let before = std::fs::read_to_string(self.cluster.site.manifests())?;
        ensure!(before.contains(from), "the manifests lack {from}");
        std::fs::write(self.cluster.site.manifests(), before.replace(from, to))?;
        self.cluster.apply_manifests(&before.replace(from, to))
    }

    /// Locks a key in each shard, to delete the first and overwrite the others. The keys sort after those of the stages.
    fn prepare(&self, name: &str, timeout: Duration) -> Result<Transaction> {
        let change = |(number, region)| (format!("{region}/~{name}"), (number > 0).then(|| "new".to_owned()));
        self.peers.prepare(REGIONS.into_iter().enumerate().map(change).collect(), timeout)
    }

    fn note_versions(&mut self, start: String, end: String) -> Result<()> {
        let options = ScanOptions { start: start.into(), end: end.into(), keys_only: true, ..ScanOptions::default() };
        self.expected
            .versions
            .extend(self.clients.scan(options)?.into_iter().map(|(key, record)| (key, record.version)));
        Ok(())
    }

    fn write_synced_stages(&mut self) -> Result<()> {
        let snappy = r#""metadata":{"annotations":{"thermocline.dev/snappy-levels":"all"},"name":"warm"}"#;
        self.replace_in_manifests(r#""metadata":{"name":"warm"}"#, snappy)?;
        REGIONS[1..].iter().try_for_each(|region| self.cluster.split(region))?;
        self.cluster.move_shard(REGIONS[2])?;
        self.write_history()?;
        for tier in ["cold", "warm"] {
            self.write(tier)?;
            self.move_down(tier)?;
        }
        self.replace_in_manifests(r#""tiering":"Auto""#, r#""tiering":"Paused""#)?;
        self.back_up("1-full")?;
        self.write_to_change_log("hot")?;
        self.back_up("2-incremental")?;
        // A restart flushes the fastest tier.
        self.cluster.down()?;
        self.cluster.up()?;

        self.write("wal")?;
        for region in REGIONS {
            self.put(&format!("{region}/~decided"), Entry::string("old"))?;
            self.put(&format!("{region}/~undecided"), Entry::string("old"))?;
        }
        self.expected.device_id = device::record(self.cluster)?;
        self.note_versions(String::new(), String::new())
    }

    /// Writes the last stage, and kills all processes with two transactions open. Two Active nodes then lose that stage from their
    /// engines, as in a power loss. The third one keeps it, so that an engine has a transaction's decision.
    fn write_tail_and_crash(&mut self) -> Result<()> {
        let decided = self.prepare("decided", Duration::from_hours(1))?;
        self.peers.until_locked(REGIONS.len())?;
        self.cluster.shards_within(0)?;
        let keeper = self.cluster.shard_of(REGIONS[0])?.leader;
        let losers = NODES.into_iter().filter(|node| *node != keeper).map(|node| self.cluster.node_directory(node));
        let losers: Vec<PathBuf> = losers.collect();
        let status = self.cluster.run(&["local", "status"])?;
        let nodes = status["nodes"].as_array().into_iter().flatten().map(|node| &node["process"]);
        let processes = [&status["supervisor"]].into_iter().chain(nodes).map(|pid| pid.as_u64()?.try_into().ok());
        let processes: Vec<u32> = processes.collect::<Option<_>>().context("a process does not run")?;

        let before = losers.iter().map(|node| fixture::engine_files(node)).collect::<Result<Vec<_>>>()?;
        self.write("log")?;
        for region in REGIONS {
            self.note_versions(format!("{region}/"), format!("{region}/~"))?;
        }
        let opened = Instant::now();
        self.prepare("undecided", RESOLVED_AFTER)?;
        self.peers.decide(&decided)?;
        processes.iter().try_for_each(|pid| signal(*pid, Signal::KILL))?;
        ensure!(opened.elapsed() < RESOLVED_AFTER, "the transactions may have ended; record again");
        decided.apply(&mut self.expected.contents);
        self.expected.versions.extend(decided.changes.keys().map(|key| (key.clone(), decided.version())));

        until("the processes have ended", || {
            ensure!(processes.iter().all(|pid| !Path::new(&format!("/proc/{pid}/exe")).exists()), "one still runs");
            Ok(())
        })?;
        for (node, before) in losers.iter().zip(before) {
            fixture::lose_unsynced_writes(node, &before)?;
            ensure!(fixture::holds(&node.join("root/raft-log"), "/log/")?, "a Raft log lacks the last stage");
            ensure!(fixture::holds(&node.join("root/wal"), "/wal/")?, "a WAL lacks its stage");
            ensure!(!fixture::holds(&node.join("root/wal"), "/log/")?, "an engine has the last stage");
            ensure!(fixture::holds(&node.join("root/db"), "kSnappyCompression")?, "no tier uses Snappy");
        }
        Ok(())
    }
}

fn is_of_a_stage(key: &str) -> bool {
    key.matches('/').count() == 2
}

fn record(archive: &Path, has_authority: bool) -> Result<()> {
    let spec = if has_authority { archive::spec() } else { Spec::default().paused() };
    let (cluster, runtime) = (Cluster::start(spec.redis())?, Runtime::new()?);
    let mut recorder = Recorder {
        cluster: &cluster,
        runtime: runtime.handle(),
        clients: Clients::connect(&cluster, runtime.handle())?,
        peers: Peers::of(&cluster, runtime.handle())?,
        has_authority,
        random: ChaCha8Rng::seed_from_u64(0),
        expected: Expected::default(),
        stages: Vec::new(),
    };
    recorder.write_synced_stages()?;
    recorder.write_tail_and_crash()?;
    let mut expected = recorder.expected;
    expected.stubs.sort();
    let Expected { contents, versions, tiers, .. } = &mut expected;
    versions.retain(|key, _| contents.contains_key(key));
    tiers.retain(|key, _| contents.contains_key(key));
    std::fs::write(cluster.directory().join(EXPECTED), serde_json::to_vec(&expected)?)?;
    fixture::pack(&cluster.site, &[BACKUPS, CONTINUOUS, device::FILE], archive)?;
    cluster.finish()
}

/// Records `FIXTURE_ARCHIVE`, whose name selects the kind of fixture, and opens it with the release itself.
#[suite::manual]
#[test]
fn record_a_fixture() -> Result<()> {
    let archive = std::env::var("FIXTURE_ARCHIVE").context("run scripts/record-fixture")?;
    ensure!(now_ms() < EXPIRED_SINCE.1, "the clock must be before {}", EXPIRED_SINCE.0);
    if archive.ends_with("-quarantine.tar.gz") {
        let (runtime, archive) = (Runtime::new()?, Path::new(&archive));
        runtime.block_on(quarantine::record(archive))?;
        return runtime.block_on(quarantine::check(archive)).context("the release cannot open it");
    }
    let (has_authority, archive) = (archive.ends_with("-authority.tar.gz"), Path::new(&archive));
    record(archive, has_authority)?;
    check_cluster(archive, has_authority).and_then(|()| check_backups(archive)).context("the release cannot open it")
}
