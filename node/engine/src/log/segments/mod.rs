//! Recycled segment files in front of the store's RocksDB, so that a batch costs one write and one `fdatasync`.
//!
//! Most entries are purged while they are in a segment, and never reach RocksDB. A *checkpoint* writes the other changes there.
//! It may also *retire* the oldest segments, by copying their live entries. Their files become spares: a sync of overwritten
//! blocks needs no commit of the file system's journal.
//!
//! Only the writer thread uses [`Segments`]. After an error it must not use them again.

mod checkpoint;
pub(super) mod files;
pub(super) mod frame;
mod index;
mod replay;
mod retention;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rocksdb::WriteBatch;

use self::checkpoint::Checkpoint;
use self::files::SegmentReader;
use self::frame::FrameBuilder;
pub(super) use self::index::{Index, Location, LogId};
pub(super) use self::replay::{check_unused, replay};
pub(super) use self::retention::Limits;
use super::batch::Committer;
use super::error::StorageFailure;
use super::format::{Cursor, entry_key};
use crate::synced_mark::SyncedMark;

/// Holds the sequence number of the last synced frame, beside the directory of the segments.
const MARK_FILE: &str = "synced-segments";
const PAGE_BYTES: u64 = 4096;
/// A larger frame buffer is freed after its batch.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
struct Segment {
    first: Cursor,
    file_bytes: u64,
}

pub(super) struct Segments {
    directory: PathBuf,
    // Oldest first.
    full: VecDeque<Segment>,
    active: Segment,
    // Where the next frame goes.
    file: File,
    offset: u64,
    next: Cursor,
    spares: Vec<Segment>,
    mark: SyncedMark,
    checkpoint: Checkpoint,
    buffer: Vec<u8>,
}

impl Segments {
    /// Starts the first segment. Once this returns, builds without segments refuse the store.
    pub(super) fn create(
        directory: &Path,
        next_incarnation: u64,
        database: &Committer,
    ) -> Result<Self, StorageFailure> {
        let first = Cursor { sequence: 1, previous: 0 };
        let mark = SyncedMark::open(&directory.with_file_name(MARK_FILE)).map_err(StorageFailure::Mark)?;
        let mut segments = Self {
            directory: directory.to_owned(),
            full: VecDeque::new(),
            active: Segment { first, file_bytes: 0 },
            file: files::open(directory, first.sequence).map_err(StorageFailure::Mark)?,
            offset: 0,
            next: first,
            spares: Vec::new(),
            mark,
            checkpoint: Checkpoint::new(next_incarnation),
            buffer: Vec::new(),
        };
        segments.write_checkpoint(database)?;
        Ok(segments)
    }

    /// An empty frame with room for about `bytes`.
    pub(super) fn frame(&mut self, bytes: usize) -> FrameBuilder {
        FrameBuilder::new(std::mem::take(&mut self.buffer), bytes + PAGE_BYTES as usize)
    }

    /// Writes, syncs and indexes a frame. Returns whether a segment has become full.
    pub(super) fn append(&mut self, frame: FrameBuilder, index: &Mutex<Index>, limits: Limits) -> io::Result<bool> {
        let (mut bytes, checksum) = frame.finish(self.next.previous)?;
        let (length, full_before) = (bytes.len(), self.full.len());
        if self.offset > 0 && self.offset + length as u64 > limits.segment_bytes {
            self.roll()?;
        }
        let (start, end) = (self.offset, self.offset + length as u64);
        // The kernel would read an uncached page that is overwritten in part, so a page's first write fills it.
        if end > start.next_multiple_of(PAGE_BYTES) {
            bytes.resize((end.next_multiple_of(PAGE_BYTES) - start) as usize, 0);
        }
        self.file.write_all_at(&bytes, start)?;
        self.file.sync_data()?;
        self.mark.write(self.next.sequence)?;

        let segment = self.active.first.sequence;
        self.checkpoint.apply(&mut index.lock(), &bytes[..length], segment, start).map_err(io::Error::other)?;
        self.active.file_bytes = self.active.file_bytes.max(start + bytes.len() as u64);
        self.offset = end;
        self.next = Cursor { sequence: self.next.sequence + 1, previous: checksum };
        if bytes.capacity() <= KEPT_BUFFER_BYTES {
            self.buffer = bytes;
        }
        Ok(self.full.len() > full_before)
    }

    fn roll(&mut self) -> io::Result<()> {
        let spare = self.spares.pop();
        if let Some(spare) = spare {
            fs::rename(self.path(spare.first), self.path(self.next))?;
        }
        self.file = files::open(&self.directory, self.next.sequence)?;
        self.full.push_back(self.active);
        self.active = Segment { first: self.next, file_bytes: spare.map_or(0, |spare| spare.file_bytes) };
        self.offset = 0;
        Ok(())
    }

    fn path(&self, first: Cursor) -> PathBuf {
        files::path(&self.directory, first.sequence)
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.checkpoint.is_due()
    }

    /// Writes a checkpoint that retires nothing.
    pub(super) fn write_checkpoint(&mut self, database: &Committer) -> Result<(), StorageFailure> {
        let mut batch = WriteBatch::default();
        self.checkpoint.drain_into(&mut batch, self.full.front().unwrap_or(&self.active).first);
        database.commit(&batch)
    }

    /// How many segments to retire next, and their live bytes.
    pub(super) fn due(&self, index: &Index, limits: Limits, is_space_short: bool) -> (usize, u64) {
        let full: Vec<_> = self.full.iter().map(|full| (full.file_bytes, index.live(full.first.sequence))).collect();
        retention::due(&full, limits, is_space_short)
    }

    /// Writes a checkpoint that retires the oldest `count` segments. Calls `copied` with the size of each live entry.
    pub(super) fn retire(
        &mut self,
        count: usize,
        index: &Mutex<Index>,
        database: &Committer,
        mut copied: impl FnMut(LogId, usize),
    ) -> Result<(), StorageFailure> {
        let first = self.full.get(count).unwrap_or(&self.active).first;
        let entries = index.lock().entries_before(first.sequence);
        let mut batch = WriteBatch::default();
        self.checkpoint.drain_into(&mut batch, first);
        let mut reader = SegmentReader::new(&self.directory);
        for (position, &(location, id, number)) in entries.iter().enumerate() {
            let upcoming = entries[position + 1..].iter().map(|entry| entry.0);
            // The value keeps its seal, so a corrupt one is still reported when it is read.
            let value = reader.read(location, upcoming).map_err(StorageFailure::Mark)?;
            batch.put(entry_key(id.0, id.1, number), value);
            copied(id, value.len());
        }
        drop(reader);
        database.commit(&batch)?;
        index.lock().retire_before(first.sequence);
        self.spares.extend(self.full.drain(..count));
        Ok(())
    }

    /// Deletes the spares that are oversized or exceed the limit, or all of them if space is short.
    pub(super) fn trim_spares(&mut self, limits: Limits, is_space_short: bool) -> io::Result<()> {
        let mut total = limits.segment_bytes + self.full.iter().map(|full| full.file_bytes).sum::<u64>();
        for spare in std::mem::take(&mut self.spares) {
            let fits = spare.file_bytes <= limits.segment_bytes && total + spare.file_bytes <= limits.total_bytes;
            if fits && !is_space_short {
                total += spare.file_bytes;
                self.spares.push(spare);
            } else {
                fs::remove_file(self.path(spare.first))?;
            }
        }
        Ok(())
    }
}
