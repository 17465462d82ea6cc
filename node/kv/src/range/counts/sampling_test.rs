#![allow(clippy::unwrap_used)]

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange};
use thermocline_proto::replica::v1::RecordCount;
use xxhash_rust::xxh3::xxh3_64;

use super::sampling::{Source, estimate};

const BLOCK_BYTES: u64 = 64 << 10;

/// A key, its stored bytes, and whether it is live.
type Record = (String, u64, bool);

/// One table file, whose sizes are whole blocks.
struct Table {
    records: Vec<Record>,
    offsets: Vec<u64>,
    read_bytes: Cell<u64>,
}

impl Table {
    fn new(count: u64, record: impl Fn(u64) -> Record) -> Self {
        let (mut records, mut offsets): (Vec<_>, _) = ((0..count).map(record).collect(), vec![0]);
        records.sort();
        for (index, (_, bytes, _)) in records.iter().enumerate() {
            offsets.push(offsets[index] + bytes);
        }
        Self { records, offsets, read_bytes: Cell::new(0) }
    }

    fn indexes(&self, range: &KeyRange) -> Range<usize> {
        let index = |bound: &[u8]| self.records.partition_point(|(key, ..)| key.as_bytes() < bound);
        index(range.start())..range.end().map_or(self.records.len(), index)
    }

    fn relative_error(&self) -> f64 {
        let live = self.records.iter().filter(|(.., is_live)| *is_live).count() as f64;
        (estimate(self, &KeyRange::all()).unwrap().records / live - 1.0).abs()
    }
}

impl Source for Table {
    fn stored_bytes(&self, range: &KeyRange) -> Result<u64, EngineError> {
        let Range { start, end } = self.indexes(range);
        Ok((self.offsets[end] / BLOCK_BYTES - self.offsets[start] / BLOCK_BYTES) * BLOCK_BYTES)
    }

    fn outer_key(&self, range: &KeyRange, last: bool) -> Result<Option<Bytes>, EngineError> {
        let records = &self.records[self.indexes(range)];
        Ok(if last { records.last() } else { records.first() }.map(|(key, ..)| key.clone().into()))
    }

    fn count(&self, range: &KeyRange) -> Result<RecordCount, EngineError> {
        self.read_bytes.set(self.read_bytes.get() + self.stored_bytes(range)?);
        let records = self.records[self.indexes(range)].iter().filter(|(.., is_live)| *is_live).count() as f64;
        Ok(RecordCount { records, keys: records, ..RecordCount::default() })
    }
}

fn hash(number: u64) -> u64 {
    xxh3_64(&number.to_be_bytes())
}

#[test]
fn a_small_range_is_counted_exactly() {
    assert!(Table::new(5000, |n| (format!("key:{n}"), hash(n) % 2000, n % 3 > 0)).relative_error() < f64::EPSILON);
}

#[test]
fn a_sample_of_uniform_records_does_not_grow_with_the_range() {
    for bytes in [2000, 40_000] {
        let table = Table::new(100_000, |n| (format!("key:{n}"), bytes, true));
        assert!(table.relative_error() < 0.1);
        assert!(table.read_bytes.get() < 20 << 20, "{:?}", table.read_bytes);
    }
}

#[test]
fn skewed_ranges_are_estimated_within_15_percent() {
    let check = |layout: &str, record: fn(u64) -> Record| {
        let error = Table::new(100_000, record).relative_error();
        assert!(error < 0.15, "{layout}: {error}");
    };
    check("random keys and sizes", |n| (format!("{:x}", hash(n)), 16 << (n % 12), true));
    check("copies of the first keys", |n| (format!("{n:09}"), if n < 30_000 { 6000 } else { 2000 }, true));
    check("a deleted middle", |n| (format!("{n:09}"), 2000, !(3000..95_000).contains(&n)));
    check("scattered survivors", |n| (format!("{n:09}"), 2000, hash(n) % 100 < 1));
    check("a long common prefix", |n| (format!("{n:0300}"), 2000, true));
    check("small records between large ones", |n| match n % 100 {
        0 => (format!("blob:{n}"), 200_000, true),
        1 => (format!("image:{n}"), 200_000, true),
        _ => (format!("counter:{n}"), 20, true),
    });
    check("tenants with small and large records", |n| match n % 500 {
        0..10 => (format!("{}:blob:{n}", n / 500), 100_000, true),
        _ => (format!("{}:counter:{n}", n / 500), 30, true),
    });
}
