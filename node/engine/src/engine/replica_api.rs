//! The seam for replicas: what a replicated shard asks of its store.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use super::api::PATIENCE;
use crate::batch::{RecordChange, WriteOutcome, check_key};
use crate::error::Result;
use crate::lease::{Holder, RangeLease};
use crate::options::Durability;
use crate::range::KeyRange;
use crate::read::held::HeldSnapshot;
use crate::replica::{
    ApplyBatch, ApplyEntry, CallerRecord, Effort, ExportManifest, LogicalHash, Patch, SalvagedPage, StagedExport,
    TieredRecord,
};
use crate::value::Record;
use crate::write::observer::WriteObserver;

impl Engine {
    /// Applies replicated entries and the caller's own records, atomically.
    ///
    /// # Errors
    /// When versions do not ascend, the range is fenced, or writes are refused.
    pub fn apply(&self, batch: &ApplyBatch, durability: Durability) -> Result<Vec<WriteOutcome>> {
        self.apply_with(&batch.entries, |_| batch.meta.clone(), durability)
    }

    /// As [`apply`](Self::apply), with records that depend on what came of the entries: `records` is called once, when that is
    /// known and nothing is written yet.
    ///
    /// # Errors
    /// As there.
    pub fn apply_with(
        &self,
        entries: &[ApplyEntry],
        records: impl FnOnce(&[WriteOutcome]) -> Vec<CallerRecord>,
        durability: Durability,
    ) -> Result<Vec<WriteOutcome>> {
        self.components.replicas.apply(entries, records, durability)
    }

    /// Applies changes in order, with the caller's own records, as one atomic WAL batch. Deletes and stubs add no heat.
    ///
    /// The first record with attributes raises the store to on-disk format version 2.
    ///
    /// # Errors
    /// When a key, value or version is not allowed, the range is fenced, or storage fails. Nothing is written then.
    pub fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<()> {
        self.components.replicas.apply_changes(changes, records)
    }

    /// As [`apply_changes`](Self::apply_changes). The changes at the ascending positions `bulk` may go directly to the slowest tier.
    /// If that is all of them, a crash may keep the changes without the caller's records, so the batch must be safe to replay.
    /// Internal to Thermocline.
    ///
    /// # Errors
    /// As [`apply_changes`](Self::apply_changes).
    #[doc(hidden)]
    pub fn apply_with_bulk(&self, changes: &[RecordChange], bulk: &[usize], records: &[CallerRecord]) -> Result<()> {
        self.components.replicas.apply_with_bulk(changes, bulk, records)
    }

    /// As [`get`](Self::get), but adds no heat and bypasses the row cache.
    ///
    /// # Errors
    /// When the key is not allowed or its tier cannot be read.
    pub fn peek(&self, key: &[u8]) -> Result<Option<Record>> {
        check_key(key)?;
        self.components.reader.read_tiers(key)
    }

    /// Deletes a range from all tiers in one WAL batch of bounded size. Open snapshots keep their view, and a background thread
    /// frees the space. A tier move in the range may end with [`LeaseLost`](crate::EngineError::LeaseLost).
    ///
    /// As with [`apply`](Self::apply), the caller orders all writes to the range.
    ///
    /// # Errors
    /// When the range is fenced or storage fails.
    pub fn delete_range(&self, range: &KeyRange) -> Result<()> {
        self.delete_range_with(range, &[])
    }

    /// As [`delete_range`](Self::delete_range), with the caller's own records in the same batch.
    ///
    /// # Errors
    /// As there.
    pub fn delete_range_with(&self, range: &KeyRange, records: &[CallerRecord]) -> Result<()> {
        self.components.replicas.delete_range(range, records)
    }

    /// Reports all later writes to `observer`. It must not own the engine, or the store never closes.
    ///
    /// # Errors
    /// When the store already has an observer.
    pub fn observe_writes(&self, observer: Arc<dyn WriteObserver>) -> Result<()> {
        self.components.writer.observer.set(observer)
    }

    /// Inserts records directly into the tiers of their ranks, or the nearest ones with room. A key that exists keeps its value.
    ///
    /// It is not atomic, but repeating it with the same version completes it. As with [`apply`](Self::apply), the caller orders
    /// all writes to these keys, and `version` is above those of earlier ones.
    ///
    /// # Errors
    /// When the keys do not ascend, a record is too large, the range is fenced, or storage fails.
    pub fn load(&self, records: &[TieredRecord], version: u64) -> Result<()> {
        self.components.replicas.load(records, version)
    }

    /// One of the caller's own records.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn caller_meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.components.replicas.caller_meta(key)
    }

    /// All of the caller's own records whose keys begin with `prefix`, in the order of their keys.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn caller_records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        self.components.replicas.caller_records(prefix)
    }

    /// Takes a range for a wipe or an install; the mover leaves it.
    ///
    /// # Errors
    /// When another range operation holds it.
    pub fn lease_range(&self, range: &KeyRange) -> Result<RangeLease> {
        self.components.locks.leases.acquire(&self.components.storage.database, range, Holder::RangeOperation, PATIENCE)
    }

    /// Removes the leased range from every tier.
    ///
    /// # Errors
    /// When the lease is another store's, or storage fails; the journal then finishes it when the store opens next.
    pub fn wipe(&self, lease: &RangeLease) -> Result<()> {
        self.components.replicas.wipe(lease)
    }

    /// Writes what a range holds into a new folder: SST files of plain values with tier hints, and its heat.
    ///
    /// # Errors
    /// When the folder exists or cannot be written.
    pub fn export(&self, range: &KeyRange, folder: &Path) -> Result<ExportManifest> {
        self.snapshot()?.export(range, folder)
    }

    /// The store as it is now, for an [`Export`](crate::Export) or a hash that takes its time. The store's folders are in use until
    /// it is dropped.
    ///
    /// # Errors
    /// When buffered writes cannot be written first.
    pub fn hold_snapshot(&self) -> Result<HeldSnapshot> {
        HeldSnapshot::take(Arc::clone(&self.components.reader))
    }

    /// Replaces the leased range by an export, with the caller's records, atomically.
    ///
    /// # Errors
    /// When the lease is another store's, the export is damaged, or the range is a part of one whose wipe or install
    /// failed: nothing was changed then. When storage fails; the range is then empty once the store opens next.
    pub fn install(&self, lease: &RangeLease, folder: &Path, meta: &[CallerRecord]) -> Result<ExportManifest> {
        self.components.replicas.install(lease, folder, meta)
    }

    /// The first part of an [`install`](Self::install), which takes long and changes nothing: brings the files of an export to the
    /// devices of their tiers, and checks them.
    ///
    /// # Errors
    /// Where a device has no room for them, or the export is damaged.
    pub fn stage(&self, folder: &Path, effort: Effort) -> Result<StagedExport> {
        self.components.replicas.stage_export(folder, ExportManifest::read(folder)?, effort)
    }

    /// The second part of an [`install`](Self::install).
    ///
    /// # Errors
    /// As there, and where the export was staged by another store or is installed already.
    pub fn install_staged(&self, lease: &RangeLease, export: &StagedExport, meta: &[CallerRecord]) -> Result<()> {
        self.components.replicas.install_staged(lease, export, meta)
    }

    /// The first records of a range that this store can vouch for, for another replica's [`Patch`]. Internal to Thermocline.
    ///
    /// # Errors
    /// When a block cannot be read that is not in quarantine yet.
    #[doc(hidden)]
    pub fn salvage(&self, range: &KeyRange) -> Result<SalvagedPage> {
        self.components.replicas.salvage(range)
    }

    /// Starts to repair a lost range. [`Patch`] gives the protocol. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn begin_patch(&self, range: KeyRange) -> Patch {
        self.components.replicas.begin_patch(range)
    }

    /// Repairs the start of the patch's range from another replica's page, and returns the rest of it. Internal to Thermocline.
    ///
    /// # Errors
    /// When the page is of another range, the range has changed too much since the patch began, or storage fails.
    #[doc(hidden)]
    pub fn apply_patch(&self, patch: Patch, page: SalvagedPage) -> Result<Option<KeyRange>> {
        self.components.replicas.apply_patch(patch, page)
    }

    /// The hash of what a range holds, whatever tier it is in.
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn logical_hash(&self, range: &KeyRange) -> Result<LogicalHash> {
        self.components.reader.snapshot()?.logical_hash(range)
    }

    /// How hot a range is and its hottest keys, to be told to its other replicas: those that are not read learn from it what
    /// belongs to their fastest tier. At most about a mebibyte.
    #[must_use]
    pub fn heat_digest(&self, range: &KeyRange) -> Vec<u8> {
        self.components.placer.heat.told(range)
    }

    /// Takes in what [`heat_digest`](Self::heat_digest) said elsewhere, where it knows of more heat; once or again. What cannot be
    /// read is left out with a warning.
    pub fn take_heat(&self, digest: &[u8]) {
        self.components.placer.heat.import(digest);
    }

    /// The last version that survives a power loss for certain, as of the last [`sync`](Self::sync).
    #[must_use]
    pub fn synced_version(&self) -> u64 {
        self.components.writer.synced_version.load(std::sync::atomic::Ordering::SeqCst)
    }
}
