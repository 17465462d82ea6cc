//! Exports that are taken part by part, while the store goes on.

use std::os::unix::fs::FileExt;
use std::path::Path;

use rand::RngExt;
use thermocline_engine::*;

use crate::support::clock::StopClock;
use crate::support::{move_to, open, open_with, put, seed};

const RECORDS: u32 = 600;
const LARGE: usize = 10_000;

fn key(i: u32) -> Vec<u8> {
    format!("key{i:05}").into_bytes()
}

fn keys(from: u32, to: u32) -> KeyRange {
    KeyRange::new(key(from), key(to)).unwrap()
}

/// Records that are not to be compressed away: the first half on the cold tier, and every third one there written anew.
fn filled(folder: &Path, test: &str) -> Engine {
    let (engine, (_, mut random)) = (open(folder, 2), seed(test));
    (0..RECORDS).for_each(|i| _ = put(&engine, &key(i), &random.random::<[u8; LARGE]>()));
    move_to(&engine, &keys(0, RECORDS / 2), "cold");
    (0..RECORDS / 2).step_by(3).for_each(|i| _ = put(&engine, &key(i), &random.random::<[u8; LARGE]>()));
    engine
}

fn begin(engine: &Engine, range: &KeyRange) -> Box<Export> {
    Export::begin(engine.hold_snapshot().unwrap().confine(range.clone())).unwrap()
}

#[test]
fn an_export_that_rests_after_each_part_has_what_the_range_held_when_it_began() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (engine, range) = (filled(one.path(), "an export that rests"), keys(10, RECORDS - 10));
    let before = engine.logical_hash(&range).unwrap();
    let (mut export, folder) = (begin(&engine, &range), tempfile::tempdir().unwrap());
    let mut parts = 0;
    while let Some(ExportPart { file, offset, content }) = export.next_part().unwrap() {
        let file = std::fs::File::options().write(true).create(true).truncate(false).open(folder.path().join(file));
        file.unwrap().write_all_at(&content, offset).unwrap();
        export.rest();
        parts += 1;
        put(&engine, &key(RECORDS - 10 - parts), b"later");
        if parts == 5 {
            move_to(&engine, &KeyRange::all(), "cold");
        }
    }
    assert!(parts > 20, "{parts}");
    let other = open(two.path(), 2);
    let manifest = other.install(&other.lease_range(&range).unwrap(), folder.path(), &[]).unwrap();
    assert_eq!((manifest.logical_hash, other.logical_hash(&KeyRange::all()).unwrap()), (before, before));
}

/// Wipes the first half beside a snapshot of a range; the bytes left on the cold tier, and whether the snapshot has all it had.
fn wipe_beside(held: &KeyRange) -> (u64, bool) {
    let folder = tempfile::tempdir().unwrap();
    let engine = filled(folder.path(), "a wipe beside a snapshot");
    let before = engine.logical_hash(held).unwrap();
    let snapshot = engine.hold_snapshot().unwrap().confine(held.clone());
    engine.wipe(&engine.lease_range(&keys(0, RECORDS / 2)).unwrap()).unwrap();
    let cold = engine.range_size(&KeyRange::all()).unwrap().tier_bytes[1];
    (cold, snapshot.logical_hash(Effort::Full).unwrap() == before)
}

#[test]
fn a_wipe_gives_its_space_back_at_once_beside_the_copy_of_another_range() {
    let (cold, is_whole) = wipe_beside(&keys(RECORDS / 2, RECORDS));
    assert!(is_whole && cold < 10 * LARGE as u64, "{cold}");
}

#[test]
fn a_wipe_takes_nothing_from_the_copy_of_a_range_that_it_overlaps() {
    assert!(wipe_beside(&keys(RECORDS / 2 - 5, RECORDS)).1);
}

#[test]
fn a_staged_export_needs_its_folder_no_more_and_is_installed_once_by_its_own_store() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (engine, other, all) = (filled(one.path(), "a staged export"), open(two.path(), 2), KeyRange::all());
    let folder = one.path().join("export");
    let hash = engine.export(&all, &folder).unwrap().logical_hash;
    let staged = other.stage(&folder, Effort::Light).unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    assert_eq!(other.logical_hash(&all).unwrap().records, 0, "nothing has changed yet");
    let install = |into: &Engine| into.install_staged(&into.lease_range(&all).unwrap(), &staged, &[]);
    assert!(matches!(install(&engine), Err(EngineError::Invalid(_))));
    install(&other).unwrap();
    assert!(matches!(install(&other), Err(EngineError::Invalid(_))));
    assert_eq!([&engine, &other].map(|store| store.logical_hash(&all).unwrap()), [hash; 2]);
}

#[test]
fn a_light_hash_is_the_same_takes_breaks_and_ends_when_the_store_closes() {
    let (folder, clock) = (tempfile::tempdir().unwrap(), StopClock::default());
    drop(filled(folder.path(), "a light hash"));
    let engine = open_with(folder.path(), 2, clock.environment());
    let snapshot = engine.hold_snapshot().unwrap().confine(KeyRange::all());
    assert_eq!(snapshot.logical_hash(Effort::Light).unwrap(), engine.logical_hash(&KeyRange::all()).unwrap());
    std::thread::scope(|scope| {
        let hashing = scope.spawn(|| {
            clock.stop_me();
            snapshot.logical_hash(Effort::Light)
        });
        clock.wait();
        engine.close().unwrap();
        clock.release();
        assert!(matches!(hashing.join().unwrap(), Err(EngineError::Cancelled)));
    });
}
