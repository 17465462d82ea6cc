//! Replicas with lost ranges patch and copy each other.

use super::*;
use crate::{Effort, Export, LogicalHash};

fn change(number: usize, round: u8, is_put: bool) -> RecordChange {
    let attributes = Attributes { expires_at_ms: 7, visible_version: 3, ..Attributes::NONE };
    let (value, version) = (is_put.then(|| value(number, round).into()), 10 + u64::from(round));
    RecordChange { key: key(number).into(), value, version, attributes }
}

/// All keys in the slower tier, under a file that overwrites every `step`-th one or deletes it, in turn.
fn replica(directory: &Path, step: usize) -> Engine {
    let engine = open(directory);
    engine.apply_changes(&Vec::from_iter((0..KEYS).map(|number| change(number, 0, true))), &[]).unwrap();
    demote(&engine);
    let newer = (0..KEYS).step_by(step).map(|number| change(number, 1, number.is_multiple_of(2 * step)));
    engine.apply_changes(&Vec::from_iter(newer), &[]).unwrap();
    engine.flush().unwrap();
    engine
}

/// Corrupts the block at a percentage of a tier's file.
fn lose(engine: &Engine, tier: usize, percent: u64) -> KeyRange {
    let file = newest_file(engine, tier);
    flip(&file, file.bytes * percent / 100);
    scrub(engine, &file).unwrap().lost.remove(0)
}

fn patch(engine: &Engine, from: &Engine) {
    let mut rest = Some(KeyRange::all());
    while let Some(range) = rest {
        rest = engine.apply_patch(engine.begin_patch(range.clone()), from.salvage(&range).unwrap()).unwrap();
    }
}

fn hash(engine: &Engine) -> LogicalHash {
    engine.logical_hash(&KeyRange::all()).unwrap()
}

fn reads(engine: &Engine) -> Vec<Option<Option<Bytes>>> {
    (0..KEYS).map(|number| Some(engine.get(&key(number)).ok()?.map(|record| record.value.into()))).collect()
}

#[test]
fn replicas_with_different_losses_patch_each_other_and_revive_no_deleted_key() {
    let directory = tempfile::tempdir().unwrap();
    let [one, other, intact] = ["a", "b", "c"].map(|name| replica(&directory.path().join(name), 5));
    assert!(!lose(&one, 0, 20).overlaps(&lose(&other, 0, 60)));
    patch(&one, &other);
    patch(&other, &one);
    demote(&one);
    assert_eq!([hash(&one), hash(&other)], [hash(&intact); 2]);
}

#[test]
fn a_patch_keeps_the_writes_since_it_began_and_yields_to_a_range_delete() {
    let directory = tempfile::tempdir().unwrap();
    let [damaged, intact] = ["a", "b"].map(|name| replica(&directory.path().join(name), 5));
    let lost = lose(&damaged, 0, 20);
    let first = (0..KEYS).step_by(10).find(|number| lost.contains(&key(*number))).unwrap();

    let (begun, page) = (damaged.begin_patch(lost.clone()), intact.salvage(&lost).unwrap());
    for engine in [&damaged, &intact] {
        engine.delete_range(&KeyRange::single(&key(first + 1))).unwrap();
    }
    assert!(damaged.apply_patch(begun, page).is_err());

    let (begun, page) = (damaged.begin_patch(lost.clone()), intact.salvage(&lost).unwrap());
    for engine in [&damaged, &intact] {
        let later = [change(first, 2, false), change(first + 5, 2, true), change(first + 10, 2, true)];
        engine.apply_changes(&later, &[]).unwrap();
        // This drops the tombstone.
        demote(engine);
    }
    assert_eq!(damaged.apply_patch(begun, page).unwrap(), None);
    assert_eq!(hash(&damaged), hash(&intact));
}

#[test]
fn a_range_that_both_replicas_have_lost_stays_in_quarantine() {
    let directory = tempfile::tempdir().unwrap();
    let [one, other] = ["a", "b"].map(|name| replica(&directory.path().join(name), 5));
    assert_eq!(lose(&one, 0, 20), lose(&other, 0, 20));
    let before = (one.lost_ranges(), reads(&one));
    patch(&one, &other);
    assert!(before.1.contains(&None) && (one.lost_ranges(), reads(&one)) == before);
}

#[test]
fn the_copy_of_a_damaged_replica_serves_and_refuses_the_same_keys() {
    let directory = tempfile::tempdir().unwrap();
    let [source, target, folder] = ["a", "b", "export"].map(|name| directory.path().join(name));
    let (damaged, copy) = (replica(&source, 5), open(&target));
    lose(&damaged, 0, 20);
    let snapshot = |engine: &Engine| engine.hold_snapshot().unwrap().confine(KeyRange::all());
    assert!(Export::begin(snapshot(&damaged)).is_err());
    let manifest = Export::begin(snapshot(&damaged).with_lost_ranges()).unwrap().write_to(&folder).unwrap();
    assert_eq!(manifest.format, 2, "earlier builds must refuse it");
    copy.install(&copy.lease_range(&KeyRange::all()).unwrap(), &folder, &[]).unwrap();
    drop(copy);

    let copy = open(&target);
    assert_eq!(copy.lost_ranges(), damaged.lost_ranges());
    assert!(reads(&copy) == reads(&damaged));
    assert_eq!(snapshot(&copy).with_lost_ranges().logical_hash(Effort::Full).unwrap(), manifest.logical_hash);
}
