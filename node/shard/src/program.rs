//! Runs a Redis program on a shard's records: to evaluate a write, or to answer a query.

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange, ScanOptions, Snapshot};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::{self, DetailedRecord, RecordType};
use thermocline_structures::{Entry, Kind, Records};

use crate::operation::{Change, Outcome, detailed, is_expired, plain};

/// Records as they are stored, including expired ones and stubs.
pub trait RecordSource {
    /// Reads one key.
    ///
    /// # Errors
    /// When storage fails.
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError>;

    /// The first `limit` records of a range, or the last ones in descending order.
    ///
    /// # Errors
    /// When storage fails.
    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError>;
}

impl RecordSource for Snapshot<'_> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        Ok(self.get(key)?.map(|record| detailed(Bytes::copy_from_slice(key), record)))
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        let options = ScanOptions { reverse, limit: Some(limit as u64), ..ScanOptions::default() };
        self.scan(range, options).map(|found| found.map(|(key, record)| detailed(key, record))).collect()
    }
}

/// The result of a program.
#[derive(Debug)]
#[non_exhaustive]
pub struct Ran {
    /// The reply, or the stubs that must be recalled first.
    pub outcome: Outcome,
    /// What the program writes.
    pub changes: Vec<Change>,
    /// The latest expiry among the records that were hidden as expired. 0: there was none.
    pub hidden_until_ms: u64,
    /// The work done, in the steps of [`thermocline_structures::Effects`].
    pub steps: usize,
}

/// Runs a program at `now_ms`, in the shard with this range.
///
/// # Errors
/// When storage fails.
pub fn run(
    program: &wire::Program,
    range: &KeyRange,
    now_ms: u64,
    source: &impl RecordSource,
) -> Result<Ran, EngineError> {
    let mut view = View { source, range, now_ms, hidden_until_ms: 0, records_read: 0 };
    let (outcome, changes, steps) = match thermocline_structures::run(&program.code, now_ms, &mut view) {
        Ok(effects) => {
            (Outcome::Reply(effects.reply), effects.changes.into_iter().map(change_of).collect(), effects.steps)
        }
        Err(Interruption::Stub) => (stubs_among(&program.keys, source)?, Vec::new(), view.records_read),
        Err(Interruption::Storage(error)) => return Err(error),
    };
    Ok(Ran { outcome, changes, hidden_until_ms: view.hidden_until_ms, steps })
}

/// The outcome that lists all stubs among these keys, so that one recall is enough.
pub(crate) fn stubs_among(keys: &[Bytes], source: &impl RecordSource) -> Result<Outcome, EngineError> {
    let mut records = Vec::new();
    for key in keys {
        let stub = source.record(key)?.filter(|record| record.r#type() == RecordType::Archived);
        records.extend(stub.map(|stub| v1::Record { key: stub.key, value: Bytes::new(), version: stub.version }));
    }
    Ok(Outcome::Archived(wire::RecordList { records }))
}

/// A record as programs see it.
#[must_use]
pub fn entry_of(record: DetailedRecord) -> Entry {
    let kind = match record.r#type() {
        RecordType::Plain | RecordType::Archived => Kind::Plain,
        RecordType::Collection => Kind::Collection,
        RecordType::Element => Kind::Element,
    };
    Entry { value: record.value, version: record.version, expires_at_ms: record.expires_at_ms, kind }
}

/// A program's change as the log has it.
#[must_use]
pub fn change_of((key, entry): (Bytes, Option<Entry>)) -> Change {
    let Some(entry) = entry else { return plain(key, None) };
    let record_type = match entry.kind {
        Kind::Plain => RecordType::Plain,
        Kind::Collection => RecordType::Collection,
        Kind::Element => RecordType::Element,
    };
    let expiry = Some(v1::Expiry { ttl_ms: 0, at_ms: entry.expires_at_ms });
    Change { key, value: Some(entry.value), expiry, r#type: record_type.into(), ..Change::default() }
}

enum Interruption {
    Stub,
    Storage(EngineError),
}

/// The live records of one shard. The store also holds other shards, which differ from replica to replica.
struct View<'a, S> {
    source: &'a S,
    range: &'a KeyRange,
    now_ms: u64,
    hidden_until_ms: u64,
    /// Stands in for the steps of a program that a stub interrupts.
    records_read: usize,
}

impl<S: RecordSource> View<'_, S> {
    fn live(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, Interruption> {
        self.records_read += 1;
        if !self.owns(key) {
            return Ok(None);
        }
        match self.source.record(key).map_err(Interruption::Storage)? {
            Some(record) if is_expired(record.expires_at_ms, self.now_ms) => {
                self.hidden_until_ms = self.hidden_until_ms.max(record.expires_at_ms);
                Ok(None)
            }
            found => Ok(found),
        }
    }
}

impl<S: RecordSource> Records for View<'_, S> {
    type Error = Interruption;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Interruption> {
        match self.live(key)? {
            Some(record) if record.r#type() == RecordType::Archived => Err(Interruption::Stub),
            found => Ok(found.map(entry_of)),
        }
    }

    fn metadata(&mut self, key: &[u8]) -> Result<Option<Entry>, Interruption> {
        Ok(self.live(key)?.map(entry_of))
    }

    /// Programs scan only elements, which neither expire nor become stubs.
    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Interruption> {
        let Some(range) = KeyRange::new(start, end).and_then(|range| range.intersection(self.range)) else {
            return Ok(Vec::new());
        };
        let records = self.source.records(&range, reverse, limit).map_err(Interruption::Storage)?;
        self.records_read += records.len();
        Ok(records.into_iter().map(|record| (record.key.clone(), entry_of(record))).collect())
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.range.contains(key)
    }
}
