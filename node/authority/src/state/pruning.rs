//! The step of retention that a block with a tick executes. It is deterministic and writes nothing.
//!
//! Versions carry no time, so ticks leave *marks* of the positions. A mark that outlives the retention becomes the *horizon*. A
//! *sweep* then drops, a page per block, the versions that were already overwritten or deleted at the horizon.

use bytes::Bytes;
use prost::Message;
use thermocline_engine::Snapshot;
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_proto::authority::v1::{Change, ChangeKind, Mark, MarkedPositions, Position, Pruning, Row, Tick};

use super::execution::Effects;
use super::layout::{self, Table};
use super::positions::position_of;
use super::{Head, View};
use crate::error::Result;

// These decide which rows a block drops, so they are part of the protocol.
const MARKS_PER_RETENTION: u64 = 4;
const MAX_MARKS: usize = 16;
const SWEEP_KEYS: usize = 1024;
const SWEEP_ROWS: usize = 16 << 10;
const SWEEP_BYTES: usize = 8 << 20;

pub(super) fn mark_row(height: u64) -> Bytes {
    Table::Marks.row(b"", height).into()
}

pub(super) fn step(tick: Tick, before: View<'_>, head: &mut Head, effects: &mut Effects) -> Result<()> {
    let pruning = &mut head.data.pruning;
    // No version is dropped in the block that moves the horizon, so a reader can tell from the head whether it raced with a sweep.
    if pruning.cursor.is_empty() {
        move_horizon(tick, before, pruning, effects)?;
    } else {
        let (snapshot, marked) = (before.engine.snapshot()?, View { height: pruning.oldest_height, ..before });
        let restored_at = head.data.restored.as_ref().map_or(0, |restored| restored.height);
        let mut sweep = Sweep { current: before, marked, restored_at, dropped: Vec::new(), bytes: 0 };
        pruning.cursor = sweep.page(&snapshot, pruning)?.into();
        effects.dropped.append(&mut sweep.dropped);
    }
    mark(tick, before, head, effects)
}

fn move_horizon(tick: Tick, before: View<'_>, pruning: &mut Pruning, effects: &mut Effects) -> Result<()> {
    let expired = pruning.marks.partition_point(|mark| tick.now_ms.saturating_sub(mark.time_ms) >= tick.retention_ms);
    if let Some(&Mark { height, .. }) = pruning.marks[..expired].last() {
        (pruning.horizon, pruning.oldest_height) = (marked_positions(before, height)?, height);
        pruning.cursor = vec![Table::Versions as u8].into();
        effects.dropped.extend(pruning.marks.drain(..expired).map(|mark| mark_row(mark.height)));
    }
    Ok(())
}

/// An idle cell gets no marks, and so no sweeps.
fn mark(tick: Tick, before: View<'_>, head: &mut Head, effects: &mut Effects) -> Result<()> {
    let (pruning, positions, height) = (&mut head.data.pruning, &head.data.positions.0, head.height);
    let is_due = match pruning.marks.last() {
        Some(last) => {
            tick.now_ms.saturating_sub(last.time_ms) > tick.retention_ms / MARKS_PER_RETENTION
                && marked_positions(before, last.height)? != *positions
        }
        None => pruning.horizon != *positions,
    };
    if is_due && pruning.marks.len() < MAX_MARKS {
        let value = MarkedPositions { positions: positions.clone() }.encode_to_vec();
        if value.len() <= MAX_VALUE_BYTES {
            pruning.marks.push(Mark { time_ms: tick.now_ms, height });
            effects.rows.push(Row { key: mark_row(height), value: value.into(), height });
        }
    }
    Ok(())
}

/// A missing row makes the state hash diverge, which starts a rebuild.
fn marked_positions(view: View<'_>, height: u64) -> Result<Vec<Position>> {
    Ok(MarkedPositions::decode(view.get(&mark_row(height))?.unwrap_or_default())?.positions)
}

struct Sweep<'a> {
    current: View<'a>,
    /// At the mark of the horizon.
    marked: View<'a>,
    /// Heights up to this one do not tell in which order rows were shipped.
    restored_at: u64,
    dropped: Vec<Bytes>,
    bytes: usize,
}

impl Sweep<'_> {
    /// Returns the next cursor, which is empty at the end.
    fn page(&mut self, snapshot: &Snapshot<'_>, pruning: &Pruning) -> Result<Vec<u8>> {
        let mut cursor = pruning.cursor.to_vec();
        for _ in 0..SWEEP_KEYS {
            let rest = Table::Versions.under(b"").from_key(&cursor);
            let Some(row) = self.current.first(snapshot, rest)? else { return Ok(Vec::new()) };
            self.bytes += row.value.len();
            // A damaged row is left to the scrub.
            let Ok(Change { key, .. }) = layout::decode_version(&row.key, row.value) else {
                cursor = [&row.key[..], &[0]].concat();
                continue;
            };
            if self.prune(snapshot, &key, position_of(&pruning.horizon, &key))? {
                cursor = Table::Versions.after(&key);
            }
            if self.is_full() {
                break;
            }
        }
        Ok(cursor)
    }

    /// Returns false if the page filled up first. The last version goes last, or an older one would reappear.
    fn prune(&mut self, snapshot: &Snapshot<'_>, key: &[u8], horizon: u64) -> Result<bool> {
        let mut rows = self.marked.rows(snapshot, Table::Versions.up_to(key, horizon)).peekable();
        let Some(last_row) = rows.next().transpose()? else { return Ok(true) };
        let Ok(last) = layout::decode_version(&last_row.key, last_row.value.clone()) else { return Ok(true) };
        let mut deleted_at = self.marked.deleted_at(snapshot, &last, horizon)?;
        // A put that arrived after the range delete above it was missed by a resync's snapshot. Its record still exists.
        let earlier = View { height: last_row.height.saturating_sub(1).max(self.restored_at), ..self.marked };
        if deleted_at.is_some()
            && last.kind() == ChangeKind::Put
            && earlier.deleted_at(snapshot, &last, horizon)?.is_some()
        {
            deleted_at = None;
        }
        let has_garbage = deleted_at.is_some() || rows.peek().is_some();
        if !has_garbage || self.may_be_rolled_back(snapshot, key, deleted_at.unwrap_or(last.version))? {
            return Ok(true);
        }
        for row in rows {
            self.drop_version(key, row?);
            if self.is_full() {
                return Ok(false);
            }
        }
        if deleted_at.is_some() {
            self.drop_version(key, last_row);
        }
        Ok(true)
    }

    /// Whether a resync since a change kept the key without a new version. The rows do not say which version it kept, and after a
    /// forced recovery of the Active layer, a stub can name any.
    fn may_be_rolled_back(&self, snapshot: &Snapshot<'_>, key: &[u8], changed_at: u64) -> Result<bool> {
        match self.current.first(snapshot, Table::Kept.up_to(key, u64::MAX))? {
            Some(kept) if kept.key <= Table::Kept.row(key, changed_at) => {
                Ok(!self.current.brought_version(snapshot, &kept)?)
            }
            _ => Ok(false),
        }
    }

    fn drop_version(&mut self, key: &[u8], row: Row) {
        self.bytes += row.key.len() + row.value.len();
        if let Ok(change) = Change::decode(row.value)
            && change.kind() == ChangeKind::Put
            && change.value.is_empty()
        {
            self.dropped.push(Table::LargeValues.row(key, change.version).into());
        }
        self.dropped.push(Bytes::copy_from_slice(&row.key));
    }

    const fn is_full(&self) -> bool {
        self.dropped.len() >= SWEEP_ROWS || self.bytes >= SWEEP_BYTES
    }
}
