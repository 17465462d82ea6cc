//! Evicting a large part of a range into the next tier: values stream into sorted files, and only keys stay in memory.
//!
//! The protocol is that of `demote.rs`: a record leaves only after its copy is durable. One large file costs the target one
//! ingest and one more file in level 0, where chunks that fit in memory would cost it dozens. [`super::purge`] drops the records.

use std::path::Path;
use std::sync::Arc;

use rocksdb::{Options, ReadOptions, SstFileWriter};

use super::chunk::Candidate;
use super::copy::add_to_file;
use super::demote::Demotion;
use super::{Interrupts, Moved, Mover};
use crate::environment::CrashPoint;
use crate::error::{Result, RocksContext};
use crate::format::{keys, record};
use crate::lease::RangeLease;
use crate::range::KeyRange;
use crate::rocks::{RecordSet, SAMPLE_BYTES};

/// The bytes of records that one file usually takes or passes over.
pub(super) const FILE_BYTES: u64 = 64 << 20;
/// Records between two checks for an interruption.
const CHECK_EVERY: usize = 1024;

/// The records of an eviction that may leave their tier.
#[derive(Debug, Default)]
pub(super) struct Streamed {
    pub(super) records: RecordSet,
    /// Their keys and values, and those of them that had to be written.
    pub(super) bytes: u64,
    pub(super) written: u64,
    /// The part of the leased range that was not reached.
    pub(super) rest: Option<KeyRange>,
    /// The sequence number at which the last of them was read.
    pub(super) read_at: u64,
    /// Set by the caller if the last level has too few cold records to be read.
    pub(super) skips_last_level: bool,
}

/// The part of an eviction that went into one file.
#[derive(Debug, Default)]
struct Pass {
    bytes: u64,
    written: u64,
    rest: Option<KeyRange>,
}

impl Streamed {
    pub(super) const fn moved(&self, records: u64) -> Moved {
        Moved { records, bytes: self.written }
    }
}

impl Mover {
    /// Copies the records that are to leave the leased range into the next tier. `streamed` holds those whose copies are durable,
    /// also after an error. The caller may narrow the range by setting its `rest`.
    pub(super) fn stream_down(
        &self,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        streamed: &mut Streamed,
    ) -> Result<()> {
        streamed.rest.get_or_insert_with(|| lease.range().clone());
        while let Some(range) = streamed.rest.clone()
            && streamed.bytes < demotion.enough
            && streamed.records.memory_bytes() < self.chunk_bytes
        {
            self.check_interrupts(&Interrupts { cancel: demotion.cancel, lease: Some(lease) })?;
            self.storage.space.admit_move(demotion.to)?;
            self.close_abandoned()?;
            let before = streamed.records.len();
            let pass = self.stream_file(lease, demotion, &range, streamed);
            let pass = pass.inspect_err(|_| streamed.records.truncate(before))?;
            streamed.bytes += pass.bytes;
            streamed.written += pass.written;
            streamed.rest = pass.rest;
        }
        Ok(())
    }

    /// Writes one file from the start of `range`, and ingests it.
    fn stream_file(
        &self,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        range: &KeyRange,
        streamed: &mut Streamed,
    ) -> Result<Pass> {
        let file = self.storage.incoming_file(demotion.to, lease.generation());
        let pass = self.write_file(&file, lease, demotion, range, streamed).and_then(|pass| {
            if pass.written > 0 {
                let interrupts = Interrupts { cancel: demotion.cancel, lease: Some(lease) };
                self.throttle(demotion.to, pass.written, demotion.pace, &interrupts)?;
                self.storage.environment.pass(CrashPoint::FileWritten)?;
                self.storage.ingest_synced(lease, demotion.to, vec![file.clone()])?;
            }
            Ok(pass)
        });
        if !matches!(pass, Ok(Pass { written: 1.., .. })) {
            // Opening the store removes the file if this fails too.
            let _ = std::fs::remove_file(&file);
        }
        pass
    }

    fn write_file(
        &self,
        file: &Path,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        range: &KeyRange,
        streamed: &mut Streamed,
    ) -> Result<Pass> {
        let Demotion { from, to, .. } = *demotion;
        let database = &self.storage.database;
        // Without automatic compactions the iterator pins no replaced file, so one eviction can be one file in level 0.
        let is_manual = database.is_manual(from);
        let (most_moved, most_kept) = if is_manual { (2 * FILE_BYTES, u64::MAX) } else { (FILE_BYTES, FILE_BYTES) };
        // A file is paid for when it is complete: at a slow pace it takes about a second.
        let paced = demotion.pace.map_or(most_moved, |pace| pace.rate.clamp(self.chunk_bytes, FILE_BYTES));
        let wanted = paced.min(demotion.enough - streamed.bytes);
        let options = self.file_options(to);
        let mut writer = SstFileWriter::create(&options);
        writer.open(file).attempting("create a file for a slower tier")?;
        let read = if streamed.skips_last_level { database.without_last_level(from) } else { ReadOptions::default() };
        let mut iterator = self.passing_with(from, range, read);
        streamed.read_at = self.storage.database.raw().latest_sequence_number();
        if is_manual {
            // Later writes must not share a file with these records: the purge would carry them into the files of the hot set.
            self.storage.database.start_flush(from)?;
        }
        let (mut pass, mut buffer, mut key_buffer) = (Pass::default(), Vec::new(), Vec::new());
        let (mut kept, mut passed) = (0, 0);
        while let Some((data_key, value)) = iterator.item() {
            let key = keys::decode(data_key).unwrap_or(data_key);
            if pass.bytes >= wanted || kept >= most_kept || streamed.records.memory_bytes() >= self.chunk_bytes {
                pass.rest = Some(range.from_key(key));
                break;
            }
            passed += 1;
            if passed % CHECK_EVERY == 0 {
                self.check_interrupts(&Interrupts { cancel: demotion.cancel, lease: Some(lease) })?;
            }
            let found = record::decode(value).map_err(|error| self.storage.corrupt(from, key, error.to_string()))?;
            let bytes = (data_key.len() + found.payload.len()) as u64;
            if (demotion.keep)(key, found.kind) {
                kept += bytes;
            } else {
                let (kind, version, attributes) = (found.kind, found.version, found.attributes);
                data_key.clone_into(&mut key_buffer);
                let candidate = Candidate { data_key: key_buffer, kind, version, attributes, payload: Vec::new() };
                if let Some(copy_as) = self.plan_copy(demotion, &candidate)? {
                    add_to_file(&mut writer, &candidate, found.payload, copy_as, &mut buffer)?;
                    if pass.written % SAMPLE_BYTES + bytes >= SAMPLE_BYTES {
                        self.storage.database.sample_incoming(to, data_key);
                    }
                    pass.written += bytes;
                }
                key_buffer = candidate.data_key;
                pass.bytes += bytes;
                streamed.records.push(data_key, kind, version);
            }
            iterator.next();
        }
        let near = keys::decode(&key_buffer).unwrap_or_else(|| range.start());
        iterator.status().map_err(|error| self.storage.read_error(from, near, error))?;
        drop(iterator);
        if pass.written > 0 {
            writer.finish().attempting("sync a file for a slower tier")?;
            self.storage.tiers[to].medium_write(&*self.storage.environment.clock, writer.file_size());
        }
        Ok(pass)
    }

    /// A file that lands in level 0 is rewritten by its next compaction.
    fn file_options(&self, to: usize) -> Arc<Options> {
        let is_short_lived = self.storage.database.is_batching(to) && self.storage.database.ingests_into_level0(to);
        if is_short_lived {
            self.storage.database.short_lived_options(to)
        } else {
            self.storage.database.tier_options(to)
        }
    }
}
