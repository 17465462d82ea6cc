//! The child process of a [`Job`]. It runs under the shim, and prints one JSON line per phase to its standard output.

use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::acceptance::{IDEAL_SHARE_AIM, RECOVERED};
use super::cases::{Job, Length};
use super::clients::{Client, Target};
use super::dataset::{MIB, Values};
use super::devices::{Device, Devices};
use super::plateau::{Goal, WINDOW, has_plateaued};
use super::results::{Measurement, Run};
use super::store::Store;
use super::timeline::{Sample, Tally, Timeline};
use super::trace::Trace;
use super::usage::usage;
use super::workload::{Phase, Workload};
use super::{name, tables};

const CLIENTS: usize = 16;
/// The interval at which a measured load samples the size of the fast device.
const TICK: Duration = Duration::from_millis(25);
const PROGRESS_SECONDS: usize = 5;
/// Compactions and moves count as finished when less than 1 MiB is written in this time.
const QUIET: Duration = Duration::from_secs(2);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the job that `job` holds as JSON in the directory `root`.
pub fn run(job: &str, root: &Path) -> anyhow::Result<()> {
    let job: Job = serde_json::from_str(job).context("parse the job")?;
    let store = Store::create(job.system, &job.dataset, root, job.seed)?;
    let target = Target::new(store, Values::new(job.dataset.value_bytes, job.seed), job.dataset.records);
    let trace = job.trace.as_deref().map(Trace::read).transpose()?;
    let runner = Runner { job: &job, root, devices: Devices::open(root)?, target, trace };
    if !runner.measures_load() {
        runner.load()?;
    }
    runner.devices.enable_delays(job.dataset.profile)?;
    let mut hotspot_throughput = 0.0;
    for &(phase, length) in &job.phases {
        let measured = runner.phase(phase, length, hotspot_throughput).with_context(|| name(&phase))?;
        if phase == Phase::Hotspot {
            hotspot_throughput = measured.throughput;
        }
        eprintln!("{} result: {}", runner.label(phase), tables::progress(&measured));
        let run = Run { setup: job.setup, dataset: job.dataset, system: job.system, phase, measured };
        writeln!(std::io::stdout(), "{}", serde_json::to_string(&run)?).context("report a result")?;
    }
    Ok(())
}

struct Runner<'a> {
    job: &'a Job,
    root: &'a Path,
    devices: Devices,
    target: Target,
    trace: Option<Trace>,
}

impl Runner<'_> {
    fn measures_load(&self) -> bool {
        self.job.phases.iter().any(|(phase, _)| *phase == Phase::Load)
    }

    fn label(&self, phase: Phase) -> String {
        let undelayed = if phase == Phase::Load && !self.measures_load() { " (no delays)" } else { "" };
        format!("{} {} {}{undelayed}", name(&self.job.setup), name(&self.job.system), name(&phase))
    }

    fn phase(&self, phase: Phase, length: Length, hotspot_throughput: f64) -> anyhow::Result<Measurement> {
        let dataset = &self.job.dataset;
        if let Some((first, second)) = self.trace.as_ref().map(Trace::halves) {
            let (records, next) = (if phase == Phase::FirstHalf { first } else { second }, AtomicUsize::new(0));
            let timeline = self.observe(phase, CLIENTS, |client| client.replay(records, &next), |_| false)?;
            return timeline.summary(usize::MAX, dataset.record_bytes());
        }
        let (limit, window) = match length {
            Length::Completion if phase == Phase::Load => return self.load(),
            Length::Completion => {
                let timeline = self.observe(phase, 1, |client| client.scan_all(), |_| false)?;
                return timeline.summary(usize::MAX, dataset.record_bytes());
            }
            // The damage that a scan does shows in the first seconds.
            Length::Fixed(seconds) if phase == Phase::AfterScan => (seconds as usize, usize::MAX),
            Length::Fixed(seconds) => (seconds as usize, seconds.div_ceil(2) as usize),
            Length::Plateau(seconds) => (seconds as usize, WINDOW.min(seconds.div_ceil(2) as usize)),
        };
        let workload = Workload::new(phase, dataset.records)?;
        let goal = Goal {
            hit_share: IDEAL_SHARE_AIM * workload.ideal_hit_share(dataset.records_above_slowest()),
            throughput: if phase == Phase::Shift { RECOVERED * hotspot_throughput } else { 0.0 },
        };
        let done = |timeline: &Timeline| {
            let series = timeline.series();
            series.len() >= limit || (matches!(length, Length::Plateau(_)) && has_plateaued(series, goal))
        };
        self.observe(phase, CLIENTS, |client| client.run(&workload), done)?.summary(window, dataset.record_bytes())
    }

    /// Loads all records with one writer, and waits for the compactions and moves that follow.
    fn load(&self) -> anyhow::Result<Measurement> {
        let keys = self.job.dataset.keys();
        let mut timeline = self.observe(Phase::Load, 1, |client| client.load(&keys), |_| false)?;
        let written = || anyhow::Ok(self.devices.traffic()?.iter().map(|device| device.written_bytes).sum::<u64>());
        ensure!(written()? > 0, "the device shim saw no write: it is not preloaded, or misses this build's calls");
        let start = Instant::now();
        loop {
            let (before, interval) = (written()?, Instant::now());
            while interval.elapsed() < QUIET {
                self.tick(Phase::Load, &mut timeline);
            }
            if written()? - before < MIB {
                break;
            }
            ensure!(start.elapsed() < SETTLE_TIMEOUT, "the store still writes {SETTLE_TIMEOUT:?} after the load");
        }
        timeline.extend_to(&self.sample(start, &[])?);
        let measured = timeline.summary(usize::MAX, self.job.dataset.record_bytes())?;
        let settled = start.elapsed().as_secs_f64();
        eprintln!("{}: took {:.0} s, settled in {settled:.0} s", self.label(Phase::Load), measured.seconds);
        Ok(measured)
    }

    /// Runs `work` on client threads and samples every second, until `done` holds or a client returns.
    fn observe(
        &self,
        phase: Phase,
        clients: usize,
        work: impl Fn(&mut Client<'_>) -> anyhow::Result<()> + Sync,
        done: impl Fn(&Timeline) -> bool,
    ) -> anyhow::Result<Timeline> {
        let tallies = (0..clients).map(|_| Tally::new().map(Mutex::new)).collect::<anyhow::Result<Vec<_>>>()?;
        let (stop, work) = (&AtomicBool::new(false), &work);
        let start = Instant::now();
        let mut timeline = Timeline::new(self.sample(start, &[])?);
        thread::scope(|scope| {
            let spawn = |(index, tally)| {
                let mut random = ChaCha8Rng::seed_from_u64(self.job.seed);
                random.set_stream(((phase as u64 + 1) << 32) + index as u64);
                scope.spawn(move || work(&mut Client { target: &self.target, tally, stop, random }))
            };
            let threads: Vec<_> = tallies.iter().enumerate().map(spawn).collect();
            let mut watch = || {
                loop {
                    self.tick(phase, &mut timeline);
                    let finished = threads.iter().any(ScopedJoinHandle::is_finished);
                    let second = timeline.series().len() + 1;
                    if !finished && start.elapsed().as_secs() < second as u64 {
                        continue;
                    }
                    timeline.push(self.sample(start, &tallies)?);
                    if finished || done(&timeline) {
                        return anyhow::Ok(());
                    }
                    if second.is_multiple_of(PROGRESS_SECONDS) {
                        let recent = timeline.summary(PROGRESS_SECONDS, self.job.dataset.record_bytes())?;
                        eprintln!("{} {second:>3} s: {}", self.label(phase), tables::progress(&recent));
                    }
                }
            };
            let watched = watch();
            stop.store(true, Ordering::Relaxed);
            threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)?;
            watched
        })?;
        Ok(timeline)
    }

    fn tick(&self, phase: Phase, timeline: &mut Timeline) {
        thread::sleep(TICK);
        if phase == Phase::Load && self.measures_load() {
            timeline.note_usage(Device::Fast, usage(&Device::Fast.directory(self.root)));
        }
    }

    /// Reads all counters and empties the clients' tallies.
    fn sample(&self, start: Instant, tallies: &[Mutex<Tally>]) -> anyhow::Result<Sample> {
        let mut tally = Tally::new()?;
        let mut taken = vec![tally.clone(); tallies.len()];
        let engine = self.target.store.engine_totals();
        for (client, empty) in tallies.iter().zip(&mut taken) {
            std::mem::swap(&mut *client.lock(), empty);
        }
        let (seconds, traffic) = (start.elapsed().as_secs_f64(), self.devices.traffic()?);
        taken.iter().try_for_each(|client| tally.add(client))?;
        let usage = Device::ALL.map(|device| usage(&device.directory(self.root)));
        Ok(Sample { seconds, tally, traffic, engine, usage })
    }
}
