//! Point reads and range reads.

use std::hint::black_box;

use criterion::{BenchmarkId, Criterion, Throughput};
use rand::RngExt;
use thermocline_engine::{KeyRange, ScanOptions};

use crate::store::{RECORDS, Store, VALUE_BYTES, key, random};

/// A miss of the row cache is served by RocksDB from its block cache.
pub fn point(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("read");
    group.throughput(Throughput::Elements(1));
    for (cache, row_cache_bytes) in [("cache hit", None), ("cache miss", Some(0))] {
        let store = Store::loaded(row_cache_bytes, VALUE_BYTES);
        let get = |number| store.engine.get(&key(number)).unwrap();
        let (mut in_order, mut random) = ((0..RECORDS).cycle(), random(1));
        group.bench_function(BenchmarkId::new("sequential", cache), |b| b.iter(|| get(in_order.next().unwrap())));
        group.bench_function(BenchmarkId::new("random", cache), |b| b.iter(|| get(random.random_range(0..RECORDS))));
        if row_cache_bytes.is_none() {
            group.bench_function("absent key", |b| b.iter(|| get(random.random_range(RECORDS..u64::MAX))));
        }
    }
}

/// Scans from a random key, over values of 1000 bytes.
pub fn ranges(criterion: &mut Criterion) {
    const VALUE_BYTES: usize = 1000;
    let mut group = criterion.benchmark_group("range");
    let (store, mut random) = (Store::loaded(None, VALUE_BYTES), random(2));
    for records in [10, 1000, 100_000] {
        group.throughput(Throughput::BytesDecimal(records * (key(0).len() + VALUE_BYTES) as u64));
        group.bench_function(BenchmarkId::from_parameter(records), |b| {
            b.iter(|| {
                let first = random.random_range(0..RECORDS - records);
                let range = KeyRange::new(key(first), key(first + records)).unwrap();
                let snapshot = store.engine.snapshot().unwrap();
                let scanned = snapshot.scan(&range, ScanOptions::default()).map(|found| black_box(found.unwrap()));
                assert_eq!(scanned.count() as u64, records);
            });
        });
    }
}
