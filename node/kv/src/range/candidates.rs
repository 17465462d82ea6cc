//! Lists clients' keys with their sizes, for key eviction. It adds no heat, and needs no read barrier: the shard's leader checks the
//! version of each key that it deletes.

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, Record, RecordType, ScanOptions};
use thermocline_shard::operation::{detailed, is_expired};
use thermocline_shard::program::entry_of;
use thermocline_structures::field_expiry::key_expiry;
use thermocline_structures::{elements_end, head_of};
use tokio_util::sync::CancellationToken;

use super::RangeReader;
use super::counts::{LiveRecords, is_client_key};
use crate::{Result, incomplete};

/// The keys of a page fit into one log entry.
const PAGE: Limit = Limit { records: 1024, bytes: 8 << 20 };
/// What a sample reads of each part.
const SAMPLE: Limit = Limit { records: 32, bytes: 128 << 10 };

#[derive(Clone, Copy)]
struct Limit {
    records: usize,
    bytes: u64,
}

/// A live string or collection. Stubs are left out, because deleting one frees nothing here, and so are incomplete imports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub key: Bytes,
    pub version: u64,
    /// The keys and values of its records, before compression. Estimated for a large collection.
    pub bytes: u64,
    pub has_ttl: bool,
    pub has_elements: bool,
}

/// The start of a range.
#[derive(Debug, Default)]
pub struct CandidatePage {
    pub candidates: Vec<Candidate>,
    /// The first key that was not read, if the range has one.
    pub unread: Option<Bytes>,
    /// The bytes of all records before that key.
    bytes: u64,
}

impl RangeReader {
    /// Reads the start of a range.
    pub async fn candidates(&self, range: KeyRange, now_ms: u64) -> Result<CandidatePage> {
        self.bulk(move |engine| CandidatePage::read(engine, &range, now_ms, PAGE)).await
    }

    /// Reads a few keys in every `spacing_bytes` of a range. Each comes with the stored bytes that it represents.
    pub async fn sample_candidates(
        &self,
        range: KeyRange,
        spacing_bytes: u64,
        now_ms: u64,
    ) -> Result<Vec<(Candidate, f64)>> {
        self.bulk(move |engine| {
            let (stop, mut sample) = (CancellationToken::new(), Vec::new());
            for (part, part_bytes) in (LiveRecords { engine, now_ms, stop: &stop }).partition(&range, spacing_bytes)? {
                let page = CandidatePage::read(engine, &part, now_ms, SAMPLE)?;
                let scale = part_bytes as f64 / page.bytes.max(1) as f64;
                for candidate in page.candidates {
                    let weight = candidate.bytes as f64 * scale;
                    sample.push((candidate, weight));
                }
            }
            Ok(sample)
        })
        .await
    }
}

impl CandidatePage {
    fn read(engine: &Engine, range: &KeyRange, now_ms: u64, limit: Limit) -> Result<Self, EngineError> {
        let (view, mut page) = (engine.live_view()?, Self::default());
        for (records, found) in view.peek_scan(range, ScanOptions::default()).enumerate() {
            let (key, record) = found?;
            let head = head_of(&key).filter(|_| record.value.attributes().record_type == RecordType::Element);
            let is_full = records >= limit.records || page.bytes >= limit.bytes;
            match head {
                // The rest of a large collection is estimated, and skipped.
                Some(head) if is_full => {
                    let end = elements_end(head);
                    let stored = engine.stored_bytes(&range.from_key(&key).until_key(&end))?;
                    page.add_elements(head, (stored as f64 * engine.fill().compression_ratio) as u64);
                    page.unread = Some(end).filter(|end| range.contains(end));
                    break;
                }
                Some(head) => page.add_elements(head, size(&key, &record)),
                None if is_full => {
                    page.unread = Some(key);
                    break;
                }
                None => page.add_key(&key, &record, now_ms),
            }
        }
        Ok(page)
    }

    fn add_key(&mut self, key: &Bytes, record: &Record, now_ms: u64) {
        let (attributes, bytes) = (record.value.attributes(), size(key, record));
        self.bytes += bytes;
        if matches!(attributes.record_type, RecordType::Plain | RecordType::Collection)
            && !is_expired(attributes.expires_at_ms, now_ms)
            && is_client_key(key)
        {
            // The record of a hash also expires if only its fields have TTLs.
            let deadline_ms = key_expiry(&entry_of(detailed(Bytes::new(), record.clone())));
            if attributes.record_type == RecordType::Collection && incomplete::is_marked(deadline_ms, now_ms) {
                return;
            }
            let has_ttl = deadline_ms != 0;
            // A copy, because the scan's key shares its allocation with values.
            let key = Bytes::copy_from_slice(key);
            self.candidates.push(Candidate { key, version: record.version, bytes, has_ttl, has_elements: false });
        }
    }

    fn add_elements(&mut self, head: &[u8], bytes: u64) {
        self.bytes += bytes;
        if let Ok(index) = self.candidates.binary_search_by(|candidate| candidate.key[..].cmp(head)) {
            self.candidates[index].bytes += bytes;
            self.candidates[index].has_elements = true;
        }
    }
}

fn size(key: &[u8], record: &Record) -> u64 {
    (key.len() + record.value.len()) as u64
}
