//! The heat tracker of an open store. The read and write paths report each access here, once.
//!
//! Rates persist in a file. As a value in the database, each rewrite would delay the WAL for all writers.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::window::{HeatWindow, Windows};
use super::{AccessEvent, AccessKind, BYTES_PER_FAST_KEY, HeatConfig, HeatDigest, HeatRecorder, Rates, ServedBy};
use crate::environment::Environment;
use crate::error::Result;
use crate::format::meta;
use crate::placement::{Placement, ScannedKeys, TierRead, hash};
use crate::range::KeyRange;
use crate::rocks::Database;
use crate::tier::identity;

/// A thread's ring has room for the samples of so many accesses. Sampling thins out from a sixteenth of them between two drains on,
/// 40,000 accesses a second: taking in a sample costs more than a hit of the row cache.
const RING_ACCESSES: usize = 32 << 10;
/// However sparse the samples are to be.
const SMALLEST_RING: usize = 1 << 10;
/// Assumed bytes of a key with its value when the tracker is sized.
const ASSUMED_RECORD: u64 = 256;
/// The tracker takes at most this part of the process's memory, however large the fastest tier is: the coldest of many
/// keys are then judged by their range.
const MEMORY_SHARE: u64 = 16;
/// Caps the table of hot keys on a node of any size, because periodic tasks walk it.
const MAX_KEY_TABLE_BYTES: usize = 16 << 20;
/// A sampled key enters that table once the sketch has counted two samples' worth of reads, or this many.
const ADMISSION_COUNT: u32 = 4;
const DOORKEEPER_SLOTS: usize = 16 << 10;

/// Counts every access in the frequency sketch, and samples some into rates.
pub(crate) struct Heat {
    pub(crate) placement: Placement,
    slowest: usize,
    /// Fingerprints of keys sampled in the slowest tier, where no sketch counts scans. A second sample admits the key.
    doorkeeper: Box<[AtomicU32]>,
    has_new_digest: AtomicBool,
    recorder: HeatRecorder,
    rates: Mutex<Rates>,
    windows: Windows,
    config: HeatConfig,
    file: PathBuf,
    environment: Environment,
}

impl Heat {
    /// Continues with the heat that the store has in its file; heat that cannot be read is dropped with a warning, it is
    /// no data.
    pub(crate) fn open(
        file: PathBuf,
        database: &Database,
        tier_bytes: &[u64],
        memory_bytes: u64,
        sampling: u32,
        half_life: Duration,
        environment: &Environment,
    ) -> Result<Self> {
        let fast_capacity = tier_bytes[0];
        let affordable = memory_bytes / MEMORY_SHARE / BYTES_PER_FAST_KEY as u64;
        let keys = usize::try_from((fast_capacity / ASSUMED_RECORD).min(affordable)).unwrap_or(usize::MAX);
        let mut config = HeatConfig::for_fast_tier(keys, fast_capacity);
        config.sketch_bytes = DOORKEEPER_SLOTS * size_of::<AtomicU32>();
        config.admitted_bytes = config.admitted_bytes.min(MAX_KEY_TABLE_BYTES);
        config.sample_every = sampling.max(1);
        config.half_life = half_life;
        let random = ChaCha8Rng::seed_from_u64(environment.seed);
        let (now, wall) = (environment.clock.monotonic(), environment.clock.wall());
        let once = taken_from_meta(database)?;
        let mut rates = Rates::new(&config, random, now);
        if let Some(bytes) = read(&file).or(once)
            && let Err(error) = rates.restore(&bytes, now, wall)
        {
            tracing::warn!(%error, "the stored heat statistics are corrupt; measuring heat from scratch");
        }
        let ring = (RING_ACCESSES / config.sample_every as usize).max(SMALLEST_RING);
        Ok(Self {
            placement: Placement::new(tier_bytes, memory_bytes, now),
            slowest: tier_bytes.len() - 1,
            doorkeeper: (0..DOORKEEPER_SLOTS).map(|_| AtomicU32::new(0)).collect(),
            has_new_digest: AtomicBool::new(false),
            recorder: HeatRecorder::new(config.sample_every, ring, environment.seed),
            rates: Mutex::new(rates),
            windows: Windows::default(),
            config,
            file,
            environment: environment.clone(),
        })
    }

    pub(crate) fn record_write(&self, key: &[u8], bytes: usize) {
        self.recorder.record_write(key, bytes);
        self.placement.written(key);
        self.placement.read_counts.record_write(key.len() + bytes);
    }

    /// Returns whether to promote the record. `is_below`: the row cache got it from a slower tier.
    pub(crate) fn record_cached_read(&self, key: &[u8], bytes: usize, is_below: bool) -> bool {
        self.recorder.record_read(key, bytes, ServedBy::Cache);
        self.placement.read_cached(key, is_below)
    }

    /// Also queues the record for promotion if a faster tier admits it.
    pub(crate) fn record_tier_read(&self, key: &[u8], read: TierRead<&Bytes>) {
        self.sample_read(key, read.value.len(), read.tier);
        self.placement.read_counts.record(key, read.attributes.record_type);
        self.placement.read(key, read);
    }

    /// A read that another replica served in place of `tier`.
    pub(crate) fn record_remote_read(&self, key: &[u8], bytes: usize, tier: usize) {
        self.sample_read(key, bytes, tier);
        self.placement.count_read(key, bytes, tier);
    }

    pub(crate) const fn begin_scan(&self) -> ScanHeat<'_> {
        ScanHeat { heat: self, keys: ScannedKeys::new(&self.placement) }
    }

    fn sample_read(&self, key: &[u8], bytes: usize, tier: usize) {
        self.recorder.record_read(key, bytes, ServedBy::Tier(u8::try_from(tier).unwrap_or(u8::MAX)));
    }

    /// Whether a sampled key is read often enough to get a rate of its own.
    fn admits(&self, event: &AccessEvent) -> bool {
        let is_frequent =
            |tier| u32::from(self.placement.count(tier, &event.key)) >= (2 * event.weight).min(ADMISSION_COUNT);
        // A scan counts only in the tier that served it.
        let served_by = match event.kind {
            AccessKind::Read(ServedBy::Tier(tier)) => usize::from(tier),
            _ => 0,
        };
        (0..=served_by).any(is_frequent) || (served_by == self.slowest && self.passes_doorkeeper(&event.key))
    }

    fn passes_doorkeeper(&self, key: &[u8]) -> bool {
        let hash = hash(key);
        let fingerprint = (hash >> 32) as u32;
        self.doorkeeper[hash as usize % DOORKEEPER_SLOTS].swap(fingerprint, Ordering::Relaxed) == fingerprint
    }

    /// Takes in the samples since the last call.
    pub(crate) fn absorb(&self) {
        // Drained under the lock, so that no query misses the samples that another thread has taken.
        let (mut rates, mut events) = (self.rates.lock(), Vec::new());
        self.recorder.drain(&mut events);
        if !events.is_empty() {
            self.windows.offer(&events);
            let now = self.environment.clock.monotonic();
            rates.absorb(&events, now, |event, is_tracked| (!is_tracked && self.admits(event)).then_some(1));
        }
    }

    pub(crate) fn open_window(&self) -> Option<HeatWindow> {
        self.absorb();
        self.windows.open(self.environment.seed)
    }

    pub(crate) fn close_window(&self, window: HeatWindow) -> Vec<AccessEvent> {
        self.absorb();
        window.into_events()
    }

    /// Runs `ask` on the rates, pending samples included.
    pub(crate) fn with<T>(&self, ask: impl FnOnce(&mut Rates, Duration) -> T) -> T {
        self.absorb();
        let now = self.environment.clock.monotonic();
        ask(&mut self.rates.lock(), now)
    }

    /// A range left the store.
    pub(crate) fn forget(&self, range: &KeyRange) {
        self.with(|rates, now| {
            for key in rates.admitted_keys(now) {
                if range.contains(&key.key) {
                    rates.forget_key(&key.key);
                }
            }
        });
    }

    /// The heat of a range, to travel with it.
    pub(crate) fn export(&self, range: &KeyRange) -> Vec<u8> {
        self.with(|rates, now| rates.export_digest(range, now).encode())
    }

    /// The heat of a range as its other replicas are told it.
    pub(crate) fn told(&self, range: &KeyRange) -> Vec<u8> {
        self.with(|rates, now| rates.told_digest(range, now).encode())
    }

    /// Takes in heat that travelled or was told; damaged heat is dropped with a warning.
    pub(crate) fn import(&self, bytes: &[u8]) {
        match HeatDigest::decode(bytes) {
            Ok(digest) => {
                self.with(|rates, now| rates.merge_digest(&digest, now));
                self.has_new_digest.store(true, Ordering::Relaxed);
            }
            Err(error) => tracing::warn!(%error, "the heat statistics from another node are unreadable; ignoring them"),
        }
    }

    /// Whether a digest was imported since the last call.
    pub(crate) fn take_new_digest(&self) -> bool {
        self.has_new_digest.swap(false, Ordering::Relaxed)
    }

    /// Writes the heat to its file.
    pub(crate) fn store(&self) -> Result<()> {
        self.store_at(&self.file)
    }

    /// Writes the heat to a file, e.g. of a copy of the store.
    pub(crate) fn store_at(&self, file: &Path) -> Result<()> {
        let wall = self.environment.clock.wall();
        let bytes = self.with(|rates, now| rates.encode(now, wall));
        identity::replace(file, &bytes)
    }

    /// Memory that the rates may come to hold, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.config.maximum_memory_bytes() as u64
    }
}

/// Takes the records of one scan.
pub(crate) struct ScanHeat<'a> {
    heat: &'a Heat,
    keys: ScannedKeys<'a>,
}

impl ScanHeat<'_> {
    pub(crate) fn record(&mut self, key: &[u8], bytes: usize, tier: usize) {
        self.heat.sample_read(key, bytes, tier);
        self.keys.push(key, tier);
    }
}

fn read(file: &Path) -> Option<Vec<u8>> {
    match fs::read(file) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(
                file = %file.display(),
                %error,
                "cannot read the stored heat statistics; measuring heat from scratch"
            );
            None
        }
    }
}

/// What a store from before the file has in `meta`, for the last time.
fn taken_from_meta(database: &Database) -> Result<Option<Vec<u8>>> {
    let taken = database.get_meta(meta::HEAT)?;
    if taken.is_some() {
        database.delete_meta(meta::HEAT, false)?;
    }
    Ok(taken)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use super::*;
    use crate::{Clock, Engine, EngineOptions, Medium, SystemClock, TierSpec};

    fn options(root: &Path, tier: &Path) -> EngineOptions {
        let mut tier = TierSpec::new("hot", 0, Medium::Nvme, tier, 1 << 30);
        tier.settings.reserve_bytes = 1 << 20;
        let mut options = EngineOptions::new(vec![tier], 64 << 20);
        options.root = Some(root.to_owned());
        options.background_moves = false;
        options.heat_sampling = 1;
        options
    }

    fn open(root: &Path, tier: &Path) -> Engine {
        Engine::open(options(root, tier), Environment::system(7)).unwrap()
    }

    fn heat(engine: &Engine, key: &[u8]) {
        (0..10).for_each(|_| engine.note_remote_read(key, 100, 0));
    }

    fn is_hot(engine: &Engine, key: &[u8]) -> bool {
        engine.placer().heat.with(|rates, now| rates.key_heat(key, now).is_some())
    }

    #[test]
    fn heat_survives_a_restart_and_goes_with_a_checkpoint() {
        let folder = tempfile::tempdir().unwrap();
        let (root, tier, copy) = (folder.path().join("root"), folder.path().join("hot"), folder.path().join("copy"));
        let engine = open(&root, &tier);
        heat(&engine, b"k");
        engine.checkpoint(&copy).unwrap();
        engine.close().unwrap();
        assert!(is_hot(&open(&root, &tier), b"k"));
        assert!(is_hot(&open(&copy.join("root"), &copy.join("tiers/hot")), b"k"));
    }

    #[test]
    fn heat_is_written_past_the_database_and_its_log() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root");
        let engine = open(&root, &folder.path().join("hot"));
        heat(&engine, b"k");
        let before = engine.storage().database.raw().latest_sequence_number();
        engine.placer().heat.store().unwrap();
        assert_eq!(engine.storage().database.raw().latest_sequence_number(), before);
        assert!(root.join("heat.bin").exists());
        assert!(!root.join("heat.bin.new").exists());
    }

    #[test]
    fn heat_that_a_store_has_in_meta_is_taken_from_there_once() {
        let folder = tempfile::tempdir().unwrap();
        let (root, tier) = (folder.path().join("root"), folder.path().join("hot"));
        let engine = open(&root, &tier);
        heat(&engine, b"k");
        engine.placer().heat.store().unwrap();
        let heat_file = root.join("heat.bin");
        engine.storage().database.put_meta(meta::HEAT, &fs::read(&heat_file).unwrap(), true).unwrap();
        engine.close().unwrap();
        fs::remove_file(&heat_file).unwrap();
        let engine = open(&root, &tier);
        assert!(is_hot(&engine, b"k"));
        assert_eq!(engine.storage().database.get_meta(meta::HEAT).unwrap(), None);
        engine.close().unwrap();
        assert!(is_hot(&open(&root, &tier), b"k"));
    }

    #[test]
    fn damaged_heat_is_dropped_and_the_store_opens() {
        let folder = tempfile::tempdir().unwrap();
        let (root, tier) = (folder.path().join("root"), folder.path().join("hot"));
        let engine = open(&root, &tier);
        heat(&engine, b"k");
        engine.close().unwrap();
        let file = root.join("heat.bin");
        let mut bytes = fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert!(!is_hot(&open(&root, &tier), b"k"));
    }

    #[test]
    fn samples_are_taken_in_whether_or_not_the_mover_has_time() {
        let folder = tempfile::tempdir().unwrap();
        let engine = open(&folder.path().join("root"), &folder.path().join("hot"));
        let heat = &engine.placer().heat;
        for _ in 0..100 {
            heat.record_remote_read(b"k", 100, 0);
        }
        // Asked without `with`, which takes them in itself.
        let now = || heat.environment.clock.monotonic();
        let taken_in = || heat.rates.lock().key_heat(b"k", now()).is_some();
        for _ in 0..6000 {
            if taken_in() {
                return;
            }
            SystemClock::default().sleep(Duration::from_millis(10));
        }
        panic!("the samples of a minute ago are still in their ring");
    }
}
