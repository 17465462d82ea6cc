//! Upward moves: copies. The source stays, so a snapshot-less reader never misses a key, and the copy may leave again
//! by a bare delete. Copies go up without the log: a lost one is still below.

use bytes::Bytes;
use rocksdb::WriteBatch;

use super::{Interrupts, Moved, Mover, Pace, Part};
use crate::cancel::Cancel;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::guard::Guard;
use crate::lease::RangeLease;
use crate::limits::MAX_TIERS;
use crate::placement::TierRead;
use crate::stats::{MoveKey, MoveReason};
use crate::stripes::{Sequence, StripeIndex, Stripes};
use crate::value::Found;

/// Keys copied up under their stripes at a time.
pub(super) const GROUP: usize = 64;

/// An upward move of a range.
pub(crate) struct Promotion<'a> {
    pub(crate) reason: MoveReason,
    /// `None`: as fast as the target takes it.
    pub(crate) pace: Option<Pace<'a>>,
    pub(crate) cancel: &'a Cancel,
    /// Told after every chunk.
    pub(crate) progress: &'a dyn Fn(Part<'_>),
}

/// A key that may go up, and what its stripe's sequence said before its source was read.
pub(super) struct Rising {
    data_key: Vec<u8>,
    stripe: StripeIndex,
    before: Sequence,
    found: Found,
}

impl Rising {
    /// A value that a user's read fetched.
    pub(super) fn of_read(key: &[u8], read: TierRead<Bytes>) -> Self {
        let TierRead { tier, version, attributes, value, before } = read;
        let found = Found { tier, kind: RecordKind::Value, version, attributes, value };
        Self { data_key: keys::encode(key), stripe: Stripes::of(key), before, found }
    }

    pub(super) fn key(&self) -> &[u8] {
        keys::decode(&self.data_key).unwrap_or(&self.data_key)
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.data_key.len() + self.found.value.len()) as u64
    }
}

impl Mover {
    /// Copies keys into the fastest tier. Keys that are there already, are gone, or are written meanwhile are left.
    pub(crate) fn promote_keys(
        &self,
        user_keys: &[Bytes],
        reason: MoveReason,
        pace: Option<Pace<'_>>,
        interrupts: &Interrupts<'_>,
    ) -> Result<Moved> {
        let mut moved = Moved::default();
        for group in user_keys.chunks(GROUP) {
            self.check_interrupts(interrupts)?;
            self.storage.space.admit_move(0)?;
            let mut rising = Vec::with_capacity(group.len());
            for key in group {
                rising.extend(self.look_up_below(key)?);
            }
            self.throttle(0, rising.iter().map(Rising::bytes).sum(), pace, interrupts)?;
            moved += self.raise_for(reason, rising)?;
        }
        Ok(moved)
    }

    pub(super) fn look_up_below(&self, key: &Bytes) -> Result<Option<Rising>> {
        self.look_up_under(0, key)
    }

    /// The value of a key, if it is in a tier slower than `to`.
    pub(super) fn look_up_under(&self, to: usize, key: &Bytes) -> Result<Option<Rising>> {
        let stripe = Stripes::of(key);
        let before = self.locks.stripes.sequence(stripe);
        let data_key = keys::encode(key);
        if self.is_at_or_above(to, &data_key)? {
            return Ok(None);
        }
        for tier in to + 1..self.storage.database.tier_count() {
            if let Some(found) = self.storage.find_in_tier(tier, &data_key)? {
                let rising = Rising { data_key, stripe, before, found };
                return Ok((rising.found.kind != RecordKind::Tombstone).then_some(rising));
            }
        }
        Ok(None)
    }

    /// Probes downwards like a reader, so that a record that is being demoted is not missed.
    fn is_at_or_above(&self, tier: usize, data_key: &[u8]) -> Result<bool> {
        (0..=tier).try_fold(false, |found, tier| Ok(found || self.storage.header_in_tier(tier, data_key)?.is_some()))
    }

    #[cfg(test)]
    pub(super) fn raise(&self, rising: Vec<Rising>) -> Result<Moved> {
        self.raise_for(MoveReason::Promote, rising)
    }

    /// Copies values into the fastest tier, under their stripes.
    pub(super) fn raise_for(&self, reason: MoveReason, rising: Vec<Rising>) -> Result<Moved> {
        let mut stripes = rising.iter().map(|r| r.stripe).collect();
        let held = Guard::PromoteRecheck.on().then(|| self.locks.stripes.hold(&mut stripes));
        // A flush takes no stripe: what is queued of these keys is written now, so that it is seen below.
        self.storage.buffered.flush_before(&self.storage.database, rising.iter().map(Rising::key))?;
        let moved = self.write_copies(0, &rising, reason)?;
        drop(held);
        self.capacity.note_inflow(moved.bytes);
        Ok(moved)
    }

    /// Copies values into a middle tier. It needs no stripes: a later write stays above it while the lease is held.
    pub(super) fn raise_to_middle(&self, lease: &RangeLease, to: usize, rising: &[Rising]) -> Result<Moved> {
        if self.storage.tiers[to].is_leaving() {
            return Ok(Moved::default());
        }
        let effect = lease.effect("promoting between slower tiers")?;
        let moved = self.write_copies(to, rising, MoveReason::Promote)?;
        drop(effect);
        self.storage.tiers[to].medium_write(&*self.storage.environment.clock, moved.bytes);
        Ok(moved)
    }

    /// Writes clean copies of those values that are still current.
    fn write_copies(&self, to: usize, rising: &[Rising], reason: MoveReason) -> Result<Moved> {
        let mut batch = WriteBatch::default();
        let mut buffer = Vec::new();
        let mut by_source = [Moved::default(); MAX_TIERS];
        for rise in rising {
            if !self.may_rise(to, rise)? {
                continue;
            }
            let Found { version, attributes, value, .. } = &rise.found;
            record::encode_with(RecordKind::CleanCopy, *version, *attributes, value, &mut buffer);
            batch.put_cf(self.storage.database.tier(to), &rise.data_key, &buffer);
            if !Guard::PromoteCopies.on() {
                batch.delete_cf(self.storage.database.tier(rise.found.tier), &rise.data_key);
            }
            self.placer.heat.placement.promoted(to, rise.key());
            by_source[rise.found.tier] += Moved { records: 1, bytes: rise.bytes() };
        }
        if !batch.is_empty() {
            self.storage.database.write(&batch, &self.storage.database.no_wal, "promote keys")?;
        }
        let mut moved = Moved::default();
        for (from, step) in by_source.into_iter().enumerate().filter(|(_, step)| step.records > 0) {
            self.storage.stats.moved(MoveKey { from, to, reason }, step.records, step.bytes);
            moved += step;
        }
        Ok(moved)
    }

    /// Nothing was written to the stripe since the source was read, and `to` and the tiers above it still lack the key.
    fn may_rise(&self, to: usize, rise: &Rising) -> Result<bool> {
        if !Guard::PromoteRecheck.on() {
            return Ok(true);
        }
        let unchanged = rise.before.quiet() && self.locks.stripes.sequence(rise.stripe) == rise.before;
        // A range that is wiped or installed meanwhile: its fence disturbs every stripe when it rises and when it goes.
        let fenced = self.locks.fences.check(rise.key()).is_err();
        Ok(unchanged && !fenced && !self.is_at_or_above(to, &rise.data_key)?)
    }

    /// Copies what the tiers below `to` have of the leased range up to `to`.
    pub(crate) fn promote_range(&self, lease: &RangeLease, to: usize, promotion: &Promotion<'_>) -> Result<Moved> {
        let Promotion { reason, pace, cancel, progress } = *promotion;
        let interrupts = Interrupts { cancel, lease: Some(lease) };
        let mut moved = Moved::default();
        for from in to + 1..self.storage.database.tier_count() {
            let mut rest = Some(lease.range().clone());
            while let Some(range) = rest {
                // Copies into the fastest tier need no lease: without this a range operation would wait for all of them.
                self.check_interrupts(&interrupts)?;
                let chunk = self.chunk(from, &range)?;
                let step = if to == 0 {
                    let keys: Vec<Bytes> = chunk.records.iter().map(|c| Bytes::copy_from_slice(c.user_key())).collect();
                    self.promote_keys(&keys, reason, pace, &interrupts)?
                } else {
                    self.storage.space.admit_move(to)?;
                    self.throttle(to, chunk.bytes, pace, &interrupts)?;
                    self.raise_between(lease, to, from, &chunk.records, reason)?
                };
                progress(Part { from, moved: step, rest: chunk.rest.as_ref() });
                moved += step;
                rest = chunk.rest;
            }
        }
        Ok(moved)
    }

    /// Copies records between slower tiers; the lease keeps everybody else out of both.
    pub(super) fn raise_between(
        &self,
        lease: &RangeLease,
        to: usize,
        from: usize,
        records: &[super::chunk::Candidate],
        reason: MoveReason,
    ) -> Result<Moved> {
        let mut batch = WriteBatch::default();
        let mut buffer = Vec::new();
        let mut moved = Moved::default();
        for candidate in records.iter().filter(|c| c.kind != RecordKind::Tombstone) {
            let mut above = false;
            for tier in to..from {
                above |= self.storage.header_in_tier(tier, &candidate.data_key)?.is_some();
            }
            if !above {
                candidate.encode_as(RecordKind::CleanCopy, &mut buffer);
                batch.put_cf(self.storage.database.tier(to), &candidate.data_key, &buffer);
                moved += Moved { records: 1, bytes: candidate.bytes() };
            }
        }
        if moved.records > 0 {
            let _effect = lease.effect("promoting between slower tiers")?;
            self.storage.database.write(&batch, &self.storage.database.no_wal, "promote between slower tiers")?;
            self.storage.tiers[to].medium_write(&*self.storage.environment.clock, moved.bytes);
            self.storage.stats.moved(MoveKey { from, to, reason }, moved.records, moved.bytes);
        }
        Ok(moved)
    }
}
