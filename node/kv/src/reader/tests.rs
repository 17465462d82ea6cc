use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use thermocline_engine::{Cancel, Durability, EngineOptions, Environment, KeyRange, Medium, MoveRequest, TierSpec};
use thermocline_shard::program::RecordSource;

use super::page::{FIRST_WINDOW, MAX_WINDOW};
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
    assert_eq!(pool.run_on(1, 0, None, || ()).await, Err(AdmissionError::QueueFull { waiting: 0 }.into()));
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
    for (max_time, count) in [(Duration::ZERO, 1), (Duration::MAX, 2)] {
        let plan = RunPlan { max_time, max_bytes: PAGE_BYTES, descends: false, heats: true, deadline: None };
        let probes = reader.read_run(names.map(Bytes::from).into(), plan).await.unwrap();
        assert_eq!(probes.len(), count);
        assert!(probes.iter().all(|probed| matches!(probed, Ok(Probe::Ready(Some(_))))));
    }
}

/// A reader of two quick tiers, with nothing cached. The keys with even numbers are on the slower one. A value repeats its key.
fn tiered(running: usize, repeats: usize) -> (Reader, Vec<Bytes>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let open = || {
        let tiers = [("hot", 0), ("cold", 1)].map(|(name, rank)| {
            let mut tier = TierSpec::new(name, rank, Medium::Nvme, directory.path().join(name), 1 << 30);
            tier.settings.reserve_bytes = 1 << 20;
            tier
        });
        Engine::open(EngineOptions::new(Vec::from(tiers), 64 << 20), Environment::system(7)).unwrap()
    };
    let (engine, keys) = (open(), Vec::from_iter((0..200).map(|number| Bytes::from(format!("{number:04}")))));
    let fill = |first: usize| {
        for key in keys.iter().skip(first).step_by(2) {
            engine.put(key, &key.repeat(repeats), Durability::Wal).unwrap();
        }
    };
    fill(0);
    let (range, to, cancel) = (KeyRange::all(), "cold".to_owned(), &Cancel::default());
    engine.move_range(&MoveRequest { range, to, bytes_per_second: None, cancel, progress: &|_| {} }).unwrap();
    fill(1);
    engine.flush().unwrap();
    engine.close().unwrap();
    let pool = AdmissionPool::new(Limits { running, waiting: 64, bytes: 16 << 20 });
    (0..64).for_each(|_| pool.speed(1).observe(Duration::from_micros(100)));
    (Reader::new(open(), pool), keys, directory)
}

#[tokio::test]
async fn an_unfinished_read_of_a_quick_tier_names_it() {
    let (reader, keys, _directory) = tiered(1, 1000);
    let request = async {
        assert!(reader.suits_run(1));
        let mut read = Box::pin(reader.fetch(keys[0].clone(), 1, true, None));
        assert!((&mut read).now_or_never().is_none());
        let tier = waits::current().tier_name(|tier| reader.engine().tier_name(tier));
        read.await.unwrap();
        tier
    };
    assert_eq!(waits::scope(request).await, "cold");
}

#[tokio::test]
async fn a_run_descends_only_to_a_quick_tier_with_a_free_permit() {
    let (reader, keys, _directory) = tiered(1, 1000);
    let read = |index: usize| reader.read_single(keys[index].clone(), true, None);
    let held = reader.pool().queue(1).try_permit().unwrap();
    assert_eq!(read(0).await.unwrap(), Probe::Needs(1));
    drop(held);
    assert!(matches!(read(0).await, Ok(Probe::Ready(Some(_)))));
    (0..64).for_each(|_| reader.pool().speed(1).observe(Duration::from_millis(10)));
    assert_eq!(read(100).await.unwrap(), Probe::Needs(1));
    assert_eq!(reader.pool().state().running, 0);
}

#[tokio::test]
async fn pages_return_every_record_of_both_tiers_in_order() {
    for (running, repeats) in [(64, 250), (1, 250), (64, 5000)] {
        let (reader, keys, _directory) = tiered(running, repeats);
        let mut rest = &keys[..];
        while !rest.is_empty() {
            let page = reader.get_many(ReadPlan { keys: rest, ..PLAN }).await.unwrap();
            assert!((1..=5 * PAGE_BYTES / (4 * repeats)).contains(&page.len()), "{} records", page.len());
            for (key, record) in rest.iter().zip(&page) {
                assert!(record.as_ref().unwrap().value == key.repeat(repeats), "{key:?}");
            }
            rest = &rest[page.len()..];
        }
    }
}

#[tokio::test]
async fn memtables_answer_in_place_while_the_fastest_tier_has_no_permit() {
    let (reader, keys, _directory) = tiered(1, 1);
    put(reader.engine(), &["new"], b"1");
    for key in &keys[..40] {
        assert!(matches!(reader.get_in_place(key, true), Ok(Probe::Needs(_))));
    }
    assert_eq!(reader.get_in_place(b"new", true).unwrap(), Probe::Needs(0), "the lookup is skipped");
    let _held = reader.pool().queue(0).try_permit().unwrap();
    assert!(matches!(reader.get_in_place(b"new", true), Ok(Probe::Ready(Some(_)))));
}

#[tokio::test]
async fn a_view_looks_up_most_misses_once() {
    let (reader, keys, _directory) = tiered(1, 5000);
    let before = reader.engine().stats().block_cache_misses;
    for key in &keys {
        let wanted = key.clone();
        let record = reader.run(ReadPlan { heats: false, ..PLAN }, move |view| view.record(&wanted)).await.unwrap();
        assert!(record.unwrap().value == key.repeat(5000), "{key:?}");
        // A busy host must not make the devices look slow.
        (0..64).for_each(|sample| reader.pool().speed(sample % 2).observe(Duration::from_micros(100)));
    }
    let misses = reader.engine().stats().block_cache_misses - before;
    assert!(misses < 300, "{misses} block cache misses in 200 reads");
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
        reader.pool().speed(0).observe(Duration::from_secs(1));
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

/// Reads a head and 10,000 of its elements. The first run that gets to the end then writes the `changed` keys. Returns the runs that did.
async fn complete_runs(changed: &'static [&'static str]) -> usize {
    let (reader, _directory) = reader(1);
    let (engine, runs) = (reader.engine().clone(), Arc::new(AtomicUsize::new(0)));
    put(&engine, &["head"], b"old");
    let (prefix, counted) = (thermocline_structures::elements_start(b"head"), Arc::clone(&runs));
    let read = reader.run(PLAN, move |view| {
        view.record(b"head")?;
        for number in 0..10_000_u64 {
            view.record(&[&prefix[..], &number.to_be_bytes()].concat())?;
        }
        if counted.fetch_add(1, Ordering::Relaxed) == 0 {
            put(&engine, changed, b"new");
        }
        Ok(())
    });
    read.await.unwrap();
    runs.load(Ordering::Relaxed)
}

#[tokio::test]
async fn a_read_of_many_elements_starts_over_only_if_their_head_changes() {
    assert_eq!(complete_runs(&["a", "b", "c", "d", "e", "f", "g", "h"]).await, 1);
    assert_eq!(complete_runs(&["head"]).await, 2);
}
