//! Runs a Redis program on a shard's records: to evaluate a write, or to answer a query.
//!
//! A *dynamic* program, such as a script, may use keys that it has not declared. A run reports those, and stops at one of another shard.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange, ScanOptions, Snapshot};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::{self, DetailedRecord, RecordType};
use thermocline_structures::{Entry, Kind, Output, Records, head_of, is_dynamic, with_failed_watch};

use crate::operation::{Change, Outcome, detailed, is_expired, plain};

/// Starts the reply that names a key of another shard. No reply of a program starts with it.
const FOREIGN_KEY_TAG: u8 = 1;
/// The same for the reply that names a key which needs staging.
const STAGING_TAG: u8 = 2;
/// The memory of the undeclared keys that a program uses, counting [`KEY_OVERHEAD_BYTES`] for each.
const MAX_UNDECLARED_BYTES: usize = 32 << 20;
const KEY_OVERHEAD_BYTES: usize = 192;
const TOO_MANY_KEYS: &str = "ERR the command uses more than 32 MiB of undeclared keys; nothing was written";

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

    /// Announces that a script will keep the thread busy.
    ///
    /// # Errors
    /// When the run has to start over on another thread.
    fn before_long_work(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// A program relies on a hash's field that expires at this time.
    #[doc(hidden)]
    fn note_deadline(&self, _at_ms: u64) {}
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
    /// The latest expiry among the records and hash fields that were hidden as expired. 0: there was none.
    pub hidden_until_ms: u64,
    /// The work done, in the steps of [`thermocline_structures::Effects`].
    pub steps: usize,
    /// The keys that it used without declaring them. Its result is valid only if no write to them came between.
    pub undeclared: Vec<Bytes>,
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
    let keys = is_dynamic(&program.code).then(|| UsedKeys::new(&program.keys));
    let mut view = View { source, range, now_ms, hidden_until_ms: 0, records_read: 0, keys };
    let result = thermocline_structures::run(&program.code, now_ms, &mut view);
    let View { hidden_until_ms, records_read, keys, .. } = view;
    let result = result.and_then(|effects| {
        let undeclared = keys.map(|keys| keys.into_undeclared(&effects.changes, range)).transpose()?;
        Ok((effects, undeclared.unwrap_or_default()))
    });
    let outcome = match result {
        Ok((effects, undeclared)) => {
            let (outcome, steps) = (Outcome::Reply(effects.reply), effects.steps);
            let changes = effects.changes.into_iter().map(change_of).collect();
            return Ok(Ran { outcome, changes, hidden_until_ms, steps, undeclared });
        }
        Err(Interruption::Stub(key)) if program.keys.contains(&key) => stubs_among(&program.keys, source)?,
        Err(Interruption::Stub(key)) => stubs_among(&[key], source)?,
        Err(Interruption::ForeignKey(key)) => Outcome::Reply([&[FOREIGN_KEY_TAG], &key[..]].concat().into()),
        Err(Interruption::Staging(key)) => staging_request(&key),
        Err(Interruption::TooManyKeys) => Outcome::Reply(Output::refused(TOO_MANY_KEYS)),
        Err(Interruption::Storage(error)) => return Err(error),
    };
    Ok(Ran { outcome, changes: Vec::new(), hidden_until_ms, steps: records_read, undeclared: Vec::new() })
}

/// The code to run for a program. It aborts if one of the program's watch tokens `is_stale`, as after any change to a watched key.
#[doc(hidden)]
pub fn checked_code(program: &wire::Program, is_stale: impl Fn(&wire::WatchToken) -> bool) -> Bytes {
    let stale = program.watches.iter().find(|watch| is_stale(watch));
    stale.map_or_else(|| program.code.clone(), |watch| with_failed_watch(&program.code, &watch.key))
}

/// The key of another shard at which a dynamic program has stopped without effect.
#[doc(hidden)]
#[must_use]
pub fn foreign_key(outcome: &Outcome) -> Option<Bytes> {
    let Outcome::Reply(reply) = outcome else { return None };
    (reply.first() == Some(&FOREIGN_KEY_TAG)).then(|| reply.slice(1..))
}

/// The outcome of a program that has stopped without effect, because it can go on only under a renewed lock on `key`.
#[doc(hidden)]
#[must_use]
pub fn staging_request(key: &[u8]) -> Outcome {
    Outcome::Reply([&[STAGING_TAG], key].concat().into())
}

/// The key of a [`staging_request`].
#[doc(hidden)]
#[must_use]
pub fn staging_key(outcome: &Outcome) -> Option<Bytes> {
    let Outcome::Reply(reply) = outcome else { return None };
    (reply.first() == Some(&STAGING_TAG)).then(|| reply.slice(1..))
}

/// The outcome that lists all stubs among these keys, so that one recall is enough.
pub(crate) fn stubs_among(keys: &[Bytes], source: &impl RecordSource) -> Result<Outcome, EngineError> {
    let mut records = Vec::new();
    for key in keys {
        let stub = source.record(key)?.filter(|record| record.r#type() == RecordType::Archived);
        records.extend(stub.map(|stub| v1::Record { key: stub.key, value: Bytes::new(), version: stub.version }));
    }
    Ok(Outcome::Archived(wire::RecordList { records, orphans: false }))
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
    Stub(Bytes),
    ForeignKey(Bytes),
    Staging(Bytes),
    TooManyKeys,
    Storage(EngineError),
}

/// The keys that a dynamic program uses. The head of a collection stands for its elements.
#[derive(Default)]
struct UsedKeys<'a> {
    declared: BTreeSet<&'a [u8]>,
    undeclared: BTreeSet<Bytes>,
    undeclared_bytes: usize,
    /// A collection of another shard that the program has tried to lay out. [`Records::owns`] cannot interrupt it.
    foreign: OnceCell<Bytes>,
}

impl<'a> UsedKeys<'a> {
    fn new(declared: &'a [Bytes]) -> Self {
        Self { declared: declared.iter().map(Bytes::as_ref).collect(), ..Self::default() }
    }

    fn note(&mut self, key: &[u8], shard: &KeyRange) -> Result<(), Interruption> {
        let key = head_of(key).unwrap_or(key);
        if self.declared.contains(key) || self.undeclared.contains(key) {
            return Ok(());
        }
        if !shard.contains(key) {
            return Err(Interruption::ForeignKey(Bytes::copy_from_slice(key)));
        }
        self.undeclared.insert(Bytes::copy_from_slice(key));
        self.undeclared_bytes += key.len() + KEY_OVERHEAD_BYTES;
        if self.undeclared_bytes > MAX_UNDECLARED_BYTES { Err(Interruption::TooManyKeys) } else { Ok(()) }
    }

    fn into_undeclared(
        mut self,
        changes: &[(Bytes, Option<Entry>)],
        shard: &KeyRange,
    ) -> Result<Vec<Bytes>, Interruption> {
        if let Some(key) = self.foreign.take() {
            return Err(Interruption::ForeignKey(key));
        }
        changes.iter().try_for_each(|(key, _)| self.note(key, shard))?;
        Ok(self.undeclared.into_iter().collect())
    }
}

/// The live records of one shard. The store also holds other shards, which differ from replica to replica.
struct View<'a, S> {
    source: &'a S,
    range: &'a KeyRange,
    now_ms: u64,
    hidden_until_ms: u64,
    /// Stands in for the steps of a program that is interrupted.
    records_read: usize,
    /// `None` unless the program is dynamic.
    keys: Option<UsedKeys<'a>>,
}

impl<S: RecordSource> View<'_, S> {
    fn live(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, Interruption> {
        self.records_read += 1;
        if let Some(keys) = &mut self.keys {
            keys.note(key, self.range)?;
        }
        if !self.range.contains(key) {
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
            Some(record) if record.r#type() == RecordType::Archived => Err(Interruption::Stub(record.key)),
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
        if let Some(keys) = &self.keys
            && let Some(head) = head_of(key).filter(|head| !self.range.contains(head))
        {
            keys.foreign.get_or_init(|| Bytes::copy_from_slice(head));
        }
        self.range.contains(key)
    }

    fn before_long_work(&mut self) -> Result<(), Interruption> {
        self.source.before_long_work().map_err(Interruption::Storage)
    }

    fn note_deadline(&mut self, at_ms: u64) {
        if is_expired(at_ms, self.now_ms) {
            self.hidden_until_ms = self.hidden_until_ms.max(at_ms);
        } else {
            self.source.note_deadline(at_ms);
        }
    }

    fn begin_staging(&mut self, key: &[u8]) -> Result<Option<u64>, Interruption> {
        Err(Interruption::Staging(Bytes::copy_from_slice(key)))
    }
}
