//! Continuous load in named phases: `histories record` as a current client, and the released `thermoctl` as an old one. If
//! the release has the Redis port, collections also grow in every phase.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;
use thermocline_harness::{Cluster, Programs, stdout_of, until};

use crate::collections::Collections;
use crate::data_set::PREFIXES;
use crate::expected::OUTCOME_UNKNOWN;

/// The line after a fetched history.
const END: &str = "end of the history";
/// How long a phase goes on after its change.
const HOLD: Duration = Duration::from_secs(2);
/// Writes, and also reads, that must succeed under each prefix in each phase.
const LEAST_OPERATIONS: usize = 10;
/// Writes that the old client must make and read back after the change of each phase: two under each prefix.
const LEAST_OLD_WRITES: u64 = 6;
const OLD_CLIENT_PAUSE: Duration = Duration::from_millis(150);

/// Whether a key belongs to the load and not to the data set.
pub(crate) fn owns(key: &[u8]) -> bool {
    let is_own =
        |rest: &[u8]| ["/history/", "/old-client/", "/redis/"].iter().any(|own| rest.starts_with(own.as_bytes()));
    key.get(1..).is_some_and(is_own)
}

/// Running clients. Dropping them stops them.
#[derive(Debug)]
pub struct Load {
    current: Programs,
    recorder: Child,
    /// Where the recorder hands its history over.
    port: String,
    /// The zero of the history's times.
    origin: Instant,
    phases: Vec<(String, Range<Duration>)>,
    old_client: Option<JoinHandle<Result<()>>>,
    progress: Arc<Progress>,
    collections: Option<Collections>,
}

#[derive(Debug, Default)]
struct Progress {
    old_writes: AtomicU64,
    stop: AtomicBool,
}

impl Load {
    /// Starts both kinds of clients on all shards of the data set.
    pub fn start(cluster: &Cluster, current: &Programs, released: &Programs) -> Result<Self> {
        #[allow(clippy::disallowed_methods, reason = "the edge: two processes have no other clock in common")]
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let origin = Instant::now() - Duration::from_nanos(now.subsec_nanos().into());
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port().to_string();
        let mut record = current.command("histories");
        record.args(["record", "--run", "upgrade", "--clients", "4", "--pause", "40", "--seconds", "1800"]);
        record.args(["--prefixes", &PREFIXES.join(","), "--port", &port, "--since", &now.as_secs().to_string()]);
        record.arg("--endpoints").arg(cluster.site.state().join("endpoints.yaml")).stdout(Stdio::null());
        let recorder =
            record.spawn().context("cannot start `histories`; run `cargo build --workspace --bin histories`")?;
        let progress = Arc::<Progress>::default();
        let collections = released.has_redis()?.then(Collections::default);
        let (released, shared) = (cluster.through(released), Arc::clone(&progress));
        let old_client = Some(thread::spawn(move || run_old_client(&released, &shared)));
        Ok(Self {
            current: current.clone(),
            recorder,
            port,
            origin,
            phases: Vec::new(),
            old_client,
            progress,
            collections,
        })
    }

    /// Runs `change` under load, and lets the clients work on its result. All nodes must then run their intended builds.
    pub fn phase(
        &mut self,
        name: &str,
        cluster: &mut Cluster,
        change: impl FnOnce(&mut Cluster) -> Result<()>,
    ) -> Result<()> {
        let start = self.origin.elapsed();
        println!("{start:>6.1?}  {name}");
        let result = change(cluster).and_then(|()| self.grow_collections(cluster));
        let result = result.and_then(|()| self.hold()).and_then(|()| cluster.check_processes());
        self.phases.push((name.to_owned(), start..self.origin.elapsed()));
        result.with_context(|| format!("in the phase \"{name}\""))
    }

    /// Checks that both data replicas of every shard have the collections.
    pub fn check_replicas(&self, cluster: &Cluster) -> Result<()> {
        let Some(collections) = &self.collections else { return Ok(()) };
        cluster.on_both_replicas(|| collections.check(cluster))
    }

    /// Stops the clients. The history must be linearizable, and have enough operations in every phase.
    pub fn finish(mut self, cluster: &Cluster) -> Result<()> {
        self.stop_old_client()?;
        let fetched = stdout_of(self.current.command("histories").args(["fetch", &self.port]))?;
        let history = fetched.trim_end().strip_suffix(END).context("the history is incomplete")?;
        let file = cluster.site.directory.join("history.jsonl");
        fs::write(&file, history)?;
        println!("{}", stdout_of(self.current.command("histories").arg("check").arg(file))?.trim_end());
        let operations = history.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        self.phases.iter().try_for_each(|(name, time)| check_counts(name, time, &operations))
    }

    fn grow_collections(&mut self, cluster: &Cluster) -> Result<()> {
        let Some(collections) = &mut self.collections else { return Ok(()) };
        collections.grow(cluster)?;
        collections.check(cluster)
    }

    fn hold(&mut self) -> Result<()> {
        let wanted = self.progress.old_writes.load(Ordering::Relaxed) + LEAST_OLD_WRITES;
        thread::sleep(HOLD);
        let has_ended = || self.old_client.as_ref().is_none_or(JoinHandle::is_finished);
        until("the old client has made progress", || {
            ensure!(has_ended() || self.progress.old_writes.load(Ordering::Relaxed) >= wanted, "too few writes");
            Ok(())
        })?;
        if has_ended() {
            self.stop_old_client()?;
        }
        match self.recorder.try_wait()? {
            Some(status) => bail!("`histories record` has ended: {status}"),
            None => Ok(()),
        }
    }

    fn stop_old_client(&mut self) -> Result<()> {
        self.progress.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.old_client.take() else { return Ok(()) };
        thread.join().map_err(|_| anyhow!("its thread panicked")).flatten().context("the old client failed")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.recorder.kill();
        let _ = self.recorder.wait();
        if let Err(error) = self.stop_old_client() {
            eprintln!("{error:#}");
        }
    }
}

fn check_counts(phase: &str, time: &Range<Duration>, operations: &[Value]) -> Result<()> {
    let is_within = |nanos: &Value| nanos.as_u64().is_some_and(|nanos| time.contains(&Duration::from_nanos(nanos)));
    let answered: Vec<&Value> =
        operations.iter().filter(|line| is_within(&line["call_ns"]) && is_within(&line["ret_ns"])).collect();
    println!("{:>6} operations: {phase}", answered.len());
    for prefix in PREFIXES {
        let lines = answered.iter().filter(|line| line["key"].as_str().is_some_and(|key| key.starts_with(prefix)));
        let writes = lines.clone().filter(|line| line["result"]["kind"] == "written").count();
        let reads = lines.filter(|line| line["op"] == "get").count();
        ensure!(
            writes.min(reads) >= LEAST_OPERATIONS,
            "the phase \"{phase}\" has {writes} writes and {reads} reads under {prefix:?}, and needs {LEAST_OPERATIONS} of each"
        );
    }
    Ok(())
}

/// Writes new keys and reads each one back. At the end, a scan must find every acknowledged write.
fn run_old_client(released: &Cluster, progress: &Progress) -> Result<()> {
    let mut acknowledged = Vec::new();
    for (number, prefix) in PREFIXES.iter().cycle().enumerate() {
        if progress.stop.load(Ordering::Relaxed) {
            break;
        }
        let (key, value) = (format!("{prefix}/old-client/{number:05}"), format!("value {number}"));
        let put = released.thermoctl(&["put", &key, &value]).output()?;
        if put.status.code() == Some(OUTCOME_UNKNOWN) {
            continue;
        }
        ensure!(put.status.success(), "put {key}: {}: {}", put.status, String::from_utf8_lossy(&put.stderr));
        let mut record: Value = serde_json::from_slice(&put.stdout)?;
        record = serde_json::json!({"key": key, "value": value, "version": record["version"]});
        let found = released.run(&["get", "--key-only", &key])?;
        ensure!(found == record, "a get finds {found}, not {record}");
        acknowledged.push(record);
        progress.old_writes.fetch_add(1, Ordering::Relaxed);
        thread::sleep(OLD_CLIENT_PAUSE);
    }
    let scanned = stdout_of(&mut released.thermoctl(&["scan"]))?;
    let scanned = scanned.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    match acknowledged.iter().find(|record| !scanned.contains(record)) {
        Some(lost) => bail!("a scan does not find {lost}"),
        None => Ok(()),
    }
}
