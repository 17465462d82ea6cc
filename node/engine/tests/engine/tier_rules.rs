//! Rules keep key ranges between a fastest and a slowest tier, whatever their heat.

use std::ops::Range;

use thermocline_engine::*;

use crate::support::sized::{self, fill, hashed, value_of};
use crate::support::{audit, eventually, move_all, open, placed, value};

fn ruled(number: u64) -> Vec<u8> {
    format!("ruled/{number:08}").into_bytes()
}

fn rule(prefix: &str, fastest: Option<&str>, slowest: Option<&str>) -> TierRule {
    let ranges = vec![KeyRange::prefix(prefix.as_bytes())];
    TierRule::new(prefix.to_owned(), ranges, fastest.map(str::to_owned), slowest.map(str::to_owned))
}

fn pin(engine: &Engine, tier: &str) {
    engine.set_tier_rules(&[rule("ruled/", None, Some(tier))]).unwrap();
}

fn states(engine: &Engine) -> Vec<TierRuleState> {
    engine.tier_rule_states().into_iter().map(|(_, state)| state).collect()
}

fn tier_of(engine: &Engine, key: &[u8]) -> String {
    placed(engine, key).remove(0).0
}

fn scanned(snapshot: &Snapshot<'_>) -> usize {
    let records = snapshot.scan(&KeyRange::prefix(b"ruled/"), ScanOptions::default());
    records.collect::<Result<Vec<_>>>().unwrap().len()
}

#[track_caller]
fn assert_in(engine: &Engine, numbers: Range<u64>, tier: &str) {
    for number in numbers {
        assert_eq!(tier_of(engine, &ruled(number)), tier, "record {number}, {:?}", states(engine));
        assert_eq!(engine.peek(&ruled(number)).unwrap().unwrap().value, value_of(number));
    }
    audit(engine);
}

#[test]
fn a_new_pin_loads_only_its_live_records_and_outlasts_a_restart_and_a_manual_move() {
    for tier in ["hot", "warm"] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 3);
        fill(&engine, ruled, 0..200);
        fill(&engine, hashed, 0..1);
        move_all(&engine, "cold");
        engine.delete(&ruled(0), Durability::Wal).unwrap();
        pin(&engine, tier);
        engine.close().unwrap();

        let engine = open(directory.path(), 3);
        assert_eq!(states(&engine), [TierRuleState::Moving]);
        engine.place().unwrap();
        assert_eq!(states(&engine), [TierRuleState::Placed]);
        assert_eq!(tier_of(&engine, &hashed(0)), "cold");
        move_all(&engine, "cold");
        assert_in(&engine, 1..200, tier);
        assert_eq!(value(&engine, &ruled(0)), None);
        assert_eq!(engine.place().unwrap(), Moved::default());
        assert!(engine.explain(&ruled(1)).unwrap().rule.contains("ruled/"));

        engine.set_tier_rules(&[]).unwrap();
        move_all(&engine, "cold");
        assert_in(&engine, 1..200, "cold");
    }
}

#[test]
fn only_reads_within_a_loaded_pin_skip_the_slow_device() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    fill(&engine, ruled, 0..500);
    move_all(&engine, "cold");
    // The load finds these above, and so caches no block of the slow tier.
    fill(&engine, ruled, 0..500);
    let fast_scan = |prefix: &[u8]| {
        let snapshot = engine.snapshot().unwrap();
        snapshot.probe_range(&KeyRange::prefix(prefix), false, 1000, 1).unwrap().map(|records| records.len())
    };
    pin(&engine, "hot");
    assert_eq!(fast_scan(b"ruled/"), Probe::Needs(1));
    engine.place().unwrap();
    assert_eq!([fast_scan(b"ruled/"), fast_scan(b"r")], [Probe::Ready(500), Probe::Needs(1)]);
    let missing = engine.probe_gated(b"ruled/00000007x", true, &mut |tier| panic!("tier {tier} was asked"));
    assert!(matches!(missing, Ok(Probe::Ready(None))));
    engine.set_tier_rules(&[]).unwrap();
    assert_eq!(fast_scan(b"ruled/"), Probe::Needs(1));
}

#[test]
fn snapshots_stay_whole_while_a_pin_comes_and_goes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 3);
    fill(&engine, ruled, 0..50);
    let mut snapshots = Vec::new();
    for tier in ["cold", "hot", "warm", "cold", "warm", "hot"] {
        pin(&engine, tier);
        move_all(&engine, "cold");
        snapshots.push(engine.snapshot().unwrap());
        engine.place().unwrap();
        snapshots.push(engine.snapshot().unwrap());
        for (age, snapshot) in snapshots.iter().rev().enumerate() {
            let found = (scanned(snapshot), snapshot.get(&ruled(7)).unwrap().is_some());
            assert_eq!(found, (50, true), "pinned to {tier}, {age} snapshots ago");
        }
    }
}

#[test]
fn writes_sink_to_their_fastest_tier_and_reads_do_not_lift_them() {
    for tier in ["warm", "cold"] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 3);
        engine.set_tier_rules(&[rule("ruled/", Some(tier), None)]).unwrap();
        engine.place().unwrap();
        fill(&engine, ruled, 0..50);
        fill(&engine, hashed, 0..1);
        assert_eq!(engine.place().unwrap().records, 50);
        for _ in 0..20 {
            (0..50).for_each(|number| assert!(value(&engine, &ruled(number)).is_some()));
            assert_eq!(engine.place().unwrap(), Moved::default());
        }
        assert_in(&engine, 0..50, tier);
        assert_eq!(tier_of(&engine, &hashed(0)), "hot");
    }
}

#[test]
fn a_pin_covers_installed_restored_and_imported_records() {
    let directory = tempfile::tempdir().unwrap();
    let [source, engine] = ["source", "target"].map(|name| open(&directory.path().join(name), 2));
    pin(&engine, "hot");
    engine.place().unwrap();
    fill(&source, ruled, 0..50);
    move_all(&source, "cold");
    let export = directory.path().join("export");
    source.export(&KeyRange::all(), &export).unwrap();
    engine.install(&engine.lease_range(&KeyRange::all()).unwrap(), &export, &[]).unwrap();
    assert_eq!(scanned(&engine.snapshot().unwrap()), 50);
    engine.place().unwrap();

    engine.load(&[TieredRecord::new(ruled(50).into(), value_of(50).into(), 20, 0)], 1000).unwrap();
    let imported = RecordChange {
        key: ruled(51).into(),
        value: Some(value_of(51).into()),
        version: 1001,
        attributes: Attributes::NONE,
    };
    engine.apply_with_bulk(&[imported], &[0], &[]).unwrap();
    assert_in(&engine, 0..52, "hot");
}

#[test]
fn an_invalid_rule_is_reported_and_overlapping_rules_change_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let rules = [rule("a", None, Some("tape")), rule("b", Some("cold"), Some("hot")), rule("c", None, Some("cold"))];
    engine.set_tier_rules(&rules).unwrap();
    let refused = engine.set_tier_rules(&[rule("x", None, None), rule("xy", None, None)]).unwrap_err();
    assert!(refused.to_string().contains("x and xy overlap"), "{refused}");
    assert_eq!(states(&engine), [TierRuleState::Invalid, TierRuleState::Invalid, TierRuleState::Placed]);
    assert_eq!([b"a", b"b", b"c", b"d"].map(|key| engine.is_pinned(key)), [false, false, true, false]);
}

#[suite::slow]
#[test]
fn an_unread_pin_stays_through_its_own_overwrites_and_a_flood() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 1024]);
    pin(&engine, "hot");
    (0..8).for_each(|_| fill(&engine, ruled, 0..4000));
    fill(&engine, hashed, 0..50_000);
    assert_in(&engine, 0..4000, "hot");
    assert!((0..4000).all(|number| placed(&engine, &ruled(number)).len() == 1), "a pinned record was evicted");
}

#[suite::slow]
#[test]
fn a_pin_larger_than_its_tier_yields_to_writers_and_resumes_when_it_shrinks() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[16, 1024]);
    pin(&engine, "hot");
    fill(&engine, ruled, 0..40_000);
    assert_eq!(scanned(&engine.snapshot().unwrap()), 40_000);
    eventually("the pin yields", || states(&engine) == [TierRuleState::Yielded]);
    engine.delete_range(&KeyRange::all().from_key(&ruled(2000))).unwrap();
    engine.reclaim().unwrap();
    eventually("the pin is loaded again", || states(&engine) == [TierRuleState::Placed]);
    assert_eq!(scanned(&engine.snapshot().unwrap()), 2000);
    assert_in(&engine, 0..2000, "hot");
}
