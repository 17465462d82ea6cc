//! Single writes, batches, and mixes of reads and writes. Writes reach the WAL and are not synced.
#![allow(clippy::disallowed_methods)] // a benchmark reads the machine's clock

use std::time::Instant;

use bytes::Bytes;
use criterion::{BatchSize, BenchmarkId, Criterion, SamplingMode, Throughput};
use rand::RngExt;
use thermocline_engine::{Batch, Durability};

use crate::store::{RECORDS, Store, VALUE_BYTES, key, random, value};

/// Random writes go to this many keys, so that few of them overwrite a buffered record.
const KEYS: u64 = 10_000_000;

/// Values that are made in advance, and differ within a block so that they compress like separate ones.
struct Values(Vec<Bytes>);

impl Values {
    fn new() -> Self {
        let mut random = random(1);
        Self((0..4096).map(|_| value(&mut random, VALUE_BYTES)).collect())
    }

    fn of(&self, number: u64) -> &Bytes {
        &self.0[number as usize % self.0.len()]
    }
}

pub fn single(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("write");
    group.throughput(Throughput::Elements(1));
    let values = Values::new();
    let put = |store: &Store, number| store.engine.put(&key(number), values.of(number), Durability::Wal).unwrap();
    let (store, mut in_order) = (Store::empty(None), 0..);
    group.bench_function("sequential", |b| b.iter(|| put(&store, in_order.next().unwrap())));
    drop(store);
    for threads in [1, 2, 8] {
        let (store, mut seeds) = (Store::empty(None), 0..);
        group.bench_function(BenchmarkId::new("random, threads", threads), |b| {
            b.iter_custom(|writes| {
                let begun = Instant::now();
                std::thread::scope(|scope| {
                    for thread in 0..threads {
                        let (store, mut random) = (&store, random(seeds.next().unwrap()));
                        scope.spawn(move || {
                            for _ in (thread..writes).step_by(threads as usize) {
                                put(store, random.random_range(0..KEYS));
                            }
                        });
                    }
                });
                begun.elapsed()
            });
        });
    }
}

/// The batch of one record is the single write that the others compare with.
pub fn batches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("batch");
    group.sampling_mode(SamplingMode::Flat);
    let mut random = random(2);
    let values = Values::new();
    for records in [1, 100, 500, 1000, 5000, 10_000, 100_000] {
        let store = Store::empty(None);
        let mut next = || {
            let mut batch = Batch::with_capacity(records);
            for _ in 0..records {
                let number = random.random_range(0..KEYS);
                batch.put(key(number).to_vec(), values.of(number).clone()).unwrap();
            }
            batch
        };
        group.throughput(Throughput::Elements(records as u64));
        group.bench_function(BenchmarkId::from_parameter(records), |b| {
            let write = |batch: &mut Batch| store.engine.write(batch, &[], Durability::Wal).unwrap();
            b.iter_batched_ref(&mut next, write, BatchSize::PerIteration);
        });
    }
}

pub fn mixes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("mix");
    group.throughput(Throughput::Elements(1));
    let mut random = random(3);
    let values = Values::new();
    for reads in [80, 50] {
        let store = Store::loaded(None, VALUE_BYTES);
        group.bench_function(format!("{reads} reads to {} writes", 100 - reads), |b| {
            b.iter(|| {
                let number = random.random_range(0..RECORDS);
                let key = key(number);
                if random.random_range(0..100) < reads {
                    store.engine.get(&key).unwrap().unwrap().version
                } else {
                    store.engine.put(&key, values.of(number), Durability::Wal).unwrap()
                }
            });
        });
    }
}
