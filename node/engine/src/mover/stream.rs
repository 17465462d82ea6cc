//! Demoting a large part of a range as one file: values stream from the source tier into it, and only keys stay in memory.
//!
//! The protocol is that of `demote.rs`. One large file costs the target one ingest and one more file in level 0, where chunks
//! that fit in memory would cost it dozens.

use std::path::Path;

use rocksdb::SstFileWriter;

use super::Interrupts;
use super::chunk::{Candidate, Chunk};
use super::copy::add_to_file;
use super::demote::Demotion;
use crate::engine::Inner;
use crate::environment::CrashPoint;
use crate::error::{Result, RocksContext};
use crate::format::{keys, record};
use crate::lease::RangeLease;
use crate::range::KeyRange;

/// The most bytes of records that one file takes or passes over.
const FILE_BYTES: u64 = 64 << 20;
/// The memory of a remembered record beside its key.
const RECORD_MEMORY: u64 = 96;
/// Records between two checks for an interruption.
const CHECK_EVERY: usize = 1024;

impl Inner {
    /// Copies up to `wanted` bytes from the start of `range` to the next slower tier. Returns the records that may
    /// leave now, without their values, and the bytes written.
    pub(super) fn stream_down(
        &self,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        range: &KeyRange,
        wanted: u64,
    ) -> Result<(Chunk, u64)> {
        let file = self.incoming_file(demotion.to, lease.generation());
        // A file is paid for when it is complete: at a slow pace it takes about a second.
        let paced = demotion.pace.map_or(FILE_BYTES, |pace| pace.rate.clamp(self.chunk_bytes, FILE_BYTES));
        let streamed = self.stream_to(&file, lease, demotion, range, wanted.min(paced)).and_then(|(chunk, written)| {
            if written > 0 {
                let interrupts = Interrupts { cancel: demotion.cancel, lease: Some(lease) };
                self.throttle(demotion.to, chunk.bytes, demotion.pace, &interrupts)?;
                self.environment.pass(CrashPoint::FileWritten)?;
                self.ingest_synced(lease, demotion.to, vec![file.clone()])?;
            }
            Ok((chunk, written))
        });
        if !matches!(streamed, Ok((_, 1..))) {
            // Opening the store removes the file if this fails too.
            let _ = std::fs::remove_file(&file);
        }
        streamed
    }

    fn stream_to(
        &self,
        file: &Path,
        lease: &RangeLease,
        demotion: &Demotion<'_>,
        range: &KeyRange,
        wanted: u64,
    ) -> Result<(Chunk, u64)> {
        let Demotion { from, to, .. } = *demotion;
        let options = self.database.tier_options(to);
        let mut writer = SstFileWriter::create(&options);
        writer.open(file).attempting("create a file for a slower tier")?;
        let mut chunk = Chunk { records: Vec::new(), covered: range.clone(), rest: None, bytes: 0, keeps_some: false };
        let (mut iterator, mut buffer) = (self.passing(from, range), Vec::new());
        let (mut written, mut kept, mut memory, mut passed) = (0, 0, 0, 0);
        while let Some((data_key, value)) = iterator.item() {
            let key = keys::decode(data_key).unwrap_or(data_key);
            if chunk.bytes >= wanted || kept >= FILE_BYTES || memory >= self.chunk_bytes {
                (chunk.covered, chunk.rest) = (range.until_key(key), Some(range.from_key(key)));
                break;
            }
            passed += 1;
            if passed % CHECK_EVERY == 0 {
                self.check_interrupts(&Interrupts { cancel: demotion.cancel, lease: Some(lease) })?;
            }
            let found = record::decode(value).map_err(|error| self.corrupt(from, key, error.to_string()))?;
            let bytes = (data_key.len() + found.payload.len()) as u64;
            if (demotion.keep)(key, found.kind) {
                chunk.keeps_some = true;
                kept += bytes;
            } else {
                let (kind, version) = (found.kind, found.version);
                let candidate = Candidate { data_key: data_key.to_vec(), kind, version, payload: Vec::new() };
                if let Some(copy_as) = self.plan_copy(demotion, &candidate, bytes)? {
                    add_to_file(&mut writer, &candidate, found.payload, copy_as, &mut buffer)?;
                    written += bytes;
                }
                chunk.bytes += bytes;
                memory += RECORD_MEMORY + data_key.len() as u64;
                chunk.records.push(candidate);
            }
            iterator.next();
        }
        let near = chunk.records.last().map_or_else(|| range.start(), Candidate::user_key);
        iterator.status().map_err(|error| self.read_error(from, near, error))?;
        drop(iterator);
        if written > 0 {
            writer.finish().attempting("sync a file for a slower tier")?;
            self.tiers[to].medium_write(&*self.environment.clock, writer.file_size());
        }
        Ok((chunk, written))
    }
}
