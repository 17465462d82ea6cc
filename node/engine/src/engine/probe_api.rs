//! The reads of the request core, which are internal to Thermocline. See [`crate::storage::probe`] for `reach`.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::error::Result;
use crate::heat::{AccessEvent, HeatWindow};
use crate::range::KeyRange;
use crate::storage::probe::Probe;
use crate::value::Record;

#[doc(hidden)]
impl Engine {
    /// The number of tiers.
    #[must_use]
    pub fn tier_count(&self) -> usize {
        self.components.storage.database.tier_count()
    }

    /// The name of the tier at a position.
    #[must_use]
    pub fn tier_name(&self, position: usize) -> Option<&str> {
        Some(self.components.storage.tiers.get(position)?.name())
    }

    /// Starts to collect sampled accesses. Returns `None` if too many windows are open.
    #[must_use]
    pub fn open_heat_window(&self) -> Option<HeatWindow> {
        self.components.placer.heat.open_window()
    }

    /// A bounded sample of the accesses since the window opened.
    #[must_use]
    pub fn close_heat_window(&self, window: HeatWindow) -> Vec<AccessEvent> {
        self.components.placer.heat.close_window(window)
    }

    /// As [`get`](Self::get), using only the devices of the `reach` fastest tiers. Only a complete read is counted and adds heat.
    ///
    /// # Errors
    /// When the key is not allowed or its tier cannot be read.
    pub fn probe(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        self.components.reader.probe(key, reach)
    }

    /// As [`probe`](Self::probe), but is not counted, adds no heat and does not fill the row cache.
    ///
    /// # Errors
    /// When the key is not allowed or its tier cannot be read.
    pub fn probe_unheated(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        self.components.reader.probe_unheated(key, reach)
    }

    /// The record, if the row cache has it. A miss is not counted.
    #[must_use]
    pub fn probe_row_cache(&self, key: &[u8], heats: bool) -> Option<Record> {
        self.components.reader.probe_row_cache(key, heats)
    }

    /// Reads a key that the row cache lacks, with one lookup in each tier. It uses the fastest tier's device, and asks `admit` on
    /// reaching each slower tier. `admit` must not block.
    ///
    /// # Errors
    /// When the key is not allowed or its tier cannot be read.
    pub fn probe_gated(
        &self,
        key: &[u8],
        heats: bool,
        admit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Probe<Option<Record>>> {
        self.components.reader.probe_gated(key, heats, admit)
    }

    /// Reads a record of a slower tier into the row cache, unless too few such records get used. It adds no heat.
    ///
    /// # Errors
    /// When the key is not allowed or its tier cannot be read.
    pub fn prefetch(&self, key: &[u8], reach: usize) -> Result<Probe<()>> {
        self.components.reader.prefetch_requested(key, reach)
    }

    /// Adds the heat of a read that another replica has served in place of `tier`. The key's next local read may promote it.
    pub fn note_remote_read(&self, key: &[u8], value_bytes: usize, tier: usize) {
        self.components.placer.heat.record_remote_read(key, value_bytes, tier);
    }

    /// The bytes of [`range_size`](Self::range_size), without caching the estimate. It reads only indexes.
    ///
    /// # Errors
    /// When an index cannot be read.
    pub fn stored_bytes(&self, range: &KeyRange) -> Result<u64> {
        self.components.reader.stored_bytes(range)
    }

    /// The first or the last stored key of a range, which may be a tombstone's. It adds no heat.
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn outer_key(&self, range: &KeyRange, last: bool) -> Result<Option<Bytes>> {
        self.components.reader.outer_key(range, last)
    }

    /// Gives tier placement the number of live records that this store serves reads of. 0 if it is unknown.
    pub fn set_live_records(&self, records: u64) {
        self.components.placer.live_records.store(records, Ordering::Relaxed);
    }

    /// A directory on the slowest tier's device for snapshots that are being received. The caller creates and empties it.
    #[must_use]
    pub fn arriving_directory(&self) -> PathBuf {
        let tiers = &self.components.storage.tiers;
        tiers[tiers.len() - 1].layout.arriving()
    }

    /// Whether the slowest tier's device has free space above its reserve.
    #[must_use]
    pub fn slowest_device_has_room(&self) -> bool {
        let storage = &self.components.storage;
        storage.space.admit_move(storage.tiers.len() - 1).is_ok()
    }

    /// A logical time to compare [`last_written`](Self::last_written) with.
    #[must_use]
    pub fn write_stamp(&self) -> u64 {
        self.components.locks.stripes.write_stamp()
    }

    /// If this is at most an earlier [`write_stamp`](Self::write_stamp), the key has not changed since that stamp was taken.
    ///
    /// Writes of other keys in its stripe raise it too; tier moves do not. It is `u64::MAX` during a write.
    #[must_use]
    pub fn last_written(&self, key: &[u8]) -> u64 {
        self.components.locks.last_written(key)
    }
}
