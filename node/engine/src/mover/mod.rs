//! The mover: the only writer of slower tiers (I4).
//!
//! Every downward move is the same protocol: under the lease of its range, *copy* to the target (a sorted file that is
//! ingested, or a logged batch when it is little), then clear the tiers in between, then *drop* above: by version under
//! the stripes out of the fastest tier, by range under the lease between slower ones. A crash in between leaves copies
//! that the faster tier shadows. A large eviction drops its records in a compaction instead ([`purge`]). Upward moves copy and
//! leave the source.
//!
//! Five kinds of threads use the protocol: the [`promoter`] copies up what reads admitted, an evictor for each tier ([`evict`])
//! keeps it within its size, the reclaimer ([`reclaim`]) frees superseded records, the [`worker`] demotes by age, and the
//! enforcer ([`enforce`]) carries out tier rules.

#[cfg(test)]
mod backlog_test;
mod bypass;
mod chunk;
#[cfg(test)]
mod clean_copy_test;
mod cold;
mod copy;
mod dead_ranges;
mod deletes;
mod demote;
mod empty;
mod enforce;
mod evict;
mod follow;
mod hand;
mod hint_values;
pub(crate) mod journal;
mod levels;
mod merger;
mod mix;
#[cfg(test)]
mod order_test;
mod pins;
mod progress;
mod promote;
mod promoter;
mod purge;
#[cfg(test)]
mod purge_test;
#[cfg(test)]
pub(crate) mod race_test;
mod reclaim;
#[cfg(test)]
mod round_test;
mod runs;
mod segment;
mod stream;
mod survey;
mod sweep;
mod throttle;
mod traffic;
mod worker;

pub(crate) use demote::{Demotion, Lookups};
pub(crate) use enforce::run_enforcer;
pub(crate) use evict::{Step, run_evictor};
pub use follow::{HintCursor, HintDeltas, HintSource, HintsLeft};
pub use hint_values::HintValues;
pub(crate) use merger::run_merger;
pub use progress::MoveStep;
pub(crate) use progress::{Course, Part};
pub(crate) use promote::Promotion;
pub(crate) use promoter::run_promoter;
pub(crate) use reclaim::{Reclaimer, run_reclaimer};
pub(crate) use sweep::{forget_swept, run_sweep};
pub(crate) use throttle::Pace;
pub(crate) use worker::{MoverControl, run_mover};

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

use crate::bucket::Bucket;
use crate::cancel::Cancel;
use crate::capacity::Capacity;
use crate::error::Result;
use crate::lease::RangeLease;
use crate::locks::Locks;
use crate::placer::Placer;
use crate::read::Reader;
use crate::stats::LiveKeys;
use crate::storage::Storage;

/// Moves records between tiers and reclaims their space.
pub(crate) struct Mover {
    storage: Arc<Storage>,
    locks: Arc<Locks>,
    capacity: Arc<Capacity>,
    placer: Arc<Placer>,
    reader: Arc<Reader>,
    pub(crate) control: MoverControl,
    pub(crate) live_keys: Mutex<LiveKeys>,
    pub(crate) classified_at: Mutex<Option<Duration>>,
    move_budget: Bucket,
    /// Whether an import has written to the slowest tier since the evictor above it last checked.
    has_bypassed: AtomicBool,
    /// The most bytes of records that one move holds in memory.
    chunk_bytes: u64,
}

impl Mover {
    pub(crate) fn new(
        storage: &Arc<Storage>,
        locks: &Arc<Locks>,
        capacity: &Arc<Capacity>,
        placer: &Arc<Placer>,
        reader: &Arc<Reader>,
        memory_bytes: u64,
    ) -> Self {
        let tiers = storage.tiers.len();
        let records: Vec<u64> = (0..tiers).map(|tier| storage.database.estimated_keys(tier)).collect();
        Self {
            storage: Arc::clone(storage),
            locks: Arc::clone(locks),
            capacity: Arc::clone(capacity),
            placer: Arc::clone(placer),
            reader: Arc::clone(reader),
            control: MoverControl::new(tiers),
            live_keys: Mutex::new(LiveKeys::new(&records)),
            classified_at: Mutex::new(None),
            move_budget: Bucket::default(),
            has_bypassed: AtomicBool::new(false),
            chunk_bytes: chunk::chunk_bytes(memory_bytes),
        }
    }

    /// The point reads that have searched a tier: those that it or a slower one answered.
    fn reads_reaching(&self, tier: usize) -> u64 {
        self.storage.tiers[tier..].iter().map(|tier| tier.stats.reads.sum()).sum()
    }

    fn note_classified(&self) {
        *self.classified_at.lock() = Some(self.storage.environment.clock.monotonic());
    }

    /// Ends a move that was cancelled, whose lease was taken, or whose store closes or has failed.
    pub(crate) fn check_interrupts(&self, interrupts: &Interrupts<'_>) -> Result<()> {
        interrupts.cancel.check()?;
        self.storage.check_open()?;
        interrupts.lease.map_or(Ok(()), |lease| lease.effect("moving the next part").map(drop))
    }
}

/// What a move did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moved {
    /// Records that left their tier or got a copy above.
    pub records: u64,
    /// Bytes of keys and values written to the target. Demoting clean copies writes none.
    pub bytes: u64,
}

impl std::ops::AddAssign for Moved {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// What ends a move early, also while it waits.
#[derive(Clone, Copy)]
pub(crate) struct Interrupts<'a> {
    /// Whoever asked for the move.
    pub(crate) cancel: &'a Cancel,
    /// Its lease, where it has one: a range operation may take it.
    pub(crate) lease: Option<&'a RangeLease>,
}
