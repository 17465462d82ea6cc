//! Reads the rows as they were at a height. Calls block.

use bytes::Bytes;
use prost::Message;
use thermocline_authority_client::{Change, ChangeKind, KeyVersion, is_lost};
use thermocline_engine::{Engine, KeyRange, ScanOptions, Snapshot};
use thermocline_proto::authority::v1::{Fetched, HistoryQuery, Page, Row};

use super::layout::{self, Table};
use crate::error::Result;

// Validators compare answers and pages, so these limits are part of the protocol.
pub(super) const ANSWER_BYTES: usize = 4 << 20;
const PAGE_BYTES: usize = 2 << 20;
const PAGE_ROWS: usize = 4096;

/// Rows never change, and their engine version is the height that wrote them. A view hides the later ones.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(super) engine: &'a Engine,
    pub(super) height: u64,
}

impl View<'_> {
    /// Of the next rows from `cursor`, those written above the height `after`.
    pub(crate) fn page(self, cursor: &[u8], after: u64) -> Result<Page> {
        let (mut page, mut rows, mut bytes) = (Page::default(), 0, 0);
        let snapshot = self.engine.snapshot()?;
        for entry in snapshot.peek_scan(&KeyRange::all().from_key(cursor), ScanOptions::default()) {
            let (key, record) = entry?;
            if record.version > self.height {
                continue;
            }
            if rows == PAGE_ROWS || bytes >= PAGE_BYTES {
                page.next = Bytes::copy_from_slice(&key);
                break;
            }
            rows += 1;
            bytes += key.len() + record.value.len();
            if record.version > after {
                page.rows.push(Row { key, value: record.value.into(), height: record.version });
            }
        }
        Ok(page)
    }

    pub(super) fn contains(self, row: &[u8]) -> Result<bool> {
        Ok(self.engine.peek(row)?.is_some_and(|record| record.version <= self.height))
    }

    pub(super) fn fetch(self, versions: &[KeyVersion]) -> Result<Vec<Fetched>> {
        let values = versions.iter().map(|KeyVersion { key, version }| {
            let Some(row) = self.get(&Table::Versions.row(key, *version))? else { return Ok(Fetched::default()) };
            let change = self.complete(key, Change::decode(row)?)?;
            Ok(Fetched { value: (change.kind() == ChangeKind::Put).then_some(change.value) })
        });
        fill_answer(values)
    }

    pub(super) fn history(self, HistoryQuery { key, max_version, limit }: &HistoryQuery) -> Result<Vec<Change>> {
        let snapshot = self.engine.snapshot()?;
        let rows = self.changes(&snapshot, Table::Versions.up_to(key, *max_version)).take(*limit as usize);
        let versions = fill_answer(rows.map(|change| self.complete(key, change?)))?;
        let deletions = self.range_deletions(&snapshot, key, *max_version, &versions)?;
        let delete =
            |version| Change { kind: ChangeKind::Delete.into(), key: key.clone(), version, ..Change::default() };
        let history = versions.into_iter().zip(deletions).flat_map(|(change, deletion)| {
            deletion.filter(|_| leaves_record(&change)).map(delete).into_iter().chain([change])
        });
        Ok(history.take(*limit as usize).collect())
    }

    /// The version, up to `max_version`, at which a key's last change left it without a record.
    pub(super) fn deleted_at(self, snapshot: &Snapshot<'_>, last: &Change, max_version: u64) -> Result<Option<u64>> {
        if !leaves_record(last) {
            return Ok(Some(last.version));
        }
        Ok(self.range_deletions(snapshot, &last.key, max_version, std::slice::from_ref(last))?.pop().flatten())
    }

    /// For each of a key's versions, newest first: the first range delete that hit it before the next version did.
    fn range_deletions(
        self,
        snapshot: &Snapshot<'_>,
        key: &Bytes,
        max_version: u64,
        versions: &[Change],
    ) -> Result<Vec<Option<u64>>> {
        let mut deletions: Vec<Option<u64>> = vec![None; versions.len()];
        for bucket in layout::buckets(key) {
            // Scans and sweeps come here for every key, and most buckets are empty.
            if snapshot
                .peek_scan(&Table::RangeDeletes.under(bucket), ScanOptions::default())
                .next()
                .transpose()?
                .is_none()
            {
                break;
            }
            for range in self.changes(snapshot, Table::RangeDeletes.up_to(bucket, max_version)) {
                let Change { key: start, end, version, .. } = range?;
                let Err(index) = versions.binary_search_by(|change| version.cmp(&change.version)) else { continue };
                let Some(first) = deletions.get_mut(index) else { break };
                if (start..end).contains(key) && !self.contains(&Table::Kept.row(key, version))? {
                    *first = Some(first.map_or(version, |other| other.min(version)));
                }
            }
        }
        Ok(deletions)
    }

    pub(super) fn changes(self, snapshot: &Snapshot<'_>, rows: KeyRange) -> impl Iterator<Item = Result<Change>> {
        self.rows(snapshot, rows).map(|row| Ok(Change::decode(row?.value)?))
    }

    pub(super) fn first(self, snapshot: &Snapshot<'_>, rows: KeyRange) -> Result<Option<Row>> {
        self.rows(snapshot, rows).next().transpose()
    }

    pub(super) fn rows(self, snapshot: &Snapshot<'_>, rows: KeyRange) -> impl Iterator<Item = Result<Row>> {
        let scan = snapshot.peek_scan(&rows, ScanOptions::default());
        let visible = scan.filter(move |entry| !entry.as_ref().is_ok_and(|(_, record)| record.version > self.height));
        visible.map(|entry| {
            let (key, record) = entry?;
            Ok(Row { key, value: record.value.into(), height: record.version })
        })
    }

    /// Restores the fields that the row leaves out.
    pub(super) fn complete(self, key: &Bytes, mut change: Change) -> Result<Change> {
        if change.value.is_empty() && change.kind() == ChangeKind::Put {
            change.value = self.get(&Table::LargeValues.row(key, change.version))?.unwrap_or_default();
        }
        Ok(Change { key: key.clone(), ..change })
    }

    pub(super) fn get(self, row: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.engine.get(row)?.filter(|record| record.version <= self.height).map(|record| record.value.into()))
    }
}

pub(super) fn leaves_record(change: &Change) -> bool {
    change.kind() == ChangeKind::Put || is_lost(change)
}

fn fill_answer<T: Message>(mut items: impl Iterator<Item = Result<T>>) -> Result<Vec<T>> {
    let (mut answer, mut bytes) = (Vec::new(), 0);
    while bytes < ANSWER_BYTES
        && let Some(item) = items.next().transpose()?
    {
        bytes += item.encoded_len();
        answer.push(item);
    }
    Ok(answer)
}
