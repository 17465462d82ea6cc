//! Reads the start of a range and separates garbage from live records. It adds no heat.

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, Record, RecordType, ScanOptions, Snapshot};
use thermocline_shard::operation::{detailed, is_expired};
use thermocline_shard::program::entry_of;
use thermocline_structures::{Entry, generation_prefix, head_of, is_orphan};

use super::segment::{MAX_DELAY_MS, SWEEP_WEIGHT, Segment};

/// The cost of seeking past the elements of a live collection.
const SEEK_WEIGHT: u64 = 16;

/// Keys with their versions.
pub(crate) type Garbage = Vec<(Bytes, u64)>;

#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) expired: Garbage,
    pub(crate) orphans: Garbage,
    /// The collections with live elements.
    pub(super) heads: Vec<Bytes>,
    /// The first key that was not read, if the range has one.
    pub(crate) unread: Option<Bytes>,
    pub(super) records: u64,
    weight: u64,
    live_weight: u64,
    /// Expiries and weights of live records.
    expiring: Vec<(u64, u64)>,
}

impl Survey {
    /// Reads up to [`SWEEP_WEIGHT`] of `range`, which lies in `shard`.
    pub(crate) fn take(engine: &Engine, shard: &KeyRange, range: &KeyRange, now_ms: u64) -> Result<Self, EngineError> {
        let snapshot = engine.snapshot()?;
        let (mut survey, mut heads) = (Self::default(), Heads::new(&snapshot));
        let mut scan = snapshot.peek_scan(range, ScanOptions::default());
        while let Some((key, record)) = scan.next().transpose()? {
            if survey.weight >= SWEEP_WEIGHT {
                survey.unread = Some(key);
                break;
            }
            survey.records += 1;
            survey.weight += weight(&key, &record);
            let is_element = record.value.attributes().record_type == RecordType::Element;
            let Some(head_key) = head_of(&key).filter(|head| is_element && shard.contains(head)) else {
                survey.add_record(key, &record, now_ms);
                continue;
            };
            // An expired head still counts here. Only the log decides that it is gone, and that delete causes another sweep.
            let head = heads.get(head_key)?;
            if is_orphan(&key, head) {
                survey.orphans.push((key, record.version));
                continue;
            }
            survey.add_collection(key.slice_ref(head_key), head.map_or(0, |head| head.expires_at_ms));
            let generation = generation_prefix(&key).map_or_else(|| KeyRange::single(&key), KeyRange::prefix);
            let Some(next) = generation.end().filter(|next| range.contains(next)) else { break };
            scan = snapshot.peek_scan(&range.from_key(next), ScanOptions::default());
        }
        Ok(survey)
    }

    fn add_record(&mut self, key: Bytes, record: &Record, now_ms: u64) {
        let (expires_at_ms, weight) = (record.value.attributes().expires_at_ms, weight(&key, record));
        if is_expired(expires_at_ms, now_ms) {
            self.expired.push((key, record.version));
        } else {
            self.live_weight += weight;
            self.expiring.extend((expires_at_ms != 0).then_some((expires_at_ms, weight)));
        }
    }

    fn add_collection(&mut self, head: Bytes, expires_at_ms: u64) {
        self.heads.push(head);
        self.weight += SEEK_WEIGHT;
        self.live_weight += SEEK_WEIGHT;
        self.expiring.extend((expires_at_ms != 0).then_some((expires_at_ms, SWEEP_WEIGHT)));
    }

    /// The summary of the records that remain.
    pub(super) fn segment(&self, now_ms: u64) -> Segment {
        let mut segment = Segment::of(self.live_weight, self.expiring.clone());
        // The schedule may forget a head, and a reclaim skips keys that a transaction has locked.
        if !(self.heads.is_empty() && self.expired.is_empty() && self.orphans.is_empty()) {
            segment.sweep_by(now_ms.saturating_add(MAX_DELAY_MS));
        }
        segment
    }
}

/// The elements that are orphans now too.
pub(crate) fn still_orphans(engine: &Engine, elements: Garbage) -> Result<Garbage, EngineError> {
    let snapshot = engine.snapshot()?;
    let (mut heads, mut orphans) = (Heads::new(&snapshot), Vec::new());
    for (key, version) in elements {
        if let Some(head) = head_of(&key)
            && is_orphan(&key, heads.get(head)?)
        {
            orphans.push((key, version));
        }
    }
    Ok(orphans)
}

fn weight(key: &[u8], record: &Record) -> u64 {
    1 + (key.len() + record.value.len()) as u64 / 1024
}

/// Looks up the head of consecutive elements once.
struct Heads<'a> {
    snapshot: &'a Snapshot<'a>,
    key: Bytes,
    entry: Option<Entry>,
}

impl<'a> Heads<'a> {
    const fn new(snapshot: &'a Snapshot<'a>) -> Self {
        Self { snapshot, key: Bytes::new(), entry: None }
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<&Entry>, EngineError> {
        if self.key != key {
            self.key = Bytes::copy_from_slice(key);
            self.entry = self.snapshot.get(key)?.map(|record| entry_of(detailed(Bytes::new(), record)));
        }
        Ok(self.entry.as_ref())
    }
}
