//! What a held snapshot reads from: a RocksDB snapshot at first, and one lasting iterator per tier after a spill.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use self_cell::self_cell;

use super::Declared;
use super::cursor::Position;
use crate::error::{EngineError, Result};
use crate::format::record::RecordRef;
use crate::quarantine::Entry;
use crate::range::KeyRange;
use crate::read::Reader;
use crate::read::merge::{RawIterator, TierMerge};
use crate::read::scan::{Reach, Snapshot};
use crate::rocks::TableFile;
use crate::storage::MergeError;
use crate::storage::probe::ALL_TIERS;

struct Sources {
    reader: Arc<Reader>,
    /// The spill file of each tier.
    spills: Vec<OnceLock<Arc<TableFile>>>,
}

enum State<'a> {
    /// Each cursor has its own iterators, which can be closed and reopened. The fields are dropped in this order.
    Attached {
        merges: BTreeMap<u64, TierMerge<'a>>,
        declared: Option<Declared<'a>>,
        snapshot: Snapshot<'a>,
    },
    /// The RocksDB snapshot is released, so no iterator can be reopened. The cursors share them, and `cursor` has used them last.
    Detached {
        merge: TierMerge<'a>,
        cursor: Option<u64>,
    },
    Expired,
}

self_cell!(
    struct Cell {
        owner: Sources,
        #[covariant]
        dependent: State,
    }
);

/// The tiers as they were at one moment.
pub(super) struct View(Cell);

impl View {
    pub(super) fn take(reader: Arc<Reader>) -> Result<Self> {
        let spills = reader.storage.tiers.iter().map(|_| OnceLock::new()).collect();
        let cell = Cell::try_new(Sources { reader, spills }, |sources| {
            let snapshot = sources.reader.snapshot();
            snapshot.map(|snapshot| State::Attached { merges: BTreeMap::new(), declared: None, snapshot })
        });
        cell.map(Self)
    }

    pub(super) fn reader(&self) -> &Arc<Reader> {
        &self.0.borrow_owner().reader
    }

    /// The RocksDB snapshot, until it is released.
    pub(super) fn snapshot(&self) -> Result<&Snapshot<'_>> {
        match self.0.borrow_dependent() {
            State::Attached { snapshot, .. } => Ok(snapshot),
            State::Detached { .. } | State::Expired => Err(EngineError::ScanExpired),
        }
    }

    /// Tells wipes that the RocksDB snapshot reads only this range.
    pub(super) fn declare(&mut self, range: KeyRange) {
        self.0.with_dependent_mut(|sources, state| {
            if let State::Attached { declared, .. } = state {
                *declared = Some(sources.reader.held_ranges.declare(range));
            }
        });
    }

    /// As [`Snapshot::take_lost`], for new cursors.
    pub(super) fn take_lost(&mut self, range: &KeyRange) -> Vec<Entry> {
        self.0.with_dependent_mut(|_, state| match state {
            State::Attached { snapshot, .. } => snapshot.take_lost(range),
            State::Detached { merge, .. } => merge.quarantine_mut().take(range),
            State::Expired => Vec::new(),
        })
    }

    /// As [`TierMerge::next_with`], for the record after a cursor's position.
    pub(super) fn next_with<T>(
        &mut self,
        position: &Position,
        take: impl FnOnce(&[u8], RecordRef<'_>, usize) -> T,
    ) -> Result<Option<T>> {
        self.0.with_dependent_mut(|sources, state| {
            let merge = match state {
                State::Attached { merges, snapshot, .. } => merges
                    .entry(position.cursor)
                    .or_insert_with(|| snapshot.merge(&position.unread(), position.reverse, position.reach)),
                State::Detached { merge, cursor } => {
                    if cursor.replace(position.cursor) != Some(position.cursor) {
                        merge.seek(&position.unread(), position.reverse);
                    }
                    merge
                }
                State::Expired => return Err(EngineError::ScanExpired),
            };
            merge.next_with(take).map_err(|error| match error {
                // The tier itself is not damaged.
                MergeError::Rocks { tier, source, .. } if sources.spills[tier].get().is_some() => {
                    EngineError::Rocks { attempt: "read the spill file of a snapshot", source }
                }
                other => sources.reader.storage.merge_error(other),
            })
        })
    }

    /// Closes the iterators of the chosen cursors, if they can be reopened.
    pub(super) fn close_iterators(&mut self, is_chosen: impl Fn(u64) -> bool) {
        self.0.with_dependent_mut(|_, state| {
            if let State::Attached { merges, .. } = state {
                merges.retain(|cursor, _| !is_chosen(*cursor));
            }
        });
    }

    /// Lends an iterator over one tier, at any position. `range` must reach to the end of the snapshot's range.
    pub(super) fn with_tier<T>(
        &mut self,
        tier: usize,
        range: &KeyRange,
        read: impl FnOnce(&mut RawIterator<'_>) -> Result<T>,
    ) -> Result<T> {
        self.0.with_dependent_mut(|_, state| match state {
            State::Attached { snapshot, .. } => read(&mut snapshot.iterator(tier, range, Reach::Few, ALL_TIERS)),
            State::Detached { merge, cursor } => {
                *cursor = None;
                read(merge.iterator_mut(tier))
            }
            State::Expired => Err(EngineError::ScanExpired),
        })
    }

    /// Reads a tier's part of `range` from a spill file from now on, and releases the RocksDB snapshot.
    pub(super) fn replace_tier(&mut self, tier: usize, range: &KeyRange, spill: Arc<TableFile>) {
        self.0.with_dependent_mut(|sources, state| {
            if let State::Attached { snapshot, .. } = state {
                *state = State::Detached { merge: snapshot.unpositioned_merge(range), cursor: None };
            }
            if let State::Detached { merge, cursor } = state
                && let Some(iterator) = sources.spills[tier].get_or_init(|| spill).iterator(range)
            {
                *cursor = None;
                *merge.iterator_mut(tier) = iterator;
            }
        });
    }

    /// Releases every tier. Further reads fail.
    pub(super) fn expire(&mut self) {
        self.0.with_dependent_mut(|_, state| *state = State::Expired);
    }
}
