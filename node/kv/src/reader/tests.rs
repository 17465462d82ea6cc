use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use futures::FutureExt;
use futures::future::BoxFuture;
use thermocline_engine::{Durability, EngineOptions, Environment, Medium, TierSpec};
use thermocline_shard::program::RecordSource;

use super::*;
use crate::admission::{AdmissionError, Limits};
use crate::backlog::Backlog;
use crate::value_sizes::LARGE_VALUE_BYTES;

const PLAN: ReadPlan<'_> = ReadPlan { keys: &[], heats: true, deadline: None };

fn reader(running: usize) -> (Reader, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let mut tier = TierSpec::new("hot", 0, Medium::Nvme, directory.path().join("hot"), 1 << 30);
    tier.settings.reserve_bytes = 1 << 20;
    let engine = Engine::open(EngineOptions::new(vec![tier], 64 << 20), Environment::system(7)).unwrap();
    (Reader::new(engine, AdmissionPool::new(Limits { running, waiting: 0, bytes: 16 << 20 })), directory)
}

fn put(engine: &Engine, keys: &[&str], value: &[u8]) {
    for key in keys {
        engine.put(key.as_bytes(), value, Durability::Wal).unwrap();
    }
}

#[tokio::test]
async fn memory_answers_without_a_thread() {
    let (reader, _directory) = reader(0);
    put(reader.engine(), &["a"], b"1");
    assert!(reader.get(&"a".into(), None).await.unwrap().is_some());
    let both = reader.run(PLAN, |view| Ok([view.record(b"a")?.is_some(), view.record(b"b")?.is_some()]));
    assert_eq!(both.await.unwrap(), [true, false]);
}

#[tokio::test]
async fn a_full_queue_refuses_only_the_reads_of_its_tier() {
    let (pool, (release, held)) = (AdmissionPool::new(Limits { running: 1, waiting: 0, bytes: 1 }), mpsc::channel());
    let mut stuck = Box::pin(pool.run_on(1, 0, None, move || held.recv()));
    assert!((&mut stuck).now_or_never().is_none());
    assert_eq!(pool.run_on(1, 0, None, || ()).await, Err(AdmissionError::QueueFull { waiting: 0 }));
    assert_eq!(pool.run_on(0, 0, None, || ()).await, Ok(()));
    release.send(()).unwrap();
    assert_eq!(stuck.await, Ok(Ok(())));
}

#[tokio::test]
async fn a_view_starts_over_if_a_record_changes_between_its_reads() {
    let (reader, _directory) = reader(1);
    let (engine, is_first) = (reader.engine().clone(), AtomicBool::new(true));
    put(&engine, &["a", "b"], b"old");
    let values = reader.run(PLAN, move |view| {
        let a = view.record(b"a")?;
        if is_first.swap(false, Ordering::Relaxed) {
            put(&engine, &["a", "b"], b"new");
        }
        Ok([a, view.record(b"b")?].map(|record| record.unwrap().value))
    });
    assert_eq!(values.await.unwrap(), ["new", "new"]);
}

#[tokio::test]
async fn a_page_ends_before_the_first_key_that_it_has_not_read() {
    let (reader, _directory) = reader(MAX_WINDOW);
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    put(reader.engine(), &names, &vec![7; PAGE_BYTES]);
    reader.engine().flush().unwrap();
    let page = reader.get_many(ReadPlan { keys: &names.map(Bytes::from), ..PLAN }).await.unwrap();
    assert!((1..=FIRST_WINDOW).contains(&page.len()) && page.iter().all(Option::is_some), "{} records", page.len());
}

#[tokio::test]
async fn a_run_on_the_fastest_tier_stops_at_its_time_or_size_limit() {
    let (reader, _directory) = reader(1);
    let names = ["a", "b", "c", "d"];
    put(reader.engine(), &names, &vec![7; PAGE_BYTES / 2]);
    reader.engine().flush().unwrap();
    for (budget, count) in [(Duration::ZERO, 1), (Duration::MAX, 2)] {
        let probes = reader.probe_fastest(names.map(Bytes::from).into(), budget, None).await.unwrap();
        assert_eq!(probes.len(), count);
        assert!(probes.iter().all(|probed| matches!(probed, Ok(Probe::Ready(Some(_))))));
    }
}

/// Serves every key but `refused`. During the read of `raced`, a write changes that key and `cached`.
struct Peer(Engine);

impl Spill for Peer {
    fn read<'a>(&'a self, miss: Miss<'a>, _: Backlog) -> BoxFuture<'a, Option<Option<Record>>> {
        if *miss.key == "raced" {
            put(&self.0, &["raced", "cached"], b"new");
        }
        let record = Record { value: Bytes::from_static(b"peer").into(), version: 1 };
        Box::pin(std::future::ready((*miss.key != "refused").then_some(Some(record))))
    }
}

/// A reader whose device has a backlog. Only `cached` is in memory.
fn congested() -> (Reader, tempfile::TempDir) {
    let (reader, directory) = reader(1);
    put(reader.engine(), &["a", "b", "raced", "refused"], b"local");
    reader.engine().flush().unwrap();
    put(reader.engine(), &["cached"], b"local");
    let reader = reader.spilling_to(Peer(reader.engine().clone()));
    for _ in 0..32 {
        let mut device = reader.overflow.as_ref().unwrap().devices[0].lock();
        let position = device.queue.enter();
        device.observe(position, Duration::from_secs(1), Duration::from_secs(1));
    }
    (reader, directory)
}

async fn values(reader: &Reader, keys: [&'static str; 2]) -> [Bytes; 2] {
    let records =
        reader.run(PLAN, move |view| Ok([view.record(keys[0].as_bytes())?, view.record(keys[1].as_bytes())?]));
    records.await.unwrap().map(|record| record.unwrap().value)
}

#[tokio::test]
async fn misses_spill_from_a_backlog_and_fall_back_to_the_device() {
    let (reader, _directory) = congested();
    assert_eq!(values(&reader, ["a", "b"]).await, ["peer", "peer"]);
    let keys = ["cached", "a", "refused"].map(Bytes::from);
    let page = reader.get_many(ReadPlan { keys: &keys, ..PLAN }).await.unwrap();
    let page: Vec<Bytes> = page.into_iter().map(|record| record.unwrap().value.into()).collect();
    assert_eq!(page, ["local", "peer", "local"]);
}

#[tokio::test]
async fn a_view_starts_over_if_a_record_changes_while_it_spills() {
    let (reader, _directory) = congested();
    assert_eq!(values(&reader, ["raced", "cached"]).await, ["new", "new"]);
}

#[tokio::test]
async fn nothing_spills_until_values_are_small_again() {
    let (reader, _directory) = congested();
    reader.pool().value_sizes().saw(LARGE_VALUE_BYTES);
    assert_eq!(values(&reader, ["a", "b"]).await, ["local", "local"]);
    assert_eq!(reader.pool().value_sizes().expected(), 0);
}
