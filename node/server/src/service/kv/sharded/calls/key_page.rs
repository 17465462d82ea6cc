//! The page of a call that reads several keys. It starts in the row cache, and one storage thread reads the rest.

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, Record};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::DetailedRecord;
use thermocline_shard::operation::{Outcome, detailed, is_expired};

/// A page ends once it has this much.
const PAGE_BYTES: usize = 256 << 10;

/// The records of the first keys, in their order.
#[derive(Default)]
pub(super) struct KeyPage {
    records: Vec<DetailedRecord>,
    bytes: usize,
}

impl KeyPage {
    /// Reads up to the first key that the row cache lacks. Returns whether the page is complete.
    pub(super) fn read_cached(&mut self, engine: &Engine, keys: &[Bytes]) -> bool {
        self.records.reserve(keys.len());
        while let Some(key) = self.next_key(keys) {
            let Some(record) = engine.get_cached(key) else { return false };
            self.push(Some(record));
        }
        true
    }

    /// Completes the page. It may wait for a device.
    pub(super) fn read_stored(&mut self, engine: &Engine, keys: &[Bytes]) -> Result<(), EngineError> {
        while let Some(key) = self.next_key(keys) {
            self.push(engine.get(key)?);
        }
        Ok(())
    }

    fn next_key<'a>(&self, keys: &'a [Bytes]) -> Option<&'a Bytes> {
        keys.get(self.records.len()).filter(|_| self.bytes < PAGE_BYTES)
    }

    fn push(&mut self, record: Option<Record>) {
        let record = record.map(|record| detailed(Bytes::new(), record)).unwrap_or_default();
        self.bytes += record.value.len();
        self.records.push(record);
    }

    /// The outcome at `now_ms`, and the latest expiry among the records that it hides.
    pub(super) fn at(mut self, now_ms: u64) -> (Outcome, u64) {
        let expired = self.records.iter_mut().filter(|record| is_expired(record.expires_at_ms, now_ms));
        let hidden_until_ms = expired.map(|record| std::mem::take(record).expires_at_ms).max().unwrap_or(0);
        (Outcome::Page(wire::Page { records: self.records, ..wire::Page::default() }), hidden_until_ms)
    }
}
