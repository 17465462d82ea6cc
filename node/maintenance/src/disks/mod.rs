//! Watches the node's devices, and reports those that hang, fail or are full.
//!
//! Each device has a thread that probes it (`probe`), and one more thread judges them all (`condition`). A hung device can block Raft,
//! RocksDB and the runtime's threads, so the judging thread uses none of them and does no I/O on the devices.

mod condition;
mod latency;
mod probe;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use thermocline_cluster::Cluster;
use thermocline_engine::Engine;
use thermocline_proto::UNDER_RESERVE;
use thermocline_system::{DeepQueue, Roots};

use self::condition::Condition;
use self::latency::ProbeLatency;
pub use self::probe::Outcome;
use self::probe::Probe;

/// Between two checks of a reserve, which writers can use up within seconds.
const NAP: Duration = Duration::from_millis(250);
/// Between two rounds of a probe.
const NAPS: u32 = 8;
/// Before the round that confirms an error.
const NAPS_TO_CONFIRM: u32 = 2;
/// A longer gap between two judgements means that the process was paused, which is not the devices' fault.
const LONGEST_GAP: Duration = Duration::from_secs(1);
/// The kernel's counters are read only for a device whose probe has waited this long.
const SLOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Device {
    /// `tier NAME`, `log` or `the Raft log`.
    name: String,
    directory: PathBuf,
    /// Whether every write needs it.
    takes_writes: bool,
    /// The reserve that the probe checks. The engine checks those of its own devices.
    reserve_bytes: u64,
    condition: Mutex<Condition>,
    latency: Mutex<ProbeLatency>,
}

/// The node's devices: the engine's in its order, and then the Raft log's. Clones share them.
#[derive(Debug, Clone)]
pub struct Disks(Arc<[Device]>);

impl Disks {
    pub fn new(engine: &Engine, cluster: Option<&Cluster>) -> Self {
        let device = |name, directory, takes_writes, reserve_bytes| Device {
            name,
            directory,
            takes_writes,
            reserve_bytes,
            condition: Mutex::default(),
            latency: Mutex::default(),
        };
        let engine = engine.devices().into_iter().map(|one| device(one.name, one.directory, one.takes_writes, 0));
        let log = cluster.map(Cluster::log_device);
        let log = log.map(|(directory, reserve)| device("the Raft log".to_owned(), directory, true, reserve));
        Self(engine.chain(log).collect())
    }

    /// The probe latency of the slowest device that every write needs. Zero until the first probe ends.
    pub fn write_latency(&self) -> Duration {
        let devices = self.0.iter().filter(|device| device.takes_writes);
        devices.filter_map(|device| device.latency.lock().median()).max().unwrap_or_default()
    }

    /// Describes a device that hangs or fails now.
    pub fn fault(&self) -> Option<String> {
        self.0.iter().find_map(|device| {
            let condition = device.condition.lock();
            Some(format!("the device of {} at {} {}", device.name, device.directory.display(), condition.fault()?))
        })
    }

    /// Describes a full device, among those that every write needs or among the others.
    pub fn full(&self, engine: &Engine, takes_writes: bool) -> Option<String> {
        let reserves = engine.devices();
        let is_full = |(index, device): &(usize, &Device)| {
            device.condition.lock().is_full() || reserves.get(*index).is_some_and(|known| known.is_under_reserve)
        };
        let mut devices = self.0.iter().enumerate().filter(|(_, device)| device.takes_writes == takes_writes);
        devices.find(is_full).map(|(_, device)| format!("the device of {} {UNDER_RESERVE}", device.name))
    }

    /// Whether a device has hung, failed or been full since the node started.
    pub fn has_had_fault(&self) -> bool {
        self.0.iter().any(|device| device.condition.lock().has_had_fault())
    }

    /// Probes each device with a new file, as opening a store needs one, and returns the first outcome that is not `Works`. Blocks
    /// while a device hangs.
    pub fn check(&self) -> Outcome {
        let probe = |device: &Device| Probe::new(device.directory.clone(), "health-check", device.reserve_bytes);
        let mut outcomes = self.0.iter().map(|device| probe(device).run(|| ()));
        outcomes.find(|outcome| *outcome != Outcome::Works).unwrap_or(Outcome::Works)
    }
}

/// The threads that watch the devices. They end when this is dropped; one whose device hangs ends when that responds.
pub struct DiskWatch {
    disks: Disks,
    stops: Vec<mpsc::Sender<()>>,
    judge: Option<JoinHandle<()>>,
}

impl DiskWatch {
    /// Calls `report` on the judging thread, at each `interval`.
    pub fn start(disks: Disks, interval: Duration, report: impl Fn(&Disks) + Send + 'static) -> io::Result<Self> {
        let mut watch = Self { disks, stops: Vec::new(), judge: None };
        for index in 0..watch.disks.0.len() {
            let (disks, stop) = (watch.disks.clone(), watch.stop_signal());
            thread::Builder::new().name("disk-probe".to_owned()).spawn(move || probe(&disks.0[index], &stop))?;
        }
        let queues = watch.disks.0.iter().map(|device| DeepQueue::new(&Roots::default(), &device.directory)).collect();
        let (disks, stop) = (watch.disks.clone(), watch.stop_signal());
        let judging = move || judge(&disks, queues, interval, report, &stop);
        watch.judge = Some(thread::Builder::new().name("disk-health".to_owned()).spawn(judging)?);
        Ok(watch)
    }

    pub fn disks(&self) -> Disks {
        self.disks.clone()
    }

    fn stop_signal(&mut self) -> Stop {
        let (sender, receiver) = mpsc::channel();
        self.stops.push(sender);
        Stop(receiver)
    }
}

/// Waits for the judging thread, which holds the engine open.
impl Drop for DiskWatch {
    fn drop(&mut self) {
        self.stops.clear();
        if self.judge.take().is_some_and(|judge| judge.join().is_err()) {
            tracing::error!("the thread that watches the disks panicked");
        }
    }
}

struct Stop(mpsc::Receiver<()>);

impl Stop {
    /// Returns whether the thread goes on.
    fn sleep(&self, time: Duration) -> bool {
        self.0.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }
}

fn probe(device: &Device, stop: &Stop) {
    let mut probe = Probe::new(device.directory.clone(), "health-probe", device.reserve_bytes);
    loop {
        let begin = || device.condition.lock().begin();
        begin();
        let started = Instant::now();
        let outcome = probe.run(begin);
        device.latency.lock().record(started.elapsed());
        let mut condition = device.condition.lock();
        condition.end(outcome);
        let naps = if condition.is_suspect() { NAPS_TO_CONFIRM } else { NAPS };
        drop(condition);
        let (naps, nap) = if device.reserve_bytes > 0 { (naps, NAP) } else { (1, NAP * naps) };
        for _ in 0..naps {
            if !stop.sleep(nap) {
                return;
            }
            begin();
            let is_under_reserve = probe.is_under_reserve();
            device.condition.lock().end_space_check(is_under_reserve);
        }
    }
}

fn judge(disks: &Disks, mut queues: Vec<DeepQueue>, interval: Duration, report: impl Fn(&Disks), stop: &Stop) {
    let mut last = Instant::now();
    loop {
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed().min(LONGEST_GAP);
        for (device, queue) in disks.0.iter().zip(&mut queues) {
            let is_slow = device.condition.lock().waited() >= SLOW;
            if !is_slow {
                queue.reset();
            }
            let is_saturated = is_slow && queue.is_draining(elapsed);
            device.condition.lock().pass(elapsed, is_saturated);
        }
        report(disks);
        if !stop.sleep(interval) {
            return;
        }
    }
}
