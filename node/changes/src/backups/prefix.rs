//! Counts and deletes the keys whose names have a prefix, in every Redis database.

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_kv::{Result, Store};
use thermocline_proto::device_marker;
use thermocline_proto::v1::RecordType;
use thermocline_structures::keys::{self, DATABASES};
use thermocline_structures::{elements_end, head_of};

const PAGE_RECORDS: usize = 1000;

/// Counts only the stored keys `within` some disjoint ranges, and stops at `limit`.
pub(super) async fn count(store: &Store, prefix: &[u8], within: &[KeyRange], limit: u64) -> Result<u64> {
    let parts: Vec<Scan> =
        scans(prefix).iter().flat_map(|scan| within.iter().map(|range| scan.within(range))).collect();
    let mut found = 0;
    for mut scan in parts {
        while let Some(page) = scan.next_page(store, prefix).await? {
            found += page.iter().filter(|key| !device_marker::is_marker(key)).count() as u64;
            if found >= limit {
                return Ok(limit);
            }
        }
    }
    Ok(found)
}

pub(super) async fn delete(store: &Store, prefix: &[u8]) -> Result<()> {
    if prefix.is_empty() {
        store.delete_range(b"", b"").await?;
        return Ok(());
    }
    for mut scan in scans(prefix) {
        if keys::is_hashed(&scan.start) {
            while let Some(page) = scan.next_page(store, prefix).await? {
                for key in page {
                    // The key, its elements and its name record.
                    let end = [key.as_ref(), &[u8::MAX]].concat();
                    store.delete_range(&key, &end).await?;
                }
            }
        } else if !store.scan(&scan.start, &scan.end, false, 1, true).await?.is_empty() {
            store.delete_range(&scan.start, &scan.end).await?;
        }
    }
    Ok(())
}

fn scans(prefix: &[u8]) -> Vec<Scan> {
    (0..DATABASES).flat_map(|database| keys::ranges(database, prefix)).map(|(start, end)| Scan { start, end }).collect()
}

/// The unread part of a key range.
struct Scan {
    start: Bytes,
    end: Bytes,
}

impl Scan {
    fn within(&self, range: &KeyRange) -> Self {
        let end = range.end().map_or(&self.end[..], |end| end.min(&self.end[..]));
        Self { start: Bytes::copy_from_slice(range.start().max(&self.start[..])), end: Bytes::copy_from_slice(end) }
    }

    /// The stored keys of the matching names among the next records; `None` at the end.
    async fn next_page(&mut self, store: &Store, prefix: &[u8]) -> Result<Option<Vec<Bytes>>> {
        if self.start >= self.end {
            return Ok(None);
        }
        let mut records = store.scan(&self.start, &self.end, false, PAGE_RECORDS, true).await?;
        let Some(last) = records.last() else { return Ok(None) };
        self.start = match head_of(&last.key).filter(|_| last.r#type() == RecordType::Element) {
            Some(head) => elements_end(head),
            None => [last.key.as_ref(), &[0]].concat().into(),
        };
        records.retain(|record| record.r#type() != RecordType::Element);
        let mut page = Vec::new();
        for record in records {
            let matches = match keys::name_record(&record.key) {
                Some(name) => store.peek(name).await?.is_some_and(|name| name.value.starts_with(prefix)),
                None => !keys::is_hashed(&record.key),
            };
            if matches {
                page.push(record.key);
            }
        }
        Ok(Some(page))
    }
}
