//! The tiers of an open store, and the operations on one tier. [`Storage`] depends on no other component.

mod audit;
mod backlog;
pub(crate) mod buffered;
mod format;
mod ingest;
mod lookup;
pub(crate) mod probe;
mod ranges;
mod suspects;
mod tier_state;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub use audit::AuditReport;
pub(crate) use format::{StoreFormat, copy_identity};
pub(crate) use lookup::MergeError;
pub(crate) use tier_state::TierState;

use self::buffered::Buffered;
use self::suspects::ScrubState;
use crate::environment::Environment;
use crate::error::{EngineError, Result};
use crate::quarantine::Quarantine;
use crate::rocks::Database;
use crate::space::Space;
use crate::stats::Stats;
use crate::tier::lock::FolderLock;

/// The database, its devices and their health.
pub(crate) struct Storage {
    pub(crate) database: Database,
    /// Fastest first; the index is the tier's number everywhere in the engine.
    pub(crate) tiers: Vec<TierState>,
    pub(crate) buffered: Buffered,
    pub(crate) space: Space,
    pub(crate) quarantine: Quarantine,
    pub(crate) scrub: ScrubState,
    pub(crate) format: StoreFormat,
    pub(crate) stats: Stats,
    pub(crate) environment: Environment,
    /// The files that the slowest tier's level 0 may hold beyond its usual limits, during an import.
    pub(crate) extra_level0_files: AtomicU64,
    file_number: AtomicU64,
    closing: AtomicBool,
    // Last, so that the database is closed before its folders are unlocked.
    _folder_locks: Vec<FolderLock>,
}

impl Storage {
    pub(crate) fn new(
        database: Database,
        tiers: Vec<TierState>,
        space: Space,
        quarantine: Quarantine,
        format: StoreFormat,
        environment: Environment,
        folder_locks: Vec<FolderLock>,
    ) -> Self {
        Self {
            database,
            tiers,
            buffered: Buffered::new(environment.clone()),
            space,
            quarantine,
            scrub: ScrubState::default(),
            format,
            stats: Stats::default(),
            environment,
            extra_level0_files: AtomicU64::new(0),
            file_number: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            _folder_locks: folder_locks,
        }
    }

    /// Tells background threads and long operations to stop.
    pub(crate) fn begin_closing(&self) {
        self.closing.store(true, Ordering::SeqCst);
    }

    /// Refuses long work once the store closes, or storage failed: a sync that comes after a failed one proves nothing, so
    /// no copy may be dropped because of it.
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closing.load(Ordering::SeqCst) {
            return Err(EngineError::Cancelled);
        }
        self.database.check()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::SeqCst)
    }

    /// The number of a tier.
    pub(crate) fn tier_named(&self, name: &str) -> Result<usize> {
        self.tiers.iter().position(|t| t.name() == name).ok_or_else(|| {
            let known: Vec<_> = self.tiers.iter().map(TierState::name).collect();
            EngineError::UnknownTier { name: name.to_owned(), known: known.join(", ") }
        })
    }

    /// The tier of a rank, or the nearest slower one, or the slowest.
    pub(crate) fn tier_for_rank(&self, rank: u32) -> usize {
        self.tiers.iter().position(|t| t.identity.rank >= rank).unwrap_or(self.tiers.len() - 1)
    }

    /// Asks the devices for their space; resumes RocksDB when it came back.
    pub(crate) fn refresh_space(&self) {
        let returned = self.space.refresh();
        let stopped = self.database.events.out_of_space.swap(0, Ordering::SeqCst) > 0;
        if (returned || stopped) && self.space.refusing().is_none() {
            match self.database.raw().resume() {
                Ok(()) => tracing::info!("free space is available again; writes resume"),
                Err(error) => {
                    self.database.events.out_of_space.fetch_add(1, Ordering::SeqCst);
                    tracing::warn!(%error, "free space is available again, but RocksDB has not resumed writes yet");
                }
            }
        }
    }

    /// Refuses before anything is started.
    pub(crate) fn admit_write(&self) -> Result<()> {
        self.database.check()?;
        self.admit_undamaged()?;
        self.space.admit_write()
    }

    /// Refuses while damage keeps the fastest tier from being compacted and its level 0 is full.
    pub(crate) fn admit_undamaged(&self) -> Result<()> {
        match self.database.refusing_damage() {
            None => Ok(()),
            Some(detail) => Err(self.tier_damaged("writes are refused", 0, &detail)),
        }
    }

    /// What a damaged tier cannot take.
    pub(crate) fn tier_damaged(&self, refused: &'static str, tier: usize, detail: &str) -> EngineError {
        EngineError::TierDamaged { refused, tier: self.tiers[tier].name().to_owned(), detail: detail.to_owned() }
    }

    /// Whether the policy may move records into a tier, however full it is.
    pub(crate) fn accepts_moves(&self, tier: usize) -> bool {
        !self.space.under_reserve(tier) && !self.is_blocked_by_damage(tier) && !self.tiers[tier].is_leaving()
    }
}
