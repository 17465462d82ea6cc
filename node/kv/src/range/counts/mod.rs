//! Counts a range of the engine, by database. It adds no heat and fills no cache.

mod exact;
mod sampling;
#[cfg(test)]
mod sampling_test;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RecordType, ScanOptions};
use thermocline_proto::replica::v1::RecordCount;
use thermocline_shard::operation::is_expired;
use thermocline_structures::keys;
use tokio_util::sync::CancellationToken;

pub(crate) use self::exact::{Counted, count_step, is_client_key};
use self::sampling::Source;

/// The records that are live at a time.
pub struct LiveRecords<'a> {
    pub engine: &'a Engine,
    pub now_ms: u64,
    pub stop: &'a CancellationToken,
}

impl LiveRecords<'_> {
    pub fn estimate(&self, range: &KeyRange) -> Result<Vec<RecordCount>, EngineError> {
        by_section(range, |section| sampling::estimate(self, section))
    }

    /// Parts of a range that have up to about `max_bytes` stored bytes, each with its bytes.
    pub(super) fn partition(&self, range: &KeyRange, max_bytes: u64) -> Result<Vec<(KeyRange, u64)>, EngineError> {
        sampling::partition(self, range, max_bytes)
    }
}

/// RocksDB's estimate, which reads no record. It takes every stored version, tombstone and element for a key.
pub fn from_metadata(engine: &Engine, range: &KeyRange) -> Result<Vec<RecordCount>, EngineError> {
    by_section(range, |section| {
        let size = engine.range_size(section)?;
        let records = size.records as f64;
        Ok(RecordCount { records, keys: records, bytes: size.bytes() as f64, ..RecordCount::default() })
    })
}

/// Each database is counted by itself, so that a sample of a large one cannot miss a small one.
fn by_section(
    range: &KeyRange,
    count: impl Fn(&KeyRange) -> Result<RecordCount, EngineError>,
) -> Result<Vec<RecordCount>, EngineError> {
    let within = |(database, start, end)| Some((database, KeyRange::new(start, end)?.intersection(range)?));
    let sections = keys::sections().filter_map(within);
    sections.map(|(database, section)| Ok(RecordCount { database: u32::from(database), ..count(&section)? })).collect()
}

impl Source for LiveRecords<'_> {
    fn stored_bytes(&self, range: &KeyRange) -> Result<u64, EngineError> {
        self.engine.stored_bytes(range)
    }

    fn outer_key(&self, range: &KeyRange, last: bool) -> Result<Option<Bytes>, EngineError> {
        self.engine.outer_key(range, last)
    }

    /// Each call has its own iterators, so a long estimate pins no files.
    fn count(&self, range: &KeyRange) -> Result<RecordCount, EngineError> {
        if self.stop.is_cancelled() {
            return Err(EngineError::Cancelled);
        }
        let (view, mut count) = (self.engine.live_view()?, RecordCount::default());
        for found in view.peek_scan(range, ScanOptions::default()) {
            let (key, record) = found?;
            let attributes = record.value.attributes();
            if is_expired(attributes.expires_at_ms, self.now_ms) {
                continue;
            }
            count.records += 1.0;
            count.bytes += (key.len() + record.value.len()) as f64;
            if attributes.record_type != RecordType::Element && is_client_key(&key) {
                count.keys += 1.0;
                count.expiring += f64::from(attributes.expires_at_ms != 0);
                count.total_expiry_ms += attributes.expires_at_ms as f64;
            }
        }
        Ok(count)
    }
}
