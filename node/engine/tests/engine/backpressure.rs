//! A tier's size is a limit: writers wait for eviction, and are refused only when nothing can leave.

use std::time::Duration;

use thermocline_engine::classify::Policy;
use thermocline_engine::*;

use crate::support::sized::{self, MIB, fill, hashed, used, value_of};
use crate::support::{audit, eventually};

/// Puts until one is refused. Returns how many were taken, and the refusal.
fn fill_until_refused(engine: &Engine) -> (u64, EngineError) {
    let refused = |number| Some((number, engine.put(&hashed(number), &value_of(number), Durability::Wal).err()?));
    (0..200_000).find_map(refused).expect("200 MB were taken")
}

#[suite::slow]
#[test]
fn loading_many_times_the_fast_tier_is_never_refused_and_stays_within_the_sizes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 32, 1024]);
    for start in (0..120_000).step_by(500) {
        fill(&engine, hashed, start..start + 500);
        let used = used(&engine);
        assert!(used[0] <= 16 * MIB * 11 / 10, "{used:?} after {start} records");
    }
    eventually("the middle tier is within its size", || used(&engine)[1] <= 32 * MIB);
    assert!(used(&engine)[1] > 8 * MIB, "the middle tier is not used: {:?}", used(&engine));
    assert!(
        (0..120_000).step_by(97).all(|number| engine.get(&hashed(number)).unwrap().unwrap().value == value_of(number))
    );
    audit(&engine);
}

#[suite::slow]
#[test]
fn a_snapshot_that_holds_the_evicted_records_does_not_stop_writers() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 1024]);
    fill(&engine, hashed, 0..20_000);
    let snapshot = engine.snapshot().unwrap();
    fill(&engine, hashed, 20_000..40_000);
    assert_eq!(snapshot.scan(&KeyRange::all(), ScanOptions::default()).count(), 20_000);
}

#[suite::slow]
#[test]
fn an_idle_export_pins_no_file_of_the_faster_tiers_and_still_has_its_records() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 32, 1024]);
    fill(&engine, hashed, 0..30_000);
    engine.flush().unwrap();
    let hash = engine.logical_hash(&KeyRange::all()).unwrap();
    let mut export = Export::begin(engine.hold_snapshot().unwrap().confine(KeyRange::all())).unwrap();
    export.next_part().unwrap();
    let files = |tier: &str| std::fs::read_dir(directory.path().join(tier).join("data")).unwrap();
    let old: Vec<_> = files("hot").chain(files("warm")).map(|file| file.unwrap().path()).collect();
    fill(&engine, hashed, 0..100_000);
    crate::support::move_all(&engine, "cold");
    eventually("the files are deleted", || old.iter().all(|file| !file.exists()));
    assert_eq!(export.write_to(&directory.path().join("rest")).unwrap().logical_hash, hash);
}

#[suite::slow]
#[test]
fn arriving_hot_records_take_the_fastest_tier_only_while_it_has_room() {
    let [one, two] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (sender, receiver) = (sized::open(one.path(), &[1024, 1024]), sized::open(two.path(), &[32, 1024]));
    fill(&sender, hashed, 0..9000);
    let (all, folder) = (KeyRange::all(), one.path().join("export"));
    let hash = sender.export(&all, &folder).unwrap().logical_hash;
    let stage = || receiver.stage(&folder, Effort::Full).unwrap();
    let staged_files =
        || ["hot", "cold"].map(|tier| two.path().join(tier).join("incoming").read_dir().unwrap().count());
    let (first, second) = (stage(), stage());
    assert_eq!(staged_files(), [1, 1]);
    receiver.install_staged(&receiver.lease_range(&all).unwrap(), &second, &[]).unwrap();
    assert_eq!(receiver.logical_hash(&all).unwrap(), hash);
    drop(first);
    let _third = stage();
    assert_eq!(staged_files(), [1, 0], "the first has given its room back");
    audit(&receiver);
}

#[suite::slow]
#[test]
fn a_full_store_refuses_puts_by_name_and_takes_them_again_after_deletes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 32]);
    let (taken, refusal) = fill_until_refused(&engine);
    assert!(matches!(refusal, EngineError::Full { .. }), "{refusal:?}");
    assert!(refusal.to_string().contains("all slower tiers are full too"), "{refusal}");
    assert!((40_000..52_000).contains(&taken), "{taken} records of 1 KB fill 48 MiB");
    assert_eq!(engine.stats().refused, 1);

    (0..taken / 2).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    eventually("the deletes have freed space", || used(&engine).iter().sum::<u64>() < 34 * MIB);
    eventually("a put is taken", || engine.put(b"again", b"v", Durability::Wal).is_ok());
    assert!((taken / 2..taken).all(|number| engine.get(&hashed(number)).unwrap().is_some()));
}

#[suite::slow]
#[test]
fn a_full_tier_under_a_paused_policy_says_so_and_takes_writes_when_tiering_resumes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 1024]);
    engine.set_policy(&Policy { paused: true, ..Policy::default() }).unwrap();
    let (taken, refusal) = fill_until_refused(&engine);
    assert!(refusal.to_string().contains("tiering is paused"), "{refusal}");
    assert!(matches!(engine.admit(1), Err(EngineError::Full { .. })));
    engine.set_policy(&Policy::default()).unwrap();
    fill(&engine, hashed, taken..taken + 5000);
}

#[suite::slow]
#[test]
fn a_full_store_slows_puts_during_relief_and_otherwise_refuses_them_with_the_advised_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16]);
    assert!(engine.recent_refusal().is_none());
    engine.advise_capacity(Duration::ZERO, "approve the moves");
    let (taken, refusal) = fill_until_refused(&engine);
    assert!(refusal.to_string().ends_with("; approve the moves"), "{refusal}");
    assert_eq!(engine.recent_refusal().unwrap().to_string(), refusal.to_string());

    engine.advise_capacity(Duration::from_secs(3600), "retry later");
    eventually("puts are delayed", || engine.admit(64 << 10).is_ok_and(|delay| !delay.is_zero()));
    fill(&engine, hashed, taken..taken + 10);
}

#[suite::slow]
#[test]
fn a_range_that_was_wiped_under_a_snapshot_is_reclaimed_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[8, 1024]);
    fill(&engine, hashed, 0..20_000);
    let snapshot = engine.snapshot().unwrap();
    engine.wipe(&engine.lease_range(&KeyRange::all()).unwrap()).unwrap();
    drop(snapshot);
    engine.reclaim().unwrap();
    eventually("the space is free", || used(&engine).iter().sum::<u64>() < 4 * MIB);
}
