//! Deleted and overwritten records give their space back in every tier, without further writes.

use thermocline_engine::*;

use crate::support::sized::{self, MIB, fill, hashed, used, value_of};
use crate::support::{audit, eventually, move_all, placed, put, value};

const RECORDS: u64 = 16_000;
const SIZES: [u64; 3] = [256, 256, 1024];

#[test]
fn deleted_records_leave_every_tier_by_themselves() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &SIZES);
    for (part, tier) in (0..).zip(["cold", "warm", "hot"]) {
        fill(&engine, hashed, part * RECORDS..(part + 1) * RECORDS);
        if tier != "hot" {
            move_all(&engine, tier);
        }
    }
    assert!(used(&engine).iter().all(|bytes| *bytes > 14 * MIB), "{:?}", used(&engine));
    (0..3 * RECORDS).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    eventually("all tiers are nearly empty", || used(&engine).iter().all(|bytes| *bytes < 2 * MIB));
    assert_eq!(engine.snapshot().unwrap().scan(&KeyRange::all(), ScanOptions::default()).count(), 0);
}

#[test]
fn overwritten_records_lose_their_older_versions_and_their_neighbours_stay() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &SIZES);
    fill(&engine, hashed, 0..RECORDS);
    move_all(&engine, "cold");
    let before = engine.snapshot().unwrap();
    (0..RECORDS / 2).for_each(|number| _ = put(&engine, &hashed(number), b"new"));
    engine.reclaim().unwrap();
    assert_eq!(before.get(&hashed(0)).unwrap().unwrap().value, value_of(0));
    drop(before);
    engine.reclaim().unwrap();
    eventually("half of cold is free", || used(&engine)[2] < 9 * MIB);
    assert_eq!(placed(&engine, &hashed(0)), [("hot".to_owned(), RecordKind::Value)]);
    engine.close().unwrap();

    let engine = sized::open_still(directory.path(), &SIZES);
    for number in 0..RECORDS {
        let expected = if number < RECORDS / 2 { b"new".to_vec() } else { value_of(number) };
        assert_eq!(value(&engine, &hashed(number)), Some(expected));
    }
    audit(&engine);
}

#[test]
fn a_few_scattered_deletes_do_not_rewrite_a_slow_tier() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &SIZES);
    fill(&engine, hashed, 0..RECORDS);
    move_all(&engine, "cold");
    (0..RECORDS / 100).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    engine.reclaim().unwrap();
    assert_eq!(placed(&engine, &hashed(0)).len(), 2);
    assert_eq!(value(&engine, &hashed(0)), None);
}

#[test]
fn a_thorough_pass_frees_a_few_scattered_deletes_in_any_number_of_tiers() {
    for sizes in [&SIZES[..1], &SIZES] {
        let directory = tempfile::tempdir().unwrap();
        let engine = sized::open_still(directory.path(), sizes);
        fill(&engine, hashed, 0..4000);
        if sizes.len() > 1 {
            move_all(&engine, "cold");
        }
        let reclaimed = || engine.reclaim_thoroughly(&[KeyRange::all()]).unwrap().then(|| engine.fill().used_bytes);
        let (before, snapshot) = (reclaimed().unwrap(), engine.snapshot().unwrap());
        (0..200).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
        assert!(engine.has_snapshot_before(engine.sequence_number()));
        drop(snapshot);
        assert!(!engine.has_snapshot_before(engine.sequence_number()));
        let after = reclaimed().unwrap();
        assert!(after + 180_000 < before, "{before} bytes became {after} in {sizes:?}");
    }
}

#[test]
fn a_few_deletes_in_an_expedited_range_free_their_space_under_writes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &SIZES);
    fill(&engine, hashed, 0..4000);
    move_all(&engine, "cold");
    let in_cold = || engine.range_size(&KeyRange::all()).unwrap().tier_bytes[2];
    let before = in_cold();
    (0..200).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    engine.expedite_reclaim(vec![KeyRange::all()]);
    eventually("the slowest tier shrinks", || {
        put(&engine, b"neighbour", b"1");
        in_cold() < before / 100 * 97
    });
    assert_eq!([199, 200].map(|number| value(&engine, &hashed(number))), [None, Some(value_of(200))]);
}

#[test]
fn a_few_deletes_in_an_expedited_range_free_their_space_under_a_fastest_tier() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &SIZES);
    fill(&engine, hashed, 0..4000);
    move_all(&engine, "cold");
    let in_cold = || engine.range_size(&KeyRange::all()).unwrap().tier_bytes[2];
    let (before, ranges) = (in_cold(), vec![KeyRange::prefix(b"user")]);
    let rule = TierRule::new("users".to_owned(), ranges.clone(), Some("cold".to_owned()), None);
    engine.set_tier_rules(&[rule]).unwrap();
    engine.expedite_reclaim(ranges);
    (0..200).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    // The rule acts before the reclaimer does.
    engine.place().unwrap();
    eventually("the slowest tier shrinks", || in_cold() < before / 100 * 97);
    assert_eq!([199, 200].map(|number| value(&engine, &hashed(number))), [None, Some(value_of(200))]);
}

#[suite::slow]
#[test]
fn large_deleted_values_in_an_expedited_range_free_their_space_beside_small_records() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[512, 1024]);
    // Together they exceed what any single delete may have rewritten.
    let (count, large) = (300, (0..1000).flat_map(value_of).collect::<Vec<u8>>());
    (0..count).for_each(|number| _ = put(&engine, &sized::ordered(number), &large));
    fill(&engine, hashed, 0..RECORDS);
    move_all(&engine, "cold");
    assert!(used(&engine)[1] > 280 * MIB, "{:?}", used(&engine));
    (0..count).for_each(|number| _ = engine.delete(&sized::ordered(number), Durability::Wal).unwrap());
    engine.expedite_reclaim(vec![KeyRange::all()]);
    eventually("only the small records are left", || used(&engine)[1] < 64 * MIB);
    assert_eq!(value(&engine, &hashed(0)), Some(value_of(0)));
}

fn keys(engine: &Engine) -> u64 {
    engine.stats().tiers.iter().map(|tier| tier.keys).sum()
}

#[test]
fn deleted_keys_stop_counting_before_they_are_reclaimed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &SIZES);
    fill(&engine, hashed, 0..2000);
    move_all(&engine, "cold");
    fill(&engine, hashed, 2000..3000);
    (0..1500).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    assert!((1400..1600).contains(&keys(&engine)), "{}", keys(&engine));
    (1500..3000).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    assert!(keys(&engine) <= 3, "{}", keys(&engine));
}

#[test]
fn a_pass_finds_the_tombstones_from_before_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &SIZES);
    fill(&engine, hashed, 0..1000);
    (0..900).for_each(|number| _ = engine.delete(&hashed(number), Durability::Wal).unwrap());
    engine.close().unwrap();

    let engine = sized::open_still(directory.path(), &SIZES);
    engine.reclaim().unwrap();
    assert!((90..=100).contains(&keys(&engine)), "{}", keys(&engine));
}
