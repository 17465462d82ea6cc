//! The latest frames in memory. The oldest frame of the node is evicted first, so a shard without writes loses no history.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::frame::{Excerpt, Extent};

/// The memory of a frame's queue entries and allocation.
const FRAME_OVERHEAD: usize = 128;
/// A closed run is charged its largest size, which also bounds the number of runs that a lookup passes.
const RUN_OVERHEAD: usize = 8 << 10;
/// Bounds the time for which a reader holds the lock that writers need.
const EXCERPT_FRAMES: usize = 256;
const EXCERPT_BYTES: usize = 1 << 20;

pub(super) type RunId = u64;

/// Consecutive frames of one key range.
struct Run {
    extent: Extent,
    /// Those with changes, and the last position of each.
    frames: VecDeque<(u64, Bytes)>,
}

pub(super) struct Buffer {
    runs: BTreeMap<RunId, Run>,
    next_run: RunId,
    /// The size of each frame, oldest first. A closed run has one more entry for itself.
    charges: VecDeque<(RunId, usize)>,
    bytes: usize,
    limit: usize,
}

impl Buffer {
    pub(super) const fn new(limit: usize) -> Self {
        Self { runs: BTreeMap::new(), next_run: 0, charges: VecDeque::new(), bytes: 0, limit }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn open(&mut self, extent: Extent) -> RunId {
        self.next_run += 1;
        self.runs.insert(self.next_run, Run { extent, frames: VecDeque::new() });
        self.next_run
    }

    pub(super) fn append(&mut self, id: RunId, through: u64, frame: Bytes) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        run.extent.through = through;
        if !frame.is_empty() {
            let bytes = frame.len() + FRAME_OVERHEAD;
            run.frames.push_back((through, frame));
            self.charge(id, bytes);
        }
    }

    pub(super) fn close(&mut self, id: RunId) {
        self.charge(id, RUN_OVERHEAD);
    }

    /// A frame stays until `limit` bytes follow it, so consumers can also read one that is larger than the limit.
    fn charge(&mut self, id: RunId, bytes: usize) {
        self.charges.push_back((id, bytes));
        self.bytes += bytes;
        while let Some(&(oldest, bytes)) = self.charges.front().filter(|(_, bytes)| self.bytes - bytes >= self.limit) {
            self.charges.pop_front();
            self.bytes -= bytes;
            self.evict(oldest);
        }
    }

    fn evict(&mut self, id: RunId) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        let Some((through, _)) = run.frames.pop_front() else {
            self.runs.remove(&id);
            return;
        };
        run.extent.after = through;
        if run.frames.len() < run.frames.capacity() / 4 {
            run.frames.shrink_to(2 * run.frames.len());
        }
    }

    pub(super) fn find(&self, key: &[u8], after: u64) -> Option<Excerpt> {
        let Run { extent, frames } = self.runs.values().rev().find(|run| run.extent.continues(key, after))?;
        let mut excerpt = Excerpt { end: extent.span.end.clone(), through: extent.through, frames: Vec::new() };
        let mut bytes = 0;
        for (through, frame) in frames.range(frames.partition_point(|(through, _)| *through <= after)..) {
            excerpt.frames.push(frame.clone());
            bytes += frame.len();
            if excerpt.frames.len() == EXCERPT_FRAMES || bytes >= EXCERPT_BYTES {
                excerpt.through = *through;
                break;
            }
        }
        Some(excerpt)
    }
}
