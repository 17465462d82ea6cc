//! The mover: the only writer of slower tiers (I4).
//!
//! Every downward move is the same protocol: under the lease of its range, *copy* to the target (a sorted file that is
//! ingested, or a logged batch when it is little), then clear the tiers in between, then *drop* above: by version under
//! the stripes out of the fastest tier, by range under the lease between slower ones. A crash in between leaves copies
//! that the faster tier shadows. A large eviction drops its records in a compaction instead ([`purge`]). Upward moves copy and
//! leave the source.
//!
//! Four kinds of threads use the protocol: the [`promoter`] copies up what reads admitted, an evictor for each tier ([`evict`])
//! keeps it within its size, the reclaimer ([`reclaim`]) frees superseded records, and the [`worker`] demotes by age.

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

pub(crate) use chunk::Candidate;
pub(crate) use copy::CopyAs;
pub(crate) use demote::{Demotion, Lookups};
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
pub use throttle::Backlog;
pub(crate) use throttle::{Bucket, Pace};
pub(crate) use worker::{MoverControl, run_mover};

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::capacity::Capacity;
use crate::error::{EngineError, Result};
use crate::lease::RangeLease;
use crate::locks::Locks;
use crate::placement::Placer;
use crate::read::row_cache::RowCache;
use crate::stats::LiveKeys;
use crate::storage::Storage;

/// Moves records between tiers and reclaims their space.
pub(crate) struct Mover {
    storage: Arc<Storage>,
    locks: Arc<Locks>,
    capacity: Arc<Capacity>,
    placer: Arc<Placer>,
    row_cache: Arc<RowCache>,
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
        row_cache: &Arc<RowCache>,
        memory_bytes: u64,
    ) -> Self {
        let tiers = storage.tiers.len();
        let records: Vec<u64> = (0..tiers).map(|tier| storage.database.estimated_keys(tier)).collect();
        Self {
            storage: Arc::clone(storage),
            locks: Arc::clone(locks),
            capacity: Arc::clone(capacity),
            placer: Arc::clone(placer),
            row_cache: Arc::clone(row_cache),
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

/// Why data moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MoveReason {
    /// Hot keys, by the policy.
    Promote,
    /// Ranges that cooled, by the policy.
    Demote,
    /// A tier over its high watermark.
    Watermark,
    /// Fetched ahead of a run of reads.
    Prefetch,
    /// Asked for.
    Manual,
    /// A tier that is being emptied.
    Drain,
}

impl std::fmt::Display for MoveReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Watermark => "watermark",
            Self::Prefetch => "prefetch",
            Self::Manual => "manual",
            Self::Drain => "drain",
        })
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

/// Asks a move or a scan to end.
#[derive(Debug, Default)]
pub struct Cancel(AtomicBool);

impl Cancel {
    /// Asks; it ends at its next step. A move undoes nothing: what was moved stays moved.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.0.load(Ordering::SeqCst) {
            return Err(EngineError::Cancelled);
        }
        Ok(())
    }
}
