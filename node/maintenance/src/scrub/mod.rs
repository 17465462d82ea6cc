//! Finds corrupt blocks in the node's SST files, and has the replicas that lost records rebuilt (docs/operations/scrub.md).
//!
//! `passes` verifies all files in turn, as `schedule` says, and `suspects` those that a read or a compaction has failed on. The engine
//! removes the damage, and `findings` lists it. `repair` acts on damaged replicas, as `treatment` decides, and with
//! `patching` where no replica is intact. `service` reports all this.

mod findings;
mod passes;
mod patching;
mod repair;
mod schedule;
mod service;
mod suspects;
mod treatment;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge};
use thermocline_cluster::Cluster;
use thermocline_engine::{Engine, EngineError, FileDamage, KeyRange, LostRange, SstFile, chain};
use thermocline_proto::v1;
use thermocline_shard::Role;
use thermocline_shard::host::Resident;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::findings::Findings;
use self::passes::{Progress, Request};
use self::schedule::Pacer;

/// A paced read sleeps in steps of at most this, so that it notices a cancellation.
const SLEEP_STEP: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub struct ScrubMetrics {
    pub bytes: IntCounter,
    pub last_pass: IntGauge,
    pub corrupt_files: IntCounter,
    pub damaged_files: IntGauge,
    pub damaged_replicas: IntGauge,
    pub rebuilds: IntCounter,
}

/// The scrub of one node.
pub struct Scrubber {
    cluster: Arc<Cluster>,
    metrics: ScrubMetrics,
    requests: watch::Sender<Request>,
    progress: Mutex<Progress>,
    findings: Mutex<Findings>,
}

impl Scrubber {
    pub fn new(cluster: Arc<Cluster>, metrics: ScrubMetrics) -> Arc<Self> {
        let requests = watch::Sender::default();
        Arc::new(Self { cluster, metrics, requests, progress: Mutex::default(), findings: Mutex::default() })
    }

    pub fn run(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let mut spawn = |name, task: fn(Arc<Self>) -> futures::future::BoxFuture<'static, ()>| {
            let scrubber = Arc::clone(self);
            let running = self.cluster.host.upkeep().clone().go_on(name, move || task(Arc::clone(&scrubber)));
            tasks.spawn(stop.clone().run_until_cancelled_owned(running).map(drop));
        };
        spawn("scrub", |scrubber| passes::run(scrubber).boxed());
        spawn("suspect files", |scrubber| suspects::run(scrubber).boxed());
        spawn("replica repair", |scrubber| repair::run(scrubber).boxed());
    }

    fn engine(&self) -> &Engine {
        self.cluster.host.store()
    }

    /// The live files. Those that are gone are no longer damaged.
    async fn files(&self) -> Vec<SstFile> {
        let engine = self.engine().clone();
        let Ok(Ok(files)) = tokio::task::spawn_blocking(move || engine.sst_files()).await else { return Vec::new() };
        let mut findings = self.findings.lock();
        findings.keep_remaining(|number| files.binary_search_by_key(&number, |file| file.number).is_ok());
        self.metrics.damaged_files.set(findings.remaining().count() as i64);
        files
    }

    /// Verifies one file, and records its damage. Dropping the future cancels the reads, but not a repair.
    async fn scrub(self: &Arc<Self>, file: SstFile, pacer: Pacer) {
        let cancel = CancellationToken::new();
        let (_cancel_on_drop, scrubber) = (cancel.clone().drop_guard(), Arc::clone(self));
        // A panic is in the log already.
        drop(tokio::task::spawn_blocking(move || scrubber.scrub_blocking(&file, pacer, &cancel)).await);
    }

    fn scrub_blocking(&self, file: &SstFile, mut pacer: Pacer, cancel: &CancellationToken) {
        let began = std::time::Instant::now();
        let mut pace = |bytes| {
            self.metrics.bytes.inc_by(bytes);
            let due = pacer.due(began.elapsed(), bytes);
            while began.elapsed() < due && !cancel.is_cancelled() {
                std::thread::sleep(due.saturating_sub(began.elapsed()).min(SLEEP_STEP));
            }
            !cancel.is_cancelled()
        };
        let path = file.path.display().to_string();
        let scrubbed = self.engine().scrub_file(file, &mut pace);
        let mut findings = self.findings.lock();
        match scrubbed {
            Err(EngineError::Cancelled) => {}
            Ok(None) => findings.keep_remaining(|number| number != file.number),
            Ok(Some(damage)) => {
                if damage.is_beyond_repair {
                    self.cluster.report_state_damage(format!("{path} is beyond repair: {}", damage.found));
                }
                let (found, remains) = (damage.found.clone(), damage.remains.clone());
                if findings.record(file.number, self.describe(path.clone(), damage)) {
                    self.metrics.corrupt_files.inc();
                    tracing::error!(file = path, found, remains, "an SST file has bad blocks; check its disk");
                }
            }
            Err(error) => {
                let (found, remains) = ("it could not be verified".to_owned(), chain(&error));
                tracing::warn!(error = remains, "cannot verify an SST file; retrying");
                findings.record(file.number, v1::DamagedFile { path, found, remains, ..v1::DamagedFile::default() });
            }
        }
        self.metrics.damaged_files.set(findings.remaining().count() as i64);
    }

    fn describe(&self, path: String, damage: FileDamage) -> v1::DamagedFile {
        let FileDamage { file, tier, found, lost, remains, .. } = damage;
        let name = file.path.file_name().unwrap_or_default().to_string_lossy();
        let has_lost = |resident: &&Arc<Resident<Engine>>| {
            data_range(resident).is_some_and(|own| lost.iter().any(|range| range.overlaps(&own)))
        };
        v1::DamagedFile {
            finding: 0,
            path,
            found,
            lost: lost.iter().map(|range| message_of(range, &tier, &name)).collect(),
            shards: self.cluster.host.all().iter().filter(has_lost).map(|resident| resident.shard().0).collect(),
            remains: remains.unwrap_or_default(),
            tier,
        }
    }
}

/// The keys whose records a replica stores.
fn data_range(resident: &Resident<Engine>) -> Option<KeyRange> {
    resident.descriptor().filter(|_| resident.replica().role() == Role::Data).map(|descriptor| descriptor.range)
}

fn message_of(range: &KeyRange, tier: &str, file: &str) -> v1::LostRange {
    let (start, end) = (range.start().to_vec().into(), range.end().unwrap_or_default().to_vec().into());
    v1::LostRange { start, end, tier: tier.to_owned(), file: file.to_owned() }
}

/// A replica's part of its node's lost ranges.
pub fn lost_by(resident: &Resident<Engine>, all: &[LostRange]) -> Vec<v1::LostRange> {
    let Some(own) = all.first().and_then(|_| data_range(resident)) else { return Vec::new() };
    all.iter().filter_map(|lost| Some(message_of(&lost.range.intersection(&own)?, &lost.tier, &lost.file))).collect()
}

/// Why a replica with these lost ranges is no full copy of its shard. `None` if it is one.
pub fn damage_of(resident: &Resident<Engine>, lost: &[v1::LostRange]) -> Option<String> {
    let Some((first, others)) = lost.split_first() else {
        let is_halted = resident.replica().damage().is_halted();
        return is_halted.then(|| "it cannot read a record that its next log entry needs".to_owned());
    };
    let range = KeyRange::new(first.start.clone(), first.end.clone()).unwrap_or_else(KeyRange::all);
    let more = if others.is_empty() { String::new() } else { format!(", and in {} more ranges", others.len()) };
    Some(format!("a corrupt block in tier {} has lost records in the key range {range:?}{more}", first.tier))
}
