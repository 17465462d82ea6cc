//! Answers the queries of clients. Calls block.

use prost::Message;
use thermocline_authority_client::validation::MAX_VERSIONS;
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{Answer, Gap, HistoryQuery, ScanPage, ScanQuery};
use thermocline_proto::v1::RecordType;

use super::head::Data;
use super::layout::{self, Table};
use super::positions::position_of;
use super::view::{ANSWER_BYTES, leaves_record};
use super::{Head, State, View, backup};
use crate::error::Result;

/// The height that a query reads, if `head` is the current one.
pub(crate) fn height_of(query: &Kind, head: &Head) -> u64 {
    match query {
        Kind::Scan(query) if query.height > 0 => query.height,
        Kind::Export(query) => query.cursor.as_ref().map_or(head.height, |cursor| cursor.height),
        _ => head.height,
    }
}

impl State {
    /// The query's height must not be above `head`.
    pub(crate) fn answer(&self, head: &Head, query: &Kind) -> Result<Answer> {
        let (view, data, mut answer) = (self.view(height_of(query, head)), &head.data, Answer::default());
        match query {
            Kind::Positions(range) => {
                answer.positions = data.positions.cover(&range.start, &range.end);
                answer.version_floor = data.version_floor();
            }
            Kind::Fetch(query) => answer.values = view.fetch(&query.versions)?,
            Kind::History(query) => answer = history(view, data, query)?,
            Kind::Scan(_) if view.height < data.pruning.oldest_height => {
                answer.oldest_height = data.pruning.oldest_height
            }
            Kind::Scan(query) => answer.scan = Some(scan(view, query)?),
            Kind::Export(query) => {
                let page = backup::export(view, head, query.cursor.clone())?;
                if self.has_all_rows_of(view.height) {
                    answer.export = Some(page);
                } else {
                    answer.oldest_height = data.pruning.dropped_at;
                }
            }
        }
        Ok(answer)
    }
}

/// A history ends with the record that the key had at the horizon, however far the sweep has come.
fn history(view: View<'_>, data: &Data, query: &HistoryQuery) -> Result<Answer> {
    let horizon = position_of(&data.pruning.horizon, &query.key);
    let mut history = view.history(&HistoryQuery { max_version: query.max_version.max(horizon), ..query.clone() })?;
    let mut pruned_below = 0;
    if horizon > 0 {
        let mut older = history.split_off(history.partition_point(|change| change.version > horizon)).into_iter();
        if let Some(record) = older.next().filter(leaves_record) {
            pruned_below = record.version;
            history.extend(Some(record).filter(|record| record.version <= query.max_version));
        } else if history.is_empty() {
            pruned_below = horizon;
        }
    }
    let oldest = history.last().map_or(0, |change| change.version);
    let mut gaps = view.gaps(&query.key, oldest.max(horizon), query.max_version)?;
    // The range has had no resync since a restore, so the gap has no end yet.
    let position = position_of(&data.positions.0, &query.key);
    if position < data.version_floor().min(query.max_version) {
        gaps.insert(0, Gap { after: position, before: u64::MAX });
    }
    // A client that does not know `pruned_below` must not conclude that the key had no record.
    if query.max_version < pruned_below {
        gaps.push(Gap { after: 0, before: pruned_below });
    }
    Ok(Answer { history, gaps, pruned_below, ..Answer::default() })
}

/// Deleted keys count towards the limits, which therefore bound the work.
fn scan(view: View<'_>, ScanQuery { start, end, limit, cursor, .. }: &ScanQuery) -> Result<ScanPage> {
    let (snapshot, mut page) = (view.engine.snapshot()?, ScanPage { height: view.height, ..ScanPage::default() });
    let (mut cursor, mut keys, mut bytes) = (cursor.to_vec(), 0, 0);
    while let Some(rest) = Table::Versions.between(start, end, &cursor)
        && let Some(row) = view.first(&snapshot, rest)?
    {
        if page.records.len() == *limit as usize || keys == MAX_VERSIONS || bytes >= ANSWER_BYTES {
            page.next = cursor.into();
            break;
        }
        keys += 1;
        let last = layout::decode_version(&row.key, row.value)?;
        let key = last.key.clone();
        cursor = Table::Versions.after(&key);
        let is_wanted = *start <= key && (end.is_empty() || key < *end) && last.r#type() != RecordType::Element;
        if is_wanted && view.deleted_at(&snapshot, &last, u64::MAX)?.is_none() {
            let record = view.complete(&key, last)?;
            bytes += record.encoded_len();
            page.records.push(record);
        } else {
            bytes += last.encoded_len();
        }
    }
    Ok(page)
}
