//! Reads with a limited reach, write stamps, and the fast tier beside a blocked slow device.

use std::path::Path;

use bytes::Bytes;
use thermocline_engine::*;

use crate::support::clock::StopClock;
use crate::support::pause::Pauses;
use crate::support::sized::{fill, ordered, value_of};
use crate::support::{PATIENCE, move_all, open, open_with, options, put, value};

/// Keys 0 to 999 are in files of the slow tier, and 1000 to 1999 in files of the fast one. No block is cached.
fn tiered(directory: &Path, environment: Environment) -> Engine {
    let engine = open(directory, 2);
    fill(&engine, ordered, 0..1000);
    move_all(&engine, "cold");
    fill(&engine, ordered, 1000..2000);
    engine.flush().unwrap();
    engine.close().unwrap();
    open_with(directory, 2, environment)
}

fn found(probe: Result<Probe<Option<Record>>>) -> Probe<Option<Vec<u8>>> {
    probe.unwrap().map(|record| record.map(|record| record.value.to_vec()))
}

fn change(key: &'static str, value: Option<&'static str>, version: u64) -> RecordChange {
    RecordChange { key: key.into(), value: value.map(Bytes::from), version, attributes: Attributes::NONE }
}

/// Runs `body` while a read of `cold_key` is stuck in the slow tier's emulated medium.
fn beside_a_stuck_read(engine: &Engine, clock: &StopClock, cold_key: &[u8], body: impl FnOnce()) {
    let settings = engine.stats().tiers[1].settings.clone();
    engine.set_tier_settings("cold", TierSettings { throttle_bytes_per_second: Some(1 << 30), ..settings }).unwrap();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            clock.stop_me();
            engine.probe(cold_key, 2)
        });
        clock.wait();
        body();
        assert!(!reader.is_finished(), "the test waited {PATIENCE:?} for the slow device");
        clock.release();
    });
}

#[test]
fn a_gated_probe_asks_only_for_the_slower_tiers_that_it_reaches() {
    let directory = tempfile::tempdir().unwrap();
    let engine = tiered(directory.path(), Environment::system(7));
    let probe = |number, admits: bool| {
        let mut asked = Vec::new();
        let probed = engine.probe_gated(&ordered(number), true, &mut |tier| {
            asked.push(tier);
            admits
        });
        (found(probed), asked)
    };
    assert_eq!(engine.probe_row_cache(&ordered(1500), true), None);
    assert_eq!(probe(1500, false), (Probe::Ready(Some(value_of(1500))), vec![]));
    assert_eq!(probe(500, false), (Probe::Needs(1), vec![1]));
    assert_eq!(probe(500, true), (Probe::Ready(Some(value_of(500))), vec![1]));
    let stats = engine.stats();
    assert_eq!((stats.row_cache_misses, stats.tiers[0].reads, stats.tiers[1].reads), (2, 1, 1));
}

#[test]
fn a_probe_names_the_device_that_it_needs_and_is_counted_once() {
    let directory = tempfile::tempdir().unwrap();
    let engine = tiered(directory.path(), Environment::system(7));
    for (number, tier) in [(1500, 0), (500, 1)] {
        let (key, ready) = (ordered(number), Probe::Ready(Some(value_of(number))));
        assert_eq!(found(engine.probe(&key, tier)), Probe::Needs(tier));
        assert_eq!(found(engine.probe_unheated(&key, tier)), Probe::Needs(tier));
        assert_eq!(found(engine.snapshot().unwrap().probe(&key, tier)), Probe::Needs(tier));
        assert_eq!(found(engine.probe_unheated(&key, tier + 1)), ready);
        assert!(!engine.explain(&key).unwrap().in_row_cache);
        assert_eq!(found(engine.probe(&key, 0)), ready, "its block is cached");
        assert_eq!(found(engine.probe(&key, 0)), ready);
    }
    let stats = engine.stats();
    assert_eq!((stats.reads, stats.row_cache_misses, stats.row_cache_hits), (4, 2, 2));
    assert_eq!((stats.tiers[0].reads, stats.tiers[1].reads), (1, 1));
    assert_eq!(found(engine.probe(b"absent", 0)), Probe::Ready(None));
}

#[test]
fn a_cached_block_of_a_slower_tier_never_answers_for_an_uncached_newer_record() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, key) = (tiered(directory.path(), Environment::system(7)), ordered(500));
    engine.get(&key).unwrap();
    engine.delete(&key, Durability::Wal).unwrap();
    assert_eq!(found(engine.probe(&key, 0)), Probe::Ready(None));
    engine.flush().unwrap();
    assert_eq!(found(engine.probe(&key, 0)), Probe::Needs(0));
    assert_eq!(found(engine.probe(&key, 1)), Probe::Ready(None));
}

#[test]
fn a_range_probe_is_complete_or_names_a_device() {
    let directory = tempfile::tempdir().unwrap();
    let engine = tiered(directory.path(), Environment::system(7));
    engine.delete(&ordered(1001), Durability::Wal).unwrap();
    // Both ends are cached, so the probes miss in the middle of the range.
    engine.multi_get(&[ordered(799), ordered(800), ordered(1199), ordered(1200)]).unwrap();
    let (snapshot, range) = (engine.snapshot().unwrap(), KeyRange::new(ordered(800), ordered(1200)).unwrap());
    for reverse in [false, true] {
        let probe = |reach| snapshot.probe_range(&range, reverse, 390, reach).unwrap();
        assert!(matches!(probe(0), Probe::Needs(_)));
        assert_eq!(probe(1), Probe::Needs(1));
        let scan = snapshot.scan(&range, ScanOptions { reverse, limit: Some(390), ..ScanOptions::default() });
        assert_eq!(probe(2), Probe::Ready(scan.map(Result::unwrap).collect()));
    }
}

#[test]
fn apply_keeps_the_last_value_of_a_cached_key_cached_and_snapshots_keep_theirs() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    engine.apply_changes(&[change("read", Some("old"), 1), change("gone", Some("old"), 1)], &[]).unwrap();
    engine.multi_get(&["read", "gone"]).unwrap();
    let snapshot = engine.snapshot().unwrap();
    let changes = [
        change("read", Some("between"), 2),
        change("gone", Some("between"), 2),
        change("read", Some("new"), 3),
        change("gone", None, 3),
        change("unread", Some("new"), 3),
    ];
    engine.apply_changes(&changes, &[]).unwrap();
    assert_eq!(engine.get_cached(b"read"), Some(Record { value: Bytes::from("new").into(), version: 3 }));
    assert_eq!((engine.get_cached(b"unread"), value(&engine, b"gone")), (None, None));
    assert_eq!(found(snapshot.probe(b"read", 0)), Probe::Ready(Some(b"old".to_vec())));
}

#[test]
fn every_change_of_a_key_raises_its_stamp_and_tier_moves_do_not() {
    let (directory, source) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (engine, key, all) = (tiered(directory.path(), Environment::system(7)), ordered(1500), KeyRange::all());
    let stamps = |action: &dyn Fn()| {
        let stamp = engine.write_stamp();
        assert!(engine.last_written(&key) <= stamp);
        action();
        engine.last_written(&key) > stamp
    };
    assert!(!stamps(&|| _ = put(&engine, b"another", b"v")));
    assert!(!stamps(&|| _ = [move_all(&engine, "cold"), move_all(&engine, "hot"), move_all(&engine, "cold")]));
    let page = engine.hold_snapshot().unwrap().confine(all.clone()).page(&key, 1).unwrap();
    let export = source.path().join("export");
    engine.export(&all, &export).unwrap();
    assert!(stamps(&|| _ = engine.put(&key, b"v", Durability::Buffered).unwrap()));
    assert!(stamps(&|| engine.delete_range(&all).unwrap()));
    assert!(stamps(&|| engine.load(&page.records, 1 << 40).unwrap()));
    assert!(stamps(&|| engine.wipe(&engine.lease_range(&all).unwrap()).unwrap()));
    assert!(stamps(&|| _ = engine.install(&engine.lease_range(&all).unwrap(), &export, &[]).unwrap()));
}

#[test]
fn a_range_counts_as_being_written_throughout_its_wipe() {
    let (directory, pauses) = (tempfile::tempdir().unwrap(), Pauses::default());
    let engine = Engine::open(options(directory.path(), 2), pauses.environment()).unwrap();
    pauses.arm(CrashPoint::WipeHalfDone);
    std::thread::scope(|scope| {
        scope.spawn(|| engine.wipe(&engine.lease_range(&KeyRange::prefix(b"in")).unwrap()).unwrap());
        pauses.wait(CrashPoint::WipeHalfDone);
        assert_eq!(engine.last_written(b"inside"), u64::MAX);
        assert!(engine.last_written(b"outside") <= engine.write_stamp());
        pauses.release(CrashPoint::WipeHalfDone);
    });
}

#[test]
fn the_fast_tier_is_read_and_written_beside_a_stuck_cold_read() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), StopClock::default());
    let engine = tiered(directory.path(), clock.environment());
    beside_a_stuck_read(&engine, &clock, &ordered(500), || {
        assert_eq!(found(engine.probe(&ordered(100), 1)), Probe::Needs(1));
        assert_eq!(found(engine.probe(&ordered(1500), 1)), Probe::Ready(Some(value_of(1500))));
        put(&engine, &ordered(500), b"new");
    });
    assert_eq!(value(&engine, &ordered(500)).unwrap(), b"new", "the stuck read has cached the old value");
}
