//! Installing an export into a wiped range. Until it is whole the journal says so, and recovery wipes the range.

use std::path::Path;
use std::sync::Arc;

use rocksdb::WriteBatch;

use super::Replicas;
use super::apply::CallerRecord;
use super::effort::Effort;
use super::manifest::ExportManifest;
use super::stage::StagedExport;
use crate::environment::CrashPoint;
use crate::error::{EngineError, Result};
use crate::format::keys;
use crate::lease::RangeLease;
use crate::mover::journal::JournalEntry;

impl Replicas {
    /// Stages and installs the export in a folder.
    pub(crate) fn install(
        &self,
        lease: &RangeLease,
        folder: &Path,
        meta_records: &[CallerRecord],
    ) -> Result<ExportManifest> {
        let manifest = ExportManifest::read(folder)?;
        self.check_lease(lease, &manifest)?;
        let staged = self.stage_export(folder, manifest, Effort::Full)?;
        self.install_staged(lease, &staged, meta_records)?;
        Ok(staged.manifest)
    }

    fn check_lease(&self, lease: &RangeLease, manifest: &ExportManifest) -> Result<()> {
        self.check_own(lease)?;
        if lease.covers(&manifest.range) {
            return Ok(());
        }
        Err(EngineError::Invalid(format!(
            "the export covers {:?}, but the lease covers {:?}",
            manifest.range,
            lease.range()
        )))
    }

    /// Brings an export into the leased range, which it replaces, with the caller's records, atomically: after a crash
    /// either everything is there or the range is empty and the caller's records are the old ones.
    pub(crate) fn install_staged(
        &self,
        lease: &RangeLease,
        staged: &StagedExport,
        meta_records: &[CallerRecord],
    ) -> Result<()> {
        self.storage.database.check()?;
        self.check_lease(lease, &staged.manifest)?;
        if staged.store.as_ptr() != Arc::as_ptr(&self.locks.leases)
            || !staged.files.iter().all(|file| file.path.exists())
        {
            let why = "the export was staged by another store, or is installed already; stage it again";
            return Err(EngineError::Invalid(why.to_owned()));
        }
        if staged.files.iter().any(|file| file.has_attributes) {
            self.storage.allow_attributes()?;
        }
        let _operation = lease.begin_operation();
        self.locks.fences.admit(lease.range(), true)?;
        let fence = self.locks.fences.raise(&self.locks.stripes, lease.range(), "installed");
        match self.install_fenced(lease, staged, meta_records) {
            Ok(()) => {
                drop(fence);
                self.locks.fences.lift(lease.range());
                self.writer.observer.replaced(lease.range());
                Ok(())
            }
            Err(error) => {
                fence.stay();
                Err(error)
            }
        }
    }

    fn install_fenced(&self, lease: &RangeLease, staged: &StagedExport, meta_records: &[CallerRecord]) -> Result<()> {
        let (range, manifest) = (lease.range(), &staged.manifest);
        let (start, end) = keys::bounds(range);
        self.placer.heat.placement.rules.recheck(range);
        self.storage.buffered.flush(&self.storage.database)?;
        self.mover.journal(lease.generation(), &JournalEntry::Installing { range: range.clone() }, true)?;
        self.storage.environment.pass(CrashPoint::InstallJournaled)?;
        for tier in (0..self.storage.database.tier_count()).rev() {
            let _effect = lease.effect("clearing a range before an install")?;
            // Files that overlap a deletion land above it, and a compaction writes all of them once more.
            if self.storage.database.may_have_records(tier, Some((&start, &end))) {
                self.storage.drop_range(tier, range)?;
            }
        }
        self.reader.row_cache.renew(range);
        self.watches.note_range(range);
        self.writer.loads.note_range(range, manifest.highest_version);
        // Those of one rank do not overlap, and go in together: each ingest flushes the tier and holds up all writers for a moment.
        let groups = staged.files.chunk_by(|left, right| (left.rank, left.tier) == (right.rank, right.tier));
        for (number, files) in groups.enumerate() {
            self.storage.ingest_synced(lease, files[0].tier, files.iter().map(|file| file.path.clone()).collect())?;
            if number == 0 {
                self.storage.environment.pass(CrashPoint::InstallHalfDone)?;
            }
        }
        staged.reservation.release();
        self.storage.stats.loaded.add(manifest.files.iter().map(|file| file.records).sum());
        if let Some(digest) = &staged.heat {
            self.placer.heat.import(digest);
        }
        self.writer.versions.observe(&self.storage.database, manifest.highest_version)?;
        self.storage.quarantine.replace(&self.storage.database, range, &staged.lost)?;
        let mut batch = WriteBatch::default();
        self.stage_records(&mut batch, meta_records);
        self.mover.close_journal(lease, &mut batch)?;
        self.storage.database.write(&batch, &self.storage.database.sync, "finish an install")
    }
}
