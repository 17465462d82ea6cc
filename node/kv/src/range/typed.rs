//! Reads typed records from a snapshot, page by page. It adds no heat, and leaves no iterator open between pages.

use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange, RangeSnapshot, Record, RecordType, ScanOptions};
use thermocline_proto::{device_marker, v1};
use thermocline_shard::operation::is_expired;
use thermocline_structures::portable::{Element, Head, Type};
use thermocline_structures::string;

use super::RangeReader;
use crate::Result;
use crate::visibility::STUBS_PER_FETCH;

pub const COLLECTION_TYPES: [(Type, v1::ValueType); 5] = [
    (Type::Hash, v1::ValueType::Hash),
    (Type::Set, v1::ValueType::Set),
    (Type::SortedSet, v1::ValueType::SortedSet),
    (Type::List, v1::ValueType::List),
    (Type::Stream, v1::ValueType::Stream),
];

/// A page ends once it has read this much.
pub const TYPED_PAGE_BYTES: usize = 256 << 10;
/// The memory of a record or an element besides its bytes.
const OVERHEAD_BYTES: usize = 128;

#[derive(Default)]
pub struct TypedPage {
    pub records: Vec<v1::TypedRecord>,
    /// The index and the version of each record whose value is in the archive.
    pub stubs: Vec<(usize, u64)>,
    /// Includes the records that were skipped, so that a page takes a bounded time.
    read_bytes: usize,
}

impl TypedPage {
    const fn is_full(&self) -> bool {
        self.read_bytes >= TYPED_PAGE_BYTES || self.stubs.len() >= STUBS_PER_FETCH
    }

    fn count(&mut self, key: &[u8], record: &Record) {
        self.read_bytes += key.len() + record.value.len() + OVERHEAD_BYTES;
    }
}

/// A collection whose element records are being read.
struct Unfinished {
    /// `None` for a large string.
    head: Option<Head>,
    /// Its next part, without the elements of records.
    part: v1::TypedRecord,
    prefix_bytes: usize,
    rest: KeyRange,
}

pub struct TypedPages {
    ranges: RangeReader,
    /// Covers the whole shard, because elements can lie beyond the requested range.
    snapshot: RangeSnapshot,
    rest: Option<KeyRange>,
    unfinished: Option<Unfinished>,
    /// Records that had expired by this time are left out.
    clock_ms: u64,
    omit_elements: bool,
    hides_markers: bool,
}

impl RangeReader {
    /// Takes a snapshot. `confirm` then checks that it may be served, and returns the range of the shard.
    pub fn typed(
        self,
        keys: KeyRange,
        clock_ms: u64,
        omit_elements: bool,
        confirm: impl FnOnce() -> Result<KeyRange>,
    ) -> Result<TypedPages> {
        let snapshot = self.engine.hold_snapshot()?;
        let (snapshot, hides_markers) = (snapshot.confine(confirm()?), super::client::hides_markers(&keys));
        let rest = Some(keys);
        Ok(TypedPages { ranges: self, snapshot, rest, unfinished: None, clock_ms, omit_elements, hides_markers })
    }
}

impl TypedPages {
    /// Whether the last page ended inside a collection.
    pub const fn is_inside_collection(&self) -> bool {
        self.unfinished.is_some()
    }

    /// The first key that was not read. `None` after the last one.
    pub fn next_key(&self) -> Option<&[u8]> {
        self.rest.as_ref().map(KeyRange::start)
    }

    pub async fn next(mut self) -> Result<(TypedPage, Self)> {
        self.ranges.clone().bulk(move |_| Ok((self.read()?, self))).await
    }

    fn read(&mut self) -> Result<TypedPage, EngineError> {
        let mut page = TypedPage::default();
        if let Some(collection) = self.unfinished.take() {
            self.unfinished = self.read_elements(collection, &mut page)?;
            return Ok(page);
        }
        let Some(rest) = self.rest.take() else { return Ok(page) };
        for found in self.snapshot.peek_scan(&rest, unlimited()) {
            let (key, record) = found?;
            if page.is_full() || self.unfinished.is_some() {
                self.rest = Some(rest.from_key(&key));
                break;
            }
            self.unfinished = self.add(key, record, &mut page)?;
        }
        Ok(page)
    }

    /// Returns the record's collection if that does not fit into the page.
    fn add(&self, key: Bytes, record: Record, page: &mut TypedPage) -> Result<Option<Unfinished>, EngineError> {
        page.count(&key, &record);
        let attributes = record.value.attributes();
        if is_expired(attributes.expires_at_ms, self.clock_ms) || (self.hides_markers && device_marker::is_marker(&key))
        {
            return Ok(None);
        }
        let typed = v1::TypedRecord { key, expires_at_ms: attributes.expires_at_ms, ..v1::TypedRecord::default() };
        let value = match attributes.record_type {
            RecordType::Element => return Ok(None),
            RecordType::Collection if string::is_head(&record.value) => {
                return self.add_string(typed, &record.value.into(), page);
            }
            RecordType::Collection => return self.add_collection(typed, record.value.into(), page),
            RecordType::Plain => record.value.into(),
            RecordType::Archived => {
                page.stubs.push((page.records.len(), record.version));
                Bytes::new()
            }
        };
        page.records.push(v1::TypedRecord { r#type: v1::ValueType::String.into(), value, ..typed });
        Ok(None)
    }

    /// Adds a sparse string as an ordinary one, and a large string like a collection.
    fn add_string(
        &self,
        mut part: v1::TypedRecord,
        head: &Bytes,
        page: &mut TypedPage,
    ) -> Result<Option<Unfinished>, EngineError> {
        let head = string::Head::decode(head);
        if let Some(value) = head.as_ref().and_then(string::Head::expand) {
            page.read_bytes += value.len();
            part = v1::TypedRecord { r#type: v1::ValueType::String.into(), value, ..part };
        } else if let Some(head) = head
            && let Some(prefix) = head.record_prefix(&part.key)
        {
            part = v1::TypedRecord { r#type: v1::ValueType::LargeString.into(), length: head.element_count(), ..part };
            if !self.omit_elements {
                part.elements.push(api_element(string::portable::first_element(head.length())));
                let (prefix_bytes, rest) = (prefix.len(), KeyRange::prefix(&prefix));
                return self.read_elements(Unfinished { head: None, part, prefix_bytes, rest }, page);
            }
        }
        page.records.push(part);
        Ok(None)
    }

    fn add_collection(
        &self,
        mut part: v1::TypedRecord,
        head: Bytes,
        page: &mut TypedPage,
    ) -> Result<Option<Unfinished>, EngineError> {
        let head = Head::parse(head);
        if let Some(head) = &head {
            part.length = head.element_count().saturating_sub(self.expired_fields(&part.key, head, page)?);
            part.expires_at_ms = head.key_expiry(part.expires_at_ms);
            if part.length == 0 {
                return Ok(None);
            }
            let listed = COLLECTION_TYPES.into_iter().find(|(of, _)| *of == head.of());
            part.set_type(listed.map_or(v1::ValueType::Unspecified, |(_, value_type)| value_type));
        }
        if let Some(head) = head.filter(|_| !self.omit_elements) {
            if let Some(prefix) = head.record_prefix(&part.key) {
                let collection =
                    Unfinished { head: Some(head), part, prefix_bytes: prefix.len(), rest: KeyRange::prefix(&prefix) };
                return self.read_elements(collection, page);
            }
            part.elements = self.live(head.inline_elements()).collect();
            page.read_bytes += part.elements.len() * OVERHEAD_BYTES;
        }
        page.records.push(part);
        Ok(None)
    }

    fn expired_fields(&self, key: &[u8], head: &Head, page: &mut TypedPage) -> Result<u64, EngineError> {
        if !head.has_deadlines() {
            return Ok(0);
        }
        let mut expired = head.inline_elements().iter().filter(|field| field.has_expired(self.clock_ms)).count() as u64;
        if let Some(counts) = head.count_keys(key, self.clock_ms).and_then(|keys| KeyRange::new(keys.start, keys.end)) {
            for found in self.snapshot.peek_scan(&counts, unlimited()) {
                let (key, record) = found?;
                page.count(&key, &record);
                expired += head.expired_count(&key, record.value.into(), self.clock_ms);
            }
        }
        Ok(expired)
    }

    fn live(&self, elements: Vec<Element>) -> impl Iterator<Item = v1::CollectionElement> {
        elements.into_iter().filter(|element| !element.has_expired(self.clock_ms)).map(api_element)
    }

    /// Adds the next part of a collection, with at least one element record if there is one. Expired fields can fill a page without one.
    fn read_elements(
        &self,
        mut collection: Unfinished,
        page: &mut TypedPage,
    ) -> Result<Option<Unfinished>, EngineError> {
        let (mut part, has_deadlines) =
            (collection.part.clone(), collection.head.as_ref().is_some_and(Head::has_deadlines));
        collection.part.elements.clear();
        let mut scan = self.snapshot.peek_scan(&collection.rest, unlimited());
        while let Some((key, record)) = scan.next().transpose()? {
            if let Some(next) = collection.head.as_ref().and_then(|head| head.trimmed_until(&key, &record.value)) {
                scan = self.snapshot.peek_scan(&collection.rest.from_key(&next), unlimited());
                continue;
            }
            if page.is_full() && (has_deadlines || !part.elements.is_empty()) {
                (part.more, collection.rest) = (true, collection.rest.from_key(&key));
                break;
            }
            page.count(&key, &record);
            if record.value.attributes().record_type == RecordType::Element {
                let suffix = key.slice(collection.prefix_bytes..);
                if let Some(head) = &collection.head {
                    part.elements.extend(self.live(head.record_elements(suffix, record.value.into())));
                } else if let Some(element) = string::portable::record_element(&suffix, &record.value) {
                    page.read_bytes += element.value.len().saturating_sub(record.value.len());
                    part.elements.push(api_element(element));
                }
            }
        }
        collection.part.offset += part.elements.len() as u64;
        // After the last live field, only expired ones follow.
        part.more &= !has_deadlines || collection.part.offset < part.length;
        let unfinished = part.more.then_some(collection);
        if !(part.more && part.elements.is_empty()) {
            page.records.push(part);
        }
        Ok(unfinished)
    }
}

/// The stream limits the lifetime of the snapshot.
fn unlimited() -> ScanOptions {
    ScanOptions { max_lifetime: Duration::MAX, ..ScanOptions::default() }
}

fn api_element(Element { name, value, score, expires_at_ms }: Element) -> v1::CollectionElement {
    v1::CollectionElement { name, value, score, expires_at_ms }
}
