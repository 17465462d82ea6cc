//! A purge drops exactly the records that were copied, and never those that a snapshot still needs.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use super::demote::{Demotion, Lookups};
use super::purge::Source;
use super::race_test::open;
use super::segment::{Scope, demote_parts, demote_segment};
use super::stream::Streamed;
use crate::cancel::Cancel;
use crate::format::record::RecordKind;
use crate::lease::RangeLease;
use crate::rocks::Compactions;
use crate::stats::MoveReason;
use crate::{Durability, Engine, KeyRange};

const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"kept"];

fn is_kept(key: &[u8], _: RecordKind) -> bool {
    key.starts_with(b"kept")
}

fn demotion(cancel: &Cancel) -> Demotion<'_> {
    Demotion {
        from: 0,
        to: 1,
        reason: MoveReason::Watermark,
        keep: &is_kept,
        lookups: Lookups::Avoided,
        pace: None,
        cancel,
        progress: &|_| (),
        enough: u64::MAX,
    }
}

/// Copies all keys without the prefix `kept` to the cold tier.
fn streamed(engine: &Engine) -> (RangeLease, Streamed) {
    let mut streamed = Streamed::default();
    let lease = engine.mover().lease_into(1, &KeyRange::all()).unwrap();
    engine.mover().stream_down(&lease, &demotion(&Cancel::default()), &mut streamed).unwrap();
    (lease, streamed)
}

fn filled(folder: &std::path::Path) -> Engine {
    let engine = open(folder, 2);
    for key in KEYS {
        engine.put(key, b"old", Durability::Wal).unwrap();
    }
    engine
}

fn purge(engine: &Engine, lease: &RangeLease, streamed: Streamed) -> u64 {
    let source = Source { tier: 0, range: &KeyRange::all(), takes_all: true };
    engine.mover().purge(lease, source, streamed).unwrap().0.records
}

fn first_tiers(engine: &Engine) -> [String; 4] {
    KEYS.map(|key| engine.explain(key).unwrap().copies[0].tier.clone())
}

#[test]
fn a_record_that_is_written_after_its_copy_survives_the_purge() {
    for (compactions, is_sorted) in
        [(Compactions::Usual, true), (Compactions::Manual, false), (Compactions::Manual, true)]
    {
        let folder = tempfile::tempdir().unwrap();
        let engine = filled(folder.path());
        engine.storage().database.set_compactions(0, compactions).unwrap();
        if is_sorted {
            engine.storage().compact(0, &KeyRange::all()).unwrap();
        }
        let (lease, streamed) = streamed(&engine);
        engine.put(b"b", b"new", Durability::Wal).unwrap();
        purge(&engine, &lease, streamed);
        assert_eq!(first_tiers(&engine), ["cold", "hot", "cold", "hot"], "{compactions:?}");
        let values = KEYS.map(|key| engine.get(key).unwrap().unwrap().value.to_vec());
        assert_eq!(values, [b"old", b"new", b"old", b"old"], "{compactions:?}");
    }
}

#[test]
fn a_snapshot_from_before_the_copies_still_reads_every_purged_record() {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path());
    let snapshot = engine.snapshot().unwrap();
    let (lease, streamed) = streamed(&engine);
    assert_eq!(purge(&engine, &lease, streamed), 3);
    assert_eq!(first_tiers(&engine), ["cold", "cold", "cold", "hot"]);
    assert_eq!(snapshot.scan(&KeyRange::all(), crate::ScanOptions::default()).map(Result::unwrap).count(), KEYS.len());
}

#[test]
fn a_compaction_after_a_purge_has_ended_drops_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path());
    let (_lease, streamed) = streamed(&engine);
    let now = engine.storage().database.raw().latest_sequence_number();
    drop(engine.storage().database.begin_purge(0, &Arc::new(streamed.records), now).unwrap());
    engine.storage().compact(0, &KeyRange::all()).unwrap();
    assert_eq!(first_tiers(&engine), ["hot"; 4]);
}

#[test]
fn a_purge_in_a_flood_does_not_compact_the_records_that_arrived_during_the_copy() {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path());
    let database = &engine.storage().database;
    database.set_compactions(0, Compactions::Manual).unwrap();
    let (lease, streamed) = streamed(&engine);
    database.raw().wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    engine.put(b"late", b"new", Durability::Wal).unwrap();
    assert_eq!(purge(&engine, &lease, streamed), 3);
    let files = database.files(0).unwrap();
    let compacted: Vec<_> = files.iter().filter(|file| file.level > 0).map(|file| &file.last[..]).collect();
    assert_eq!(compacted, [b"kept"]);
}

#[test]
fn a_purge_of_new_records_does_not_rewrite_the_hot_ones_between_them() {
    use rand::{RngExt, SeedableRng};

    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let (database, mut random) = (&engine.storage().database, rand_chacha::ChaCha8Rng::seed_from_u64(1));
    let mut put = |key: &str| {
        let mut value = vec![0_u8; 16 << 10];
        random.fill(&mut value[..]);
        engine.put(key.as_bytes(), &value, Durability::Wal).unwrap();
    };
    // A last level that is larger than the base level has a level above it.
    database.raw().set_options_cf(database.tier(0), &[("max_bytes_for_level_base", "100000")]).unwrap();
    (0..32).for_each(|number| put(&format!("kept{number}")));
    engine.storage().compact(0, &KeyRange::all()).unwrap();
    let files = database.counted_files(0).unwrap();
    assert_eq!(files.iter().filter(|file| file.facts.level == 6).map(|file| file.entries).sum::<u64>(), 32);
    let hot_files = || {
        let files = database.raw().live_files().unwrap().into_iter();
        files.filter(|file| file.num_entries > 2 && file.level > 0).map(|file| file.name).collect::<Vec<_>>()
    };
    let before = hot_files();
    ["a", "z"].into_iter().for_each(put);
    let (lease, streamed) = streamed(&engine);
    assert_eq!(purge(&engine, &lease, streamed), 2);
    assert_eq!(hot_files(), before);
}

#[test]
fn threads_evict_the_parts_of_a_segment() {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path());
    let lease = engine.mover().lease_into(1, &KeyRange::all()).unwrap();
    let parts = [("", "b"), ("b", "c"), ("c", "")].map(|(start, end)| KeyRange::new(start, end).unwrap());
    let outcome = demote_parts(engine.mover(), &lease, &parts, &demotion(&Cancel::default()), &is_kept, Scope::All);
    assert!(outcome.error.is_none() && outcome.is_compacted && outcome.moved.records == 3, "{outcome:?}");
    assert_eq!(first_tiers(&engine), ["cold", "cold", "cold", "hot"]);
}

#[test]
fn an_eviction_of_new_records_skips_the_last_level_and_uncovers_nothing_in_it() {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path());
    engine.storage().compact(0, &KeyRange::all()).unwrap();
    engine.put(b"b", b"new", Durability::Wal).unwrap();
    engine.flush().unwrap();
    let lease = engine.mover().lease_into(1, &KeyRange::all()).unwrap();
    let outcome = demote_segment(engine.mover(), &lease, &demotion(&Cancel::default()), true, Scope::NewRecords);
    assert!(outcome.error.is_none(), "{outcome:?}");
    assert_eq!(first_tiers(&engine), ["hot", "cold", "hot", "hot"]);
    assert_eq!(&engine.reader().find(b"b").unwrap().unwrap().value[..], b"new");
}
