//! The client threads: closed loops that run operations on a store and tally them.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::dataset::{Key, Values};
use super::store::Store;
use super::timeline::Tally;
use super::workload::{Drawn, Operation, Workload};

const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// A write that is refused for so long fails the job.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_SCAN_LENGTH: u64 = 100;

/// The store and the state that its clients share.
pub struct Target {
    pub store: Store,
    values: Values,
    /// Records below this number exist once the load is done.
    stored: AtomicU64,
    /// Inserts run one at a time, so that `stored` has no gaps.
    inserting: Mutex<()>,
}

impl Target {
    pub const fn new(store: Store, values: Values, records: u64) -> Self {
        Self { store, values, stored: AtomicU64::new(records), inserting: Mutex::new(()) }
    }
}

pub struct Client<'a> {
    pub target: &'a Target,
    pub tally: &'a Mutex<Tally>,
    pub stop: &'a AtomicBool,
    pub random: ChaCha8Rng,
}

impl Client<'_> {
    pub fn load(&mut self, keys: &[Key]) -> anyhow::Result<()> {
        for key in keys.iter().take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let start = Instant::now();
            self.write(*key)?;
            let mut tally = self.tally.lock();
            tally.writes += 1;
            tally.record(start.elapsed(), false);
        }
        Ok(())
    }

    /// Scans all records once. Each record counts as an operation.
    pub fn scan_all(&self) -> anyhow::Result<()> {
        let scanned = self.target.store.scan(b"user", None).context("scan all records")?;
        let stored = self.target.stored.load(Ordering::Acquire);
        ensure!(scanned == stored, "the scan returned {scanned} of {stored} records");
        self.tally.lock().operations += scanned;
        Ok(())
    }

    /// Runs the workload until the phase is stopped.
    pub fn run(&mut self, workload: &Workload) -> anyhow::Result<()> {
        while !self.stop.load(Ordering::Relaxed) {
            let operation = workload.operation(&mut self.random);
            let Drawn { key, hot } = workload.key(&mut self.random, self.target.stored.load(Ordering::Acquire));
            let start = Instant::now();
            let (reads, writes) = match operation {
                Operation::Read => self.read(key).map(|()| (1, 0)),
                Operation::Update => self.write(key).map(|()| (0, 1)),
                Operation::Insert => self.insert().map(|()| (0, 1)),
                Operation::ReadModifyWrite => self.read(key).and_then(|()| self.write(key)).map(|()| (1, 1)),
                Operation::ShortScan => self.short_scan(key).map(|()| (0, 0)),
            }?;
            let latency = start.elapsed();
            let mut tally = self.tally.lock();
            tally.reads += reads;
            tally.writes += writes;
            tally.record(latency, hot && operation != Operation::Insert);
        }
        Ok(())
    }

    /// Reads `records` in order, together with the other clients that share `next`.
    pub fn replay(&self, records: &[u32], next: &AtomicUsize) -> anyhow::Result<()> {
        while !self.stop.load(Ordering::Relaxed)
            && let Some(&record) = records.get(next.fetch_add(1, Ordering::Relaxed))
        {
            let start = Instant::now();
            self.read(Key::of_record(record.into()))?;
            let mut tally = self.tally.lock();
            tally.reads += 1;
            tally.record(start.elapsed(), false);
        }
        Ok(())
    }

    fn read(&self, key: Key) -> anyhow::Result<()> {
        let found = self.target.store.get(&key.bytes()).context("read a record")?;
        ensure!(found, "the record {} is missing", key.bytes().escape_ascii());
        Ok(())
    }

    fn short_scan(&mut self, start: Key) -> anyhow::Result<()> {
        let limit = self.random.random_range(1..=MAX_SCAN_LENGTH);
        let scanned = self.target.store.scan(&start.bytes(), Some(limit)).context("scan records")?;
        ensure!(scanned > 0, "the scan from {} returned nothing", start.bytes().escape_ascii());
        Ok(())
    }

    fn insert(&mut self) -> anyhow::Result<()> {
        let target = self.target;
        let _inserting = target.inserting.lock();
        self.write(Key::of_record(target.stored.load(Ordering::Acquire)))?;
        target.stored.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Retries a refused write, and counts every refusal.
    fn write(&mut self, key: Key) -> anyhow::Result<()> {
        let value = self.target.values.draw(&mut self.random);
        let mut first_refusal = None;
        while let Err(error) = self.target.store.put(&key.bytes(), value) {
            if first_refusal.get_or_insert_with(Instant::now).elapsed() > REFUSAL_TIMEOUT {
                return Err(error.context(format!("write a record for {REFUSAL_TIMEOUT:?}")));
            }
            self.tally.lock().refusals += 1;
            std::thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }
}
