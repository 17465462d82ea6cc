//! Exports the state in pages, and loads them into another cell. Calls block.

use bytes::Bytes;
use thermocline_authority_client::validation::{Invalid, require};
use thermocline_proto::authority::v1::{ExportCursor, ExportPage, ExportedRow, Position, Pruning, Restored, Row};

use super::execution::Effects;
use super::layout::{self, Table};
use super::positions::Positions;
use super::{Head, View, pruning};
use crate::error::Result;

/// Without a cursor, `view` must be that of `head`.
pub(super) fn export(view: View<'_>, head: &Head, cursor: Option<ExportCursor>) -> Result<ExportPage> {
    let mut page = ExportPage::default();
    if cursor.is_none() {
        (page.positions, page.horizon) = (head.data.positions.0.clone(), head.data.pruning.horizon.clone());
    }
    let first = || ExportCursor { source: head.block.to_vec().into(), height: head.height, ..ExportCursor::default() };
    let at = cursor.unwrap_or_else(first);
    let (stored, snapshot) = (view.page(&at.row, 0)?, view.engine.snapshot()?);
    for mut row in stored.rows.into_iter().filter(|row| !Table::Marks.holds(&row.key)) {
        if Table::Kept.holds(&row.key) {
            row.value = vec![u8::from(view.brought_version(&snapshot, &row)?)].into();
        }
        page.rows.push(ExportedRow { key: row.key, value: row.value });
    }
    if !stored.next.is_empty() {
        page.next = Some(ExportCursor { index: at.index.saturating_add(1), row: stored.next, ..at.clone() });
    }
    Ok(ExportPage { at: Some(at), ..page })
}

/// A finalized page has to be applied, so everything that execution relies on is checked first.
pub(crate) fn check_page(page: &ExportPage) -> Result<(), Invalid> {
    let at = page.at.as_ref().filter(|at| at.source.len() == 32);
    let at = at.ok_or_else(|| Invalid("the page does not name its export".to_owned()))?;
    let follows = |next: &ExportCursor| next.source == at.source && at.index.checked_add(1) == Some(next.index);
    require(page.next.as_ref().is_none_or(follows), "the page's `next` does not follow it")?;
    let keys = || page.rows.iter().map(|row| &row.key).chain(page.next.as_ref().map(|next| &next.row));
    require(keys().is_sorted_by(|a, b| a < b) && keys().all(|key| *key >= at.row), "the page's rows are out of order")?;
    for ranges in [&page.positions, &page.horizon] {
        let is_sorted = ranges.iter().all(|one| one.start < one.end) && ranges.is_sorted_by(|a, b| a.end <= b.start);
        require(is_sorted, "the page's positions are out of order")?;
    }
    page.rows.iter().try_for_each(|row| layout::check_row(&row.key, &row.value))
}

/// Returns whether the cell has the page now.
pub(super) fn restore(
    page: ExportPage,
    version_floor: u64,
    before: View<'_>,
    head: &mut Head,
    effects: &mut Effects,
) -> Result<bool> {
    let (at, height, data) = (page.at.unwrap_or_default(), head.height, &mut head.data);
    let version_floor = match data.restored.as_ref().filter(|restored| restored.source == at.source) {
        Some(restored) if restored.next.as_ref() == Some(&at) => restored.version_floor,
        Some(restored) => return Ok(at.index < restored.pages),
        None if at.index > 0 || !effects.rows.is_empty() || has_history(before)? => return Ok(false),
        None => {
            effects.dropped.extend(data.pruning.marks.iter().map(|mark| pruning::mark_row(mark.height)));
            data.pruning =
                Pruning { horizon: copied(&page.horizon), dropped_at: data.pruning.dropped_at, ..Pruning::default() };
            data.positions = Positions(copied(&page.positions));
            version_floor
        }
    };
    let source = Bytes::copy_from_slice(&at.source);
    let next =
        page.next.map(|next| ExportCursor { source: source.clone(), row: Bytes::copy_from_slice(&next.row), ..next });
    data.restored = Some(Restored { source, pages: at.index + 1, next, version_floor, height });
    data.pruning.oldest_height = height;
    effects.rows.extend(page.rows.into_iter().map(|ExportedRow { key, value }| Row { key, value, height }));
    Ok(true)
}

fn has_history(view: View<'_>) -> Result<bool> {
    let snapshot = view.engine.snapshot()?;
    for table in [Table::Versions, Table::LargeValues, Table::RangeDeletes, Table::Kept] {
        if view.first(&snapshot, table.under(b""))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Slices in the head would keep the whole block in memory.
fn copied(ranges: &[Position]) -> Vec<Position> {
    let copy = |one: &Position| Position {
        start: Bytes::copy_from_slice(&one.start),
        end: Bytes::copy_from_slice(&one.end),
        position: one.position,
    };
    ranges.iter().map(copy).collect()
}
