//! Computes the effects of a block on a data validator. It is deterministic and writes nothing.

use std::collections::HashSet;

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use thermocline_proto::authority::v1::{Row, WriteBody};

use super::layout::{self, Content};
use super::{Head, View, backup, pruning};
use crate::block::{self, Block};
use crate::error::Result;

/// Every so many blocks, the state hash covers the next page of stored rows. This detects rows that changed after they were written.
const SCRUB_INTERVAL: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(super) rows: Vec<Row>,
    /// The keys of the rows to delete.
    pub(super) dropped: Vec<Bytes>,
    /// Whether each write applied.
    pub(crate) applied: Vec<bool>,
    pub(crate) changes: u64,
}

/// Updates the data of `head`, the block's own head. `before` is the view at the block's parent.
pub(super) fn execute(block: &Block, before: View<'_>, head: &mut Head) -> Result<Effects> {
    let (mut effects, mut written) = (Effects::default(), HashSet::new());
    let row = |key, value| Row { key, value, height: block.height };
    for write in &block.writes {
        let WriteBody { shipment, restore, version_floor, .. } = block::decode_body(write)?;
        let Some(shipment) = shipment else {
            let applied = backup::restore(restore.unwrap_or_default(), version_floor, before, head, &mut effects)?;
            effects.applied.push(applied);
            continue;
        };
        // Positions below the floor are those of another cluster, so only a snapshot can follow them.
        let floor = head.data.version_floor();
        let is_open =
            !head.data.is_restoring() && shipment.through > floor && (shipment.replace || shipment.after >= floor);
        let applies = is_open && head.data.positions.advance(&shipment);
        effects.applied.push(applies);
        if !applies {
            continue;
        }
        effects.changes += shipment.changes.len() as u64;
        for (key, Content { value, large }) in layout::rows(shipment) {
            let key = Bytes::from(key);
            if !before.contains(&key)? && written.insert(key.clone()) {
                effects.rows.push(row(key, value));
                effects.rows.extend(large.map(|(key, value)| row(key.into(), value)));
            }
        }
    }
    if let Some(tick) = block.tick.filter(|_| !head.data.is_restoring()) {
        pruning::step(tick, before, head, &mut effects)?;
    }
    if !effects.dropped.is_empty() {
        head.data.pruning.dropped_at = block.height;
    }
    let mut scrubbed = Vec::new();
    if block.height.is_multiple_of(SCRUB_INTERVAL) {
        let page = before.page(&head.data.scrub_cursor, 0)?;
        (scrubbed, head.data.scrub_cursor) = (page.rows, page.next);
    }
    head.data.state_hash = state_hash(head, effects.rows.iter().chain(&scrubbed), &effects.dropped);
    Ok(effects)
}

/// The head still has the previous state hash, so a divergence shows in every later one.
fn state_hash<'a>(head: &Head, rows: impl Iterator<Item = &'a Row>, dropped: &[Bytes]) -> Bytes {
    let mut hash = Context::new(&SHA256);
    let mut add = |field: &[u8]| {
        hash.update(&(field.len() as u64).to_be_bytes());
        hash.update(field);
    };
    add(&head.encode());
    for row in rows {
        add(&row.key);
        add(&row.value);
        add(&row.height.to_be_bytes());
    }
    for key in dropped {
        add(key);
    }
    Bytes::copy_from_slice(hash.finish().as_ref())
}
