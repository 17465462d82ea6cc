//! Reads the start of a range and separates garbage from live records. It adds no heat.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, Record, RecordType, ScanOptions, Snapshot};
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::operation::{detailed, is_expired};
use thermocline_shard::program::entry_of;
use thermocline_structures::field_expiry::{Deadlines, key_expiry};
use thermocline_structures::portable::Head;
use thermocline_structures::{Entry, generation_prefix, head_of, is_orphan};
use tokio::time::{Duration, Instant};

use super::{RangeReader, confirmed};
use crate::Result;

/// The weight that one survey reads. A record weighs 1, and 1 more for each KiB.
pub const SWEEP_WEIGHT: u64 = 4096;
/// The cost of seeking past the elements of a live collection.
const SEEK_WEIGHT: u64 = 16;

/// Keys with their versions.
type Garbage = Vec<(Bytes, u64)>;

#[derive(Default)]
pub struct Survey {
    pub expired: Garbage,
    pub orphans: Garbage,
    /// Those of the `expired` keys that have ended with their last field, each with its number of fields.
    pub emptied_hashes: BTreeMap<Bytes, u64>,
    /// The live hashes with expired fields.
    pub due_hashes: Vec<Bytes>,
    /// The trimmed elements of live generations.
    pub trimmed: Garbage,
    /// Whether it has left out possible garbage under a key that a command is rewriting.
    pub is_incomplete: bool,
    /// The collections with live elements.
    pub heads: Vec<Bytes>,
    /// The first key that was not read, if the range has one.
    pub unread: Option<Bytes>,
    pub records: u64,
    weight: u64,
    pub live_weight: u64,
    /// Expiries and weights of live records.
    pub expiring: Vec<(u64, u64)>,
    /// Excludes the wait for its turn.
    pub read_time: Duration,
}

impl RangeReader {
    /// Surveys the start of `part` on its leader, by `now_ms` or the shard's clock if that is later. It waits for the transactions
    /// that hold keys of `locked`, which must cover `part`.
    pub async fn survey(
        &self,
        resident: &Arc<Resident<Engine>>,
        locked: &KeyRange,
        part: &KeyRange,
        now_ms: u64,
    ) -> Result<Survey> {
        self.survey_with(Consistency::Leader, resident, locked, part, now_ms).await
    }

    /// As [`survey`](Self::survey), on any replica that offers this linearizable consistency.
    pub async fn survey_with(
        &self,
        consistency: Consistency,
        resident: &Arc<Resident<Engine>>,
        locked: &KeyRange,
        part: &KeyRange,
        now_ms: u64,
    ) -> Result<Survey> {
        let keys = part.clone();
        let take = |shard, clock_ms| self.bulk(move |engine| Survey::take(engine, &shard, &keys, now_ms.max(clock_ms)));
        let mut survey = confirmed(resident, locked, consistency, take).await?;
        let ledger = resident.ledger();
        // Their reclaim would wait for the lock.
        let mut spared = spare(&mut survey.trimmed, |head, _| ledger.staging_since(head).is_some());
        if !survey.orphans.is_empty() {
            // The snapshot may have had half of a restore's entry, with elements but not their head. This read waits for the rest.
            let mut orphans = std::mem::take(&mut survey.orphans);
            let check = |_, _| async move {
                // Before the snapshot: a transaction may finish at any time.
                let staged = spare(&mut orphans, |head, version| {
                    ledger.staging_since(head).is_some_and(|since| version >= since)
                });
                self.bulk(move |engine| still_orphans(engine, orphans)).await.map(|orphans| (orphans, staged))
            };
            let (orphans, staged) = confirmed(resident, locked, consistency, check).await?;
            (survey.orphans, spared) = (orphans, spared.max(staged));
        }
        survey.is_incomplete = spared.is_some();
        if let Some(generation) = spared.as_deref().and_then(generation_prefix).map(KeyRange::prefix)
            && let Some(end) = generation.end().map(Bytes::copy_from_slice)
        {
            // The rest of that generation would be spared too.
            survey.unread = survey.unread.map(|key| key.max(end)).filter(|key| part.contains(key));
        }
        Ok(survey)
    }
}

impl Survey {
    /// Reads up to [`SWEEP_WEIGHT`] of `range`, which lies in `shard`.
    fn take(engine: &Engine, shard: &KeyRange, range: &KeyRange, now_ms: u64) -> Result<Self, EngineError> {
        let (snapshot, started) = (engine.snapshot()?, Instant::now());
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
            let bounds = head.and_then(|head| Head::parse(head.value.clone()));
            if bounds.as_ref().is_some_and(|bounds| bounds.trimmed_until(&key, &record.value).is_some()) {
                survey.trimmed.push((key, record.version));
                continue;
            }
            survey.add_collection(key.slice_ref(head_key), head.map_or(0, |head| head.expires_at_ms));
            let generation = generation_prefix(&key).map_or_else(|| KeyRange::single(&key), KeyRange::prefix);
            let trimmed = bounds.and_then(|bounds| bounds.next_trimmed(&key));
            let Some(next) = trimmed.as_deref().or_else(|| generation.end()).filter(|next| range.contains(next)) else {
                break;
            };
            scan = snapshot.peek_scan(&range.from_key(next), ScanOptions::default());
        }
        Ok(Self { read_time: started.elapsed(), ..survey })
    }

    fn add_record(&mut self, key: Bytes, record: &Record, now_ms: u64) {
        let (expires_at_ms, weight) = (record.value.attributes().expires_at_ms, weight(&key, record));
        if record.value.attributes().record_type == RecordType::Collection {
            self.add_fields(&key, record, now_ms);
        }
        if is_expired(expires_at_ms, now_ms) {
            self.expired.push((key, record.version));
        } else {
            self.live_weight += weight;
            self.expiring.extend((expires_at_ms != 0).then_some((expires_at_ms, weight)));
        }
    }

    fn add_fields(&mut self, key: &Bytes, head: &Record, now_ms: u64) {
        let Some(deadlines) = Deadlines::of_head(&head.value) else { return };
        let (head, fields) = (entry_of(detailed(Bytes::new(), head.clone())), deadlines.fields as u64);
        if !is_expired(head.expires_at_ms, now_ms) {
            match deadlines.reclaimable_ms() {
                Some(earliest_ms) if is_expired(earliest_ms, now_ms) => self.due_hashes.push(key.clone()),
                earliest_ms => self.expiring.extend(earliest_ms.zip(Some(fields))),
            }
        } else if key_expiry(&head) != head.expires_at_ms {
            self.emptied_hashes.insert(key.clone(), fields);
        }
    }

    fn add_collection(&mut self, head: Bytes, expires_at_ms: u64) {
        self.heads.push(head);
        self.weight += SEEK_WEIGHT;
        self.live_weight += SEEK_WEIGHT;
        self.expiring.extend((expires_at_ms != 0).then_some((expires_at_ms, SWEEP_WEIGHT)));
    }
}

/// Removes the elements that `is_spared` selects by their head's key and their version, and returns the last of them.
fn spare(elements: &mut Garbage, is_spared: impl Fn(&[u8], u64) -> bool) -> Option<Bytes> {
    let spared = elements.extract_if(.., |(key, version)| head_of(key).is_some_and(|head| is_spared(head, *version)));
    spared.last().map(|(key, _)| key)
}

/// The elements that are orphans now too.
fn still_orphans(engine: &Engine, elements: Garbage) -> Result<Garbage, EngineError> {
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
