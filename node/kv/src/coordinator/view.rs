//! Evaluates programs one after the other, on heads that were read beforehand. It does no I/O of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use thermocline_proto::replica::v1::{Program, RecordList};
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::{self, DetailedRecord};
use thermocline_shard::operation::{Change, Outcome, Update};
use thermocline_shard::program::{change_of, checked_code, entry_of, staging_request};
use thermocline_structures::{DeadlineRules, Entry, Kind, Records, head_of, is_dynamic, is_sweep_marker, only_deletes};

use super::elements::ElementCache;
use crate::visibility::is_stub;

/// Once replies and changes have this size, further programs are left to the next transaction.
const OUTPUT_BYTES: usize = 1 << 20;
/// The same limit for work, in the steps of [`thermocline_structures::Effects`].
const STEPS: usize = 100_000;
/// No client can have watched this version.
const UNCOMMITTED_VERSION: u64 = u64::MAX;

/// The records of the keys that programs name, and the time at which they run.
#[derive(Clone, Default)]
pub(super) struct Heads {
    /// Sorted and distinct.
    pub(super) keys: Vec<Bytes>,
    /// One for each key.
    pub(super) records: Vec<Option<DetailedRecord>>,
    /// The current watch tokens of the missing keys that programs watch.
    pub(super) tokens: BTreeMap<Bytes, u64>,
    /// The shard boundaries that may lie between a head and its elements.
    pub(super) boundaries: Vec<Bytes>,
    pub(super) now_ms: u64,
    pub(super) deadline_rules: Option<DeadlineRules>,
    /// The limit on the memory of the transaction's locks.
    pub(super) transaction_bytes: usize,
}

pub(super) struct Evaluated {
    /// For the first programs, at least one: the reply, the stubs that must be recalled first, or a request to stage.
    pub(super) outcomes: Vec<Outcome>,
    /// Their changes, with one step for each program, on the condition that the heads which they used are unchanged.
    pub(super) update: Update,
    pub(super) has_read_elements: bool,
    /// Whether a program relies on a field that has yet to expire. No condition notices when it does.
    pub(super) relies_on_deadline: bool,
    /// The keys that dynamic programs read or wrote besides the heads. Sorted and distinct.
    pub(super) undeclared: Vec<Bytes>,
    pub(super) now_ms: u64,
}

/// The records that were not read beforehand: elements, and undeclared keys.
pub(super) trait Source {
    type Error;

    /// Reads an undeclared key. The caller keeps the record.
    fn head(&mut self, key: &Bytes) -> Result<Option<DetailedRecord>, Self::Error>;

    fn element(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, Self::Error>;

    /// Reads elements in few calls. Returns the records of the first keys, or of none if that would not pay.
    fn elements(&mut self, _keys: &[Bytes]) -> Result<Vec<Option<DetailedRecord>>, Self::Error> {
        Ok(Vec::new())
    }

    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<DetailedRecord>, Self::Error>;

    /// The end of an undeclared key's shard. `None` if it is unknown, or if there is none.
    fn shard_end(&self, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// The time by which the shard of a key expires records. `None`: the time of the evaluation.
    fn clock(&mut self, _key: &[u8]) -> Result<Option<u64>, Self::Error> {
        Ok(None)
    }

    /// See [`Records::note_deadline`].
    fn note_deadline(&mut self, _at_ms: u64) {}

    /// Whether further scripts should be left to the next transaction. Steps do not measure their work.
    fn is_late(&self) -> bool {
        false
    }

    /// An unused generation, if the heads are locked and it can [`stage`](Self::stage).
    fn new_generation(&self) -> Option<u64> {
        None
    }

    /// See [`Records::stage`].
    fn stage(&mut self, _elements: Vec<(Bytes, Bytes)>) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// Fails every read.
pub(super) struct NoSource;

impl Source for NoSource {
    type Error = ();

    fn head(&mut self, _: &Bytes) -> Result<Option<DetailedRecord>, ()> {
        Err(())
    }

    fn element(&mut self, _: &[u8]) -> Result<Option<DetailedRecord>, ()> {
        Err(())
    }

    fn scan(&mut self, _: &[u8], _: &[u8], _: bool, _: usize) -> Result<Vec<DetailedRecord>, ()> {
        Err(())
    }

    fn clock(&mut self, _: &[u8]) -> Result<Option<u64>, ()> {
        Err(())
    }
}

/// The condition that a record is unchanged.
pub(super) fn unchanged(record: Option<&DetailedRecord>) -> Expected {
    record.map_or(Expected::Absent(true), |record| Expected::VersionEquals(record.version))
}

impl Heads {
    pub(super) fn bytes(&self) -> usize {
        self.records.iter().flatten().map(|record| record.value.len()).sum()
    }

    /// Each program sees the changes of those before it.
    pub(super) fn evaluate<E: Source>(&self, programs: &[Program], source: &mut E) -> Result<Evaluated, E::Error> {
        let used = vec![false; self.keys.len()];
        let mut view = View {
            heads: self,
            source,
            used,
            discovered: BTreeMap::new(),
            changes: BTreeMap::new(),
            elements: ElementCache::default(),
            has_read_elements: false,
            clock_ms: None,
            relies_on_deadline: false,
        };
        let (mut outcomes, mut bytes, mut steps, mut frees_space) = (Vec::new(), 0, 0, true);
        let (mut changes, mut undeclared) = (Vec::new(), BTreeSet::new());
        for (step, program) in (0..).zip(programs) {
            let is_dynamic = is_dynamic(&program.code);
            if bytes > OUTPUT_BYTES || steps > STEPS || (is_dynamic && step > 0 && view.source.is_late()) {
                break;
            }
            let mut code = checked_code(program, |watch| {
                self.tokens.get(&watch.key) != Some(&watch.token) || view.changes.contains_key(&watch.key)
            });
            if let Some(rules) = &self.deadline_rules {
                code = rules.apply(code);
            }
            let effects = match thermocline_structures::run(&code, self.now_ms, &mut view) {
                Ok(effects) => effects,
                Err(Interruption::Source(error)) => return Err(error),
                Err(Interruption::Stub(stub)) => {
                    outcomes.push(self.stubs_among(&program.keys, &stub));
                    continue;
                }
                Err(Interruption::Staging(key)) => {
                    outcomes.push(staging_request(&key));
                    undeclared.extend(self.position(&key).is_none().then_some(key));
                    continue;
                }
            };
            let only_shrinks =
                is_dynamic && effects.changes.iter().all(|(key, entry)| view.needs_no_space(key, entry.as_ref()));
            frees_space = frees_space && (effects.changes.is_empty() || only_shrinks || only_deletes(&program.code));
            (bytes, steps) = (bytes + effects.reply.len(), steps + effects.steps);
            outcomes.push(Outcome::Reply(effects.reply));
            for (key, entry) in effects.changes {
                bytes += key.len() + entry.as_ref().map_or(0, |entry| entry.value.len());
                if is_dynamic && head_of(&key).is_none() && self.position(&key).is_none() {
                    undeclared.insert(key.clone());
                }
                if outcomes.len() < programs.len() {
                    let uncommitted = entry.clone().map(|entry| Entry { version: UNCOMMITTED_VERSION, ..entry });
                    view.changes.insert(key.clone(), uncommitted);
                }
                changes.push(Change { step, ..change_of((key, entry)) });
            }
        }
        let used =
            self.keys.iter().zip(&self.records).zip(view.used).filter_map(|(head, is_used)| is_used.then_some(head));
        let conditions = used
            .chain(&view.discovered)
            .map(|(key, record)| v1::Condition { key: key.clone(), expected: Some(unchanged(record.as_ref())) });
        let changes = changes.into_iter().map(|change| Change { frees_space, ..change });
        let update = Update { conditions: conditions.collect(), changes: changes.collect() };
        undeclared.extend(view.discovered.into_keys());
        let (undeclared, has_read_elements) = (undeclared.into_iter().collect(), view.has_read_elements);
        let relies_on_deadline = view.relies_on_deadline;
        Ok(Evaluated { outcomes, update, has_read_elements, relies_on_deadline, undeclared, now_ms: self.now_ms })
    }

    /// The record of a declared key.
    pub(super) fn record(&self, key: &[u8]) -> Option<&DetailedRecord> {
        self.records[self.position(key)?].as_ref()
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        self.keys.binary_search_by(|other| other.as_ref().cmp(key)).ok()
    }

    /// Lists the stub that a program has met, and those among its declared keys.
    fn stubs_among(&self, keys: &[Bytes], met: &DetailedRecord) -> Outcome {
        let stubs = keys.iter().filter_map(|key| self.record(key)).filter(|record| is_stub(record));
        let stubs = stubs.filter(|stub| stub.key != met.key).chain([met]);
        let records =
            stubs.map(|stub| v1::Record { key: stub.key.clone(), value: Bytes::new(), version: stub.version });
        Outcome::Archived(RecordList { records: records.collect(), orphans: false })
    }
}

enum Interruption<E> {
    Stub(DetailedRecord),
    Staging(Bytes),
    Source(E),
}

struct View<'a, E> {
    heads: &'a Heads,
    source: &'a mut E,
    /// For each head. One that is only overwritten cannot conflict.
    used: Vec<bool>,
    /// The undeclared keys that were read. Each is read once, so that one condition covers all its uses.
    discovered: BTreeMap<Bytes, Option<DetailedRecord>>,
    changes: BTreeMap<Bytes, Option<Entry>>,
    elements: ElementCache,
    has_read_elements: bool,
    /// The earliest time by which stored fields were judged.
    clock_ms: Option<u64>,
    relies_on_deadline: bool,
}

impl<E: Source> View<'_, E> {
    fn read(&mut self, key: &[u8], needs_value: bool) -> Result<Option<Entry>, Interruption<E::Error>> {
        if let Some(change) = self.changes.get(key) {
            return Ok(change.clone());
        }
        let record = if let Some(position) = self.heads.position(key) {
            self.used[position] = true;
            self.heads.records[position].clone()
        } else if let Some(head) = head_of(key) {
            self.has_read_elements = true;
            let head = self.heads.record(head).or_else(|| self.discovered.get(head)?.as_ref());
            self.elements.get(key, head, self.source).map_err(Interruption::Source)?
        } else {
            self.discover(key).map_err(Interruption::Source)?
        };
        match record {
            Some(record) if needs_value && is_stub(&record) => Err(Interruption::Stub(record)),
            record => Ok(record.map(entry_of)),
        }
    }

    /// Whether a change is a deletion, only sets an expiry, or rewrites the head of a collection without growing it.
    fn needs_no_space(&self, key: &[u8], entry: Option<&Entry>) -> bool {
        let Some(entry) = entry.filter(|_| !is_sweep_marker(key)) else { return true };
        let declared = self.heads.position(key).map(|position| &self.heads.records[position]);
        let Some(Some(stored)) = declared.or_else(|| self.discovered.get(key)) else { return false };
        entry.value == stored.value || (entry.kind == Kind::Collection && entry.value.len() <= stored.value.len())
    }

    fn discover(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, E::Error> {
        if let Some(record) = self.discovered.get(key) {
            return Ok(record.clone());
        }
        let key = Bytes::copy_from_slice(key);
        let record = self.source.head(&key)?;
        self.discovered.insert(key, record.clone());
        Ok(record)
    }
}

impl<E: Source> Records for View<'_, E> {
    type Error = Interruption<E::Error>;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Self::Error> {
        self.read(key, true)
    }

    fn metadata(&mut self, key: &[u8]) -> Result<Option<Entry>, Self::Error> {
        self.read(key, false)
    }

    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Self::Error> {
        if start >= end {
            return Ok(Vec::new());
        }
        self.has_read_elements = true;
        let changed = self.changes.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        // Each change may hide one stored record.
        let stored = self.source.scan(start, end, reverse, limit.saturating_add(changed.clone().count()));
        let stored =
            stored.map_err(Interruption::Source)?.into_iter().filter(|record| !self.changes.contains_key(&record.key));
        let mut records: Vec<_> = stored.map(|record| (record.key.clone(), entry_of(record))).collect();
        records.extend(changed.filter_map(|(key, entry)| Some((key.clone(), entry.clone()?))));
        records.sort_by(|(left, _), (right, _)| if reverse { right.cmp(left) } else { left.cmp(right) });
        records.truncate(limit);
        Ok(records)
    }

    /// A shard hides expired records itself, but not the expired fields of a hash.
    fn field_clock(&mut self, key: &[u8]) -> Result<Option<u64>, Self::Error> {
        let now_ms = self.source.clock(key).map_err(Interruption::Source)?.unwrap_or(self.heads.now_ms);
        self.clock_ms = Some(self.clock_ms.map_or(now_ms, |earlier_ms| earlier_ms.min(now_ms)));
        Ok(Some(now_ms))
    }

    fn note_deadline(&mut self, at_ms: u64) {
        self.relies_on_deadline |= self.clock_ms.is_some_and(|now_ms| at_ms > now_ms);
        self.source.note_deadline(at_ms);
    }

    fn prefetch(&mut self, keys: &mut dyn Iterator<Item = Bytes>) -> Result<(), Self::Error> {
        let unchanged = keys.filter(|key| !self.changes.contains_key(key));
        self.elements.prefetch(unchanged, self.source).map_err(Interruption::Source)
    }

    /// An element must be in the shard of its head.
    fn owns(&self, key: &[u8]) -> bool {
        let Some(head) = head_of(key) else { return true };
        let separates = |boundary: &Bytes| head < &boundary[..] && &boundary[..] <= key;
        match self.heads.position(head) {
            Some(_) => !self.heads.boundaries.iter().any(separates),
            None => !self.source.shard_end(head).as_ref().is_some_and(separates),
        }
    }

    /// Every key that the program has read must be locked first, because a conflict would waste the work.
    fn begin_staging(&mut self, key: &[u8]) -> Result<Option<u64>, Self::Error> {
        let is_locked = self.heads.position(key).is_some() && self.discovered.is_empty();
        let generation = self.source.new_generation().filter(|_| is_locked);
        generation.map(Some).ok_or_else(|| Interruption::Staging(Bytes::copy_from_slice(key)))
    }

    fn stage(&mut self, elements: Vec<(Bytes, Bytes)>) -> Result<(), Self::Error> {
        self.source.stage(elements).map_err(Interruption::Source)
    }

    /// The earlier programs of a group, and the locks of unchanged keys, need a part too.
    fn transaction_bytes(&self) -> Option<usize> {
        Some(self.heads.transaction_bytes / 4 * 3)
    }
}

#[cfg(test)]
mod tests {
    use thermocline_structures::{Options, Protocol};

    use super::*;

    fn program(command: &'static str, watched: Option<u64>) -> Program {
        let mut program = thermocline_structures::Program::new(Protocol::Resp2, 1);
        program.push(&command.split(' ').map(Bytes::from).collect::<Vec<_>>());
        if watched.is_some() {
            program.watch("a".into(), watched);
        }
        let (keys, code) = program.into_parts();
        Program { keys, code, ..Program::default() }
    }

    #[test]
    fn scripts_that_release_a_lock_or_drain_a_queue_need_no_space() {
        let mut heads = Heads { keys: vec!["k".into()], records: vec![None], ..Heads::default() };
        for (words, frees_space) in [
            ("'RPUSH', 'k', 1, 2", false),
            ("'LPOP', 'k'", true),
            ("'RPUSH', 'k', 3", false),
            ("'SET', 'k', 1", false),
            ("'EXPIRE', 'k', 9", true),
            ("'DEL', 'k'", true),
        ] {
            let options = Options { scale: 1, ..Options::default() };
            let mut program = thermocline_structures::Program::with_options(Protocol::Resp2, 1, 0, &options);
            program.push(&["EVAL".into(), format!("redis.call({words})").into(), "0".into()]);
            let (keys, code) = program.into_parts();
            let change = heads
                .evaluate(&[Program { keys, code, ..Program::default() }], &mut NoSource)
                .unwrap()
                .update
                .changes
                .remove(0);
            assert_eq!(change.frees_space, frees_space, "{words}");
            heads.records[0] =
                change.value.map(|value| DetailedRecord { value, r#type: change.r#type, ..DetailedRecord::default() });
        }
    }

    #[test]
    fn the_programs_of_a_group_run_as_if_one_after_the_other() {
        let a = DetailedRecord { key: "a".into(), value: "1".into(), version: 7, ..DetailedRecord::default() };
        let stub = DetailedRecord { key: "s".into(), r#type: v1::RecordType::Archived.into(), ..a.clone() };
        let keys = ["a", "s", "z"].map(Bytes::from).to_vec();
        let heads = Heads { keys, records: vec![Some(a), Some(stub), None], ..Heads::default() };
        let programs =
            [("INCR a", Some(7)), ("INCR a", Some(7)), ("RENAME s a", None), ("INCR a", None), ("SET z 1", None)];
        let evaluated =
            heads.evaluate(&programs.map(|(command, watched)| program(command, watched)), &mut NoSource).unwrap();

        let reply = |text: &'static str| Outcome::Reply(text.into());
        let recall = Outcome::Archived(RecordList {
            records: vec![v1::Record { key: "s".into(), value: Bytes::new(), version: 7 }],
            orphans: false,
        });
        assert_eq!(evaluated.outcomes, [reply(":2\r\n"), reply(""), recall, reply(":3\r\n"), reply("+OK\r\n")]);
        let Update { conditions, changes } = evaluated.update;
        assert_eq!(conditions.into_iter().map(|condition| condition.key).collect::<Vec<_>>(), ["a", "s"]);
        assert_eq!(changes.iter().map(|change| change.step).collect::<Vec<_>>(), [0, 3, 4]);
        assert_eq!(changes.into_iter().filter_map(|change| change.value).collect::<Vec<_>>(), ["2", "3", "1"]);
    }

    /// Has no records, and the time of the evaluation.
    struct EmptySource;

    impl Source for EmptySource {
        type Error = ();

        fn head(&mut self, _: &Bytes) -> Result<Option<DetailedRecord>, ()> {
            Ok(None)
        }

        fn element(&mut self, _: &[u8]) -> Result<Option<DetailedRecord>, ()> {
            Ok(None)
        }

        fn scan(&mut self, _: &[u8], _: &[u8], _: bool, _: usize) -> Result<Vec<DetailedRecord>, ()> {
            Ok(Vec::new())
        }
    }

    #[test]
    fn only_a_command_on_a_live_field_relies_on_its_deadline() {
        let mut heads = Heads { keys: vec!["k".into()], records: vec![None], ..Heads::default() };
        for (now_ms, command, relies) in [
            (1000, "HSET k kept 1", false),
            (1000, "HSETEX k PXAT 2000 FIELDS 1 f 1", false),
            (1000, "HSET k kept 2", false),
            (1000, "HINCRBY k f 1", true),
            (3000, "HINCRBY k f 1", false),
        ] {
            let options = Options { scale: 2, is_v3: true, ..Options::default() };
            let mut program = thermocline_structures::Program::with_options(Protocol::Resp2, 1, 0, &options);
            program.push(&command.split(' ').map(Bytes::from).collect::<Vec<_>>());
            let (keys, code) = program.into_parts();
            heads.now_ms = now_ms;
            let mut evaluated =
                heads.evaluate(&[Program { keys, code, ..Program::default() }], &mut EmptySource).unwrap();
            assert_eq!(evaluated.relies_on_deadline, relies, "{command} at {now_ms}");
            let change = evaluated.update.changes.remove(0);
            heads.records[0] =
                change.value.map(|value| DetailedRecord { value, r#type: change.r#type, ..DetailedRecord::default() });
        }
    }
}
