//! The keys of a consistent export, in key order. It copies the stored records at one cut, then decodes the copy.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, Fuse},
};
use thermocline_backup::{Cluster, Snapshot};
use thermocline_proto::{
    FIRST_OWN_KEY, device_marker,
    v1::{CollectionElement, RecordType, TieredRecord, TypedRecord, ValueType},
};
use thermocline_structures::{
    elements_end,
    portable::{Element, Head},
    string,
};

use super::live_source::{Exported, UNKNOWN_TYPE};
use crate::{
    error::SourceError,
    spool::{Spool, value_type},
};

/// Reads a key range as it was at one instant.
pub struct CutSource {
    snapshot: Snapshot,
    records: Records,
    end: Bytes,
    omit_elements: bool,
    hides_markers: bool,
}

impl CutSource {
    /// Copies `keys`, whose empty end is no bound. `id` must be unique.
    pub async fn open(
        cluster: &Cluster,
        keys: Range<Bytes>,
        omit_elements: bool,
        id: &str,
    ) -> thermocline_backup::Result<Self> {
        let limit = Bytes::from_static(FIRST_OWN_KEY);
        let end = if keys.end.is_empty() { limit } else { keys.end.min(limit) };
        let hides_markers = !device_marker::is_marker_range(&keys.start, &end);
        let stored = keys.start.min(end.clone())..stored_end(&end);
        let snapshot = Box::pin(Snapshot::take(cluster, vec![stored.clone()], id)).await?;
        Ok(Self { records: Records::of(&snapshot, stored), snapshot, end, omit_elements, hides_markers })
    }

    /// The next key, or `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Exported>, SourceError> {
        while let Some(record) = self.records.next_if(|record| record.key < self.end).await? {
            let of = record.r#type();
            let TieredRecord { key, value, expires_at_ms, .. } = record;
            let is_expired = (1..=self.snapshot.time_ms()).contains(&expires_at_ms);
            if of == RecordType::Element || is_expired || (self.hides_markers && device_marker::is_marker(&key)) {
                continue;
            }
            let typed = TypedRecord { key, expires_at_ms, ..TypedRecord::default() };
            if of == RecordType::Collection && string::is_head(&value) {
                return self.string(typed, &value).await.map(Some);
            }
            if of == RecordType::Collection {
                match self.collection(typed, value).await? {
                    None => continue,
                    found => return Ok(found),
                }
            }
            return Ok(Some(Exported::Record(TypedRecord { r#type: ValueType::String.into(), value, ..typed })));
        }
        Ok(None)
    }

    async fn string(&mut self, mut typed: TypedRecord, head: &Bytes) -> Result<Exported, SourceError> {
        let head = string::Head::decode(head);
        if let Some(value) = head.as_ref().and_then(string::Head::expand) {
            return Ok(Exported::Record(TypedRecord { r#type: ValueType::String.into(), value, ..typed }));
        }
        let Some((prefix, head)) = head.and_then(|head| head.record_prefix(&typed.key).zip(Some(head))) else {
            return Ok(Exported::Unreadable { key: typed.key, reason: UNKNOWN_TYPE });
        };
        typed.set_type(ValueType::LargeString);
        if self.omit_elements {
            return Ok(Exported::Record(typed));
        }
        let mut spool = Spool::new(typed)?;
        append_live(&mut spool, vec![string::portable::first_element(head.length())], self.snapshot.time_ms())?;
        let decode =
            |suffix: Bytes, value: Bytes| string::portable::record_element(&suffix, &value).into_iter().collect();
        self.read_elements(&prefix, decode, &mut spool).await?;
        Ok(Exported::collection(spool, head.element_count()))
    }

    /// `None` for a hash whose fields have all expired.
    async fn collection(&mut self, mut typed: TypedRecord, head: Bytes) -> Result<Option<Exported>, SourceError> {
        let Some(head) = Head::parse(head) else {
            return Ok(Some(Exported::Unreadable { key: typed.key, reason: UNKNOWN_TYPE }));
        };
        typed.set_type(value_type(head.of()));
        typed.expires_at_ms = head.key_expiry(typed.expires_at_ms);
        if self.omit_elements {
            return Ok(Some(Exported::Record(typed)));
        }
        let mut spool = Spool::new(typed)?;
        let expired = match head.record_prefix(&spool.head().key) {
            Some(prefix) => {
                self.read_elements(&prefix, |suffix, value| head.record_elements(suffix, value), &mut spool).await?
            }
            None => append_live(&mut spool, head.inline_elements(), self.snapshot.time_ms())?,
        };
        let length = head.element_count().saturating_sub(expired);
        Ok((length > 0).then(|| Exported::collection(spool, length)))
    }

    /// `decode` takes the key of a record after the prefix, and its value. Returns the number of expired fields, which it leaves out.
    async fn read_elements(
        &mut self,
        prefix: &Bytes,
        decode: impl Fn(Bytes, Bytes) -> Vec<Element>,
        spool: &mut Spool,
    ) -> Result<u64, SourceError> {
        let (now_ms, mut expired) = (self.snapshot.time_ms(), 0);
        while self.records.next_if(|record| is_element(record) && record.key < *prefix).await?.is_some() {}
        // Elements normally follow their head. If another key lies between, a second reader fetches them.
        let is_apart = self.records.peek().await?.is_some_and(|record| record.key < *prefix);
        let mut second = is_apart.then(|| Records::of(&self.snapshot, prefix.clone()..elements_end(&spool.head().key)));
        let records = second.as_mut().unwrap_or(&mut self.records);
        while let Some(record) = records.next_if(|record| is_element(record) && record.key.starts_with(prefix)).await? {
            expired += append_live(spool, decode(record.key.slice(prefix.len()..), record.value), now_ms)?;
        }
        Ok(expired)
    }
}

/// Stored records with lookahead.
struct Records {
    batches: Fuse<BoxStream<'static, thermocline_backup::Result<Vec<TieredRecord>>>>,
    batch: VecDeque<TieredRecord>,
}

impl Records {
    fn of(snapshot: &Snapshot, keys: Range<Bytes>) -> Self {
        Self { batches: snapshot.records(keys).fuse(), batch: VecDeque::new() }
    }

    async fn peek(&mut self) -> Result<Option<&TieredRecord>, SourceError> {
        while self.batch.is_empty() {
            let Some(batch) = self.batches.try_next().await? else { break };
            self.batch = batch.into();
        }
        Ok(self.batch.front())
    }

    async fn next_if(
        &mut self,
        wanted: impl FnOnce(&TieredRecord) -> bool,
    ) -> Result<Option<TieredRecord>, SourceError> {
        let is_wanted = self.peek().await?.is_some_and(wanted);
        Ok(if is_wanted { self.batch.pop_front() } else { None })
    }
}

/// The end of the records of all keys before `end`. The elements of a key that is a prefix of `end` can lie beyond it.
fn stored_end(end: &Bytes) -> Bytes {
    (1..end.len()).map(|length| elements_end(&end[..length])).fold(end.clone(), Ord::max)
}

fn is_element(record: &TieredRecord) -> bool {
    record.r#type() == RecordType::Element
}

/// Returns the number of expired fields, which it leaves out.
fn append_live(spool: &mut Spool, mut elements: Vec<Element>, now_ms: u64) -> std::io::Result<u64> {
    let expired = elements.extract_if(.., |element| element.has_expired(now_ms)).count() as u64;
    let convert =
        |Element { name, value, score, expires_at_ms }| CollectionElement { name, value, score, expires_at_ms };
    spool.append(&elements.into_iter().map(convert).collect::<Vec<_>>()).map(|()| expired)
}
