//! The elements that an evaluation has read before its programs ask for them, because each read is a call to a leader.
//!
//! A command on many members announces them. A script that reads members one by one cannot, so their whole collection is read once
//! the calls for it have cost as much as that would. The conditions on the heads cover these records like any other element.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_proto::v1::DetailedRecord;
use thermocline_structures::Buckets;

use super::view::Source;

/// A call costs about as much as this many records, or bytes, of a scan.
const RECORDS_PER_CALL: usize = 32;
const BYTES_PER_CALL: usize = 32 << 10;
/// The calls that a scan costs at least. It seeks in every tier.
const CALLS_PER_SCAN: usize = 2;
/// Bounds the collections that an evaluation reads whole.
const MAX_SCANNED_BYTES: usize = 8 << 20;
/// More than the changes of a transaction can have.
const MAX_ANNOUNCED: usize = 1 << 16;

enum Collection {
    /// The number of calls for single members so far.
    Remote(usize),
    /// All its buckets, in key order.
    Scanned(Vec<DetailedRecord>),
}

#[derive(Default)]
pub(super) struct ElementCache {
    /// The elements of the latest announcement.
    announced: BTreeMap<Bytes, Option<DetailedRecord>>,
    /// By the start of their buckets.
    collections: BTreeMap<Bytes, Collection>,
    scanned_bytes: usize,
}

impl ElementCache {
    pub(super) fn prefetch<S: Source>(
        &mut self,
        keys: impl Iterator<Item = Bytes>,
        source: &mut S,
    ) -> Result<(), S::Error> {
        let keys: Vec<Bytes> = keys.take(MAX_ANNOUNCED).collect();
        if keys.len() > 1 && !keys.iter().all(|key| self.announced.contains_key(key)) {
            let records = source.elements(&keys)?;
            self.announced = keys.into_iter().zip(records).collect();
        }
        Ok(())
    }

    /// Reads an element. `head` is the stored head of its collection.
    pub(super) fn get<S: Source>(
        &mut self,
        key: &[u8],
        head: Option<&DetailedRecord>,
        source: &mut S,
    ) -> Result<Option<DetailedRecord>, S::Error> {
        if let Some(record) = self.announced.get(key) {
            return Ok(record.clone());
        }
        let buckets = head.and_then(|head| Buckets::of(&head.key, &head.value));
        let Some(buckets) = buckets.filter(|buckets| buckets.keys.start <= key && buckets.keys.end > key) else {
            return source.element(key);
        };
        let collection = self.collections.entry(buckets.keys.start.clone()).or_insert(Collection::Remote(0));
        if matches!(collection, Collection::Remote(calls) if *calls >= scan_cost(&buckets))
            && self.scanned_bytes.saturating_add(buckets.bytes) <= MAX_SCANNED_BYTES
        {
            self.scanned_bytes += buckets.bytes;
            *collection =
                Collection::Scanned(source.scan(&buckets.keys.start, &buckets.keys.end, false, buckets.len)?);
        }
        match collection {
            Collection::Remote(calls) => {
                *calls += 1;
                source.element(key)
            }
            Collection::Scanned(records) => {
                Ok(records.binary_search_by(|record| record.key[..].cmp(key)).ok().map(|at| records[at].clone()))
            }
        }
    }
}

/// In calls.
fn scan_cost(buckets: &Buckets) -> usize {
    CALLS_PER_SCAN + buckets.len / RECORDS_PER_CALL + buckets.bytes / BYTES_PER_CALL
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use thermocline_proto::replica::v1 as wire;
    use thermocline_shard::operation::Outcome;
    use thermocline_shard::program::change_of;
    use thermocline_structures::{Entry, Memory, Options, Program, Protocol, Records, run};

    use super::super::view::Heads;
    use super::*;

    const NOW_MS: u64 = 1000;

    /// Counts the calls that a leader would get.
    struct Remote {
        memory: Memory,
        calls: usize,
    }

    fn record(key: &[u8], entry: Entry) -> DetailedRecord {
        let change = change_of((Bytes::copy_from_slice(key), Some(entry)));
        let value = change.value.unwrap();
        DetailedRecord { key: change.key, value, r#type: change.r#type, version: 1, ..DetailedRecord::default() }
    }

    impl Remote {
        fn stored(&self, key: &[u8]) -> Option<DetailedRecord> {
            self.memory.entries.get(key).map(|entry| record(key, entry.clone()))
        }
    }

    impl Source for Remote {
        type Error = Infallible;

        fn head(&mut self, key: &Bytes) -> Result<Option<DetailedRecord>, Infallible> {
            Ok(self.stored(key))
        }

        fn element(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, Infallible> {
            self.calls += 1;
            Ok(self.stored(key))
        }

        fn elements(&mut self, keys: &[Bytes]) -> Result<Vec<Option<DetailedRecord>>, Infallible> {
            self.calls += 1;
            Ok(keys.iter().map(|key| self.stored(key)).collect())
        }

        fn scan(
            &mut self,
            start: &[u8],
            end: &[u8],
            reverse: bool,
            limit: usize,
        ) -> Result<Vec<DetailedRecord>, Infallible> {
            self.calls += 1;
            let found = self.memory.scan(start, end, reverse, limit)?;
            Ok(found.into_iter().map(|(key, entry)| record(&key, entry)).collect())
        }
    }

    /// `item` follows `start` `count` times, with a number for each `#`.
    fn code(start: &str, item: &str, count: usize, seed: u64) -> Bytes {
        let items = (0..count).map(|number| item.replace('#', &number.to_string()));
        let line = items.fold(start.to_owned(), |line, item| line + " " + &item);
        let options = Options { scale: 1, is_v3: true, ..Options::default() };
        let mut program = Program::with_options(Protocol::Resp2, seed, 0, &options);
        program.push(&line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>());
        program.encode()
    }

    /// The calls of a command on collections of `len` members. Its effects must equal those on local records.
    fn calls(len: usize, start: &str, item: &str, count: usize) -> usize {
        let mut remote = Remote { memory: Memory::default(), calls: 0 };
        for (start, item) in [("HSET h", "m# #"), ("SADD s", "m#"), ("ZADD z", "# m#")] {
            let Ok(effects) = run(&code(start, item, len, 1), NOW_MS, &mut remote.memory);
            remote.memory.apply(effects.changes);
        }
        let program = wire::Program { code: code(start, item, count, 2), ..wire::Program::default() };
        let Ok(local) = run(&program.code, NOW_MS, &mut remote.memory);
        let Ok(evaluated) = Heads { now_ms: NOW_MS, ..Heads::default() }.evaluate(&[program], &mut remote);
        assert!(!local.reply.starts_with(b"-"), "{start}: {:?}", local.reply);
        assert_eq!(evaluated.outcomes, [Outcome::Reply(local.reply)], "{start}");
        let values = evaluated.update.changes.into_iter().map(|change| (change.key, change.value));
        assert!(values.eq(local.changes.into_iter().map(|(key, entry)| (key, entry.map(|entry| entry.value)))));
        remote.calls
    }

    #[test]
    fn a_command_on_many_members_reads_them_in_one_call() {
        for (start, item) in [
            ("HMGET h", "m# none#"),
            ("HSET h", "m# new other# new"),
            ("HDEL h", "m#"),
            ("SMISMEMBER s", "m#"),
            ("SADD s", "m# other#"),
            ("ZMSCORE z", "m#"),
            ("ZADD z", "-1 m#"),
            ("GEOPOS z", "m#"),
            ("GEOADD z", "1 1 other#"),
        ] {
            // A sorted set also seeks its lowest score.
            assert!((1..=2).contains(&calls(2000, start, item, 90)), "{start}");
        }
    }

    #[test]
    fn a_collection_that_outgrows_its_head_reads_no_element() {
        assert_eq!(calls(1, "HSET h", "m# new", 2000), 0);
        assert_eq!(calls(1, "EVAL for\ti=1,300\tdo\tredis.call('SADD','s',i)end 0", "", 0), 0);
    }

    #[test]
    fn a_script_that_reads_many_members_one_by_one_gets_the_whole_collection() {
        let script = "EVAL local\tn=0;for\ti,m\tin\tipairs(ARGV)do\tn=n+redis.call('SISMEMBER','s',m)end;return\tn 0";
        assert_eq!(calls(129, script, "m#", 3), 3);
        assert_eq!(calls(129, script, "m#", 200), 7);
        assert!(calls(2000, script, "m#", 3000) < 80);
    }
}
