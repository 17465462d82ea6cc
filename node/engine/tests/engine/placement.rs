//! Records reach the tier that their reads earn, with the default policy and far more data than memory. These tests count reads
//! per tier and assert no time.

use std::ops::Range;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use thermocline_engine::classify::Policy;
use thermocline_engine::*;

use crate::support::sized::{self, MIB, fill, hashed, ordered, used, value_of};
use crate::support::{audit, eventually, move_all, placed, seed};

const RECORDS: u64 = 120_000;
const FAST_MIB: u64 = 16;
/// Half of the fast tier.
const HOT: u64 = 8_000;
/// Reads between two rounds of placement.
const ROUND: u64 = 500;

/// A store whose records are all in the slowest tier.
struct Store {
    engine: Engine,
    key: fn(u64) -> Vec<u8>,
    random: ChaCha8Rng,
    _directory: TempDir,
}

impl Store {
    fn new(test: &str, sizes: &[u64], key: fn(u64) -> Vec<u8>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = sized::open_still(directory.path(), sizes);
        let mut numbers: Vec<u64> = (0..RECORDS).collect();
        numbers.sort_by_cached_key(|number| key(*number));
        let mut load = engine.bulk_load(BulkMode::Sorted).unwrap();
        numbers.into_iter().for_each(|number| load.put(key(number), value_of(number)).unwrap());
        load.finish().unwrap();
        move_all(&engine, "cold");
        engine.place().unwrap();
        Self { engine, key, random: seed(test).1, _directory: directory }
    }

    /// Reads, 95 % of the time in `hot`. Returns each tier's share of the reads that reached a tier.
    fn read(&mut self, hot: Range<u64>, reads: u64) -> Vec<f64> {
        let served = |engine: &Engine| -> Vec<u64> { engine.stats().tiers.iter().map(|tier| tier.reads).collect() };
        let before = served(&self.engine);
        for read in 1..=reads {
            let among = if self.random.random_bool(0.95) { hot.clone() } else { 0..RECORDS };
            let number = self.random.random_range(among);
            let record = self.engine.get(&(self.key)(number)).unwrap().unwrap();
            if read % ROUND == 0 {
                assert_eq!(record.value, value_of(number));
                self.engine.place().unwrap();
            }
        }
        let served: Vec<u64> = served(&self.engine).iter().zip(before).map(|(after, before)| after - before).collect();
        served.iter().map(|reads| *reads as f64 / served.iter().sum::<u64>() as f64).collect()
    }

    /// The shares after a warm-up of so many reads for each hot record.
    fn settle(&mut self, hot: Range<u64>, reads_each: u64) -> Vec<f64> {
        self.read(hot.clone(), (hot.end - hot.start) * reads_each);
        self.read(hot, 10_000)
    }

    fn promoted(&self) -> u64 {
        let moves = self.engine.stats().moves;
        moves.iter().filter(|moved| moved.reason == MoveReason::Promote).map(|moved| moved.records).sum()
    }
}

#[suite::slow]
#[test]
fn a_scattered_hot_set_of_half_the_fast_tier_is_promoted_and_replaced_when_it_shifts() {
    let mut store = Store::new("scattered", &[FAST_MIB, 1024], hashed);
    let shares = store.settle(0..HOT, 10);
    assert!(shares[0] > 0.9, "{shares:?}");
    let shares = store.settle(HOT..2 * HOT, 30);
    assert!(shares[0] > 0.9, "after the shift: {shares:?}");
    assert!(used(&store.engine)[0] <= FAST_MIB * MIB);
    audit(&store.engine);
}

#[suite::long]
#[test]
fn a_contiguous_hot_set_is_promoted_and_survives_a_scan_and_a_flood_of_writes() {
    let mut store = Store::new("contiguous", &[FAST_MIB, 1024], ordered);
    let hot = 50_000..50_000 + HOT;
    assert!(store.settle(hot.clone(), 12)[0] > 0.9);
    let promoted = store.promoted();
    let snapshot = store.engine.snapshot().unwrap();
    assert_eq!(snapshot.scan(&KeyRange::all(), ScanOptions::default()).count() as u64, RECORDS);
    drop(snapshot);
    for start in (RECORDS..RECORDS + 40_000).step_by(1000) {
        fill(&store.engine, hashed, start..start + 1000);
        store.engine.place().unwrap();
    }
    assert_eq!(store.promoted(), promoted);
    let shares = store.read(hot, 2000);
    assert!(shares[0] > 0.88, "{shares:?}");
}

#[suite::slow]
#[test]
fn uniform_reads_promote_next_to_nothing() {
    let mut store = Store::new("uniform", &[FAST_MIB, 1024], hashed);
    store.read(0..RECORDS, 60_000);
    assert!(store.promoted() < 600, "{} of 60,000 reads", store.promoted());
}

#[suite::long]
#[test]
fn the_middle_tier_gets_the_hot_records_that_the_fast_one_has_no_room_for() {
    let mut store = Store::new("middle", &[4, 24, 1024], hashed);
    let shares = store.settle(0..HOT, 14);
    assert!(shares[0] > 0.1 && shares[1] > 0.4 && shares[2] < 0.1, "{shares:?}");
    let promoted = store.promoted();
    store.read(0..HOT, 20_000);
    assert!(
        store.promoted() - promoted < 2000,
        "equally hot records displace each other: {}",
        store.promoted() - promoted
    );
    audit(&store.engine);
}

#[suite::long]
#[test]
fn a_follower_that_serves_no_reads_has_the_hot_set_of_its_leader() {
    let sizes = [FAST_MIB, 1024];
    let (mut leader, mut follower) = (Store::new("leader", &sizes, hashed), Store::new("follower", &sizes, hashed));
    let mut cursor = HintCursor::default();
    for (hot, reads_each) in [(0..HOT, 10), (HOT..2 * HOT, 30)] {
        leader.settle(hot.clone(), reads_each);
        for _ in 0..8 {
            let hints = leader.engine.placement_hints(&KeyRange::all(), &mut cursor).unwrap();
            follower.engine.follow_placement(&hints).unwrap();
            follower.engine.place().unwrap();
        }
        let shares = follower.read(hot, 1000);
        assert!(shares[0] > 0.85, "{shares:?}");
    }
}

#[suite::slow]
#[test]
fn deltas_alone_warm_a_follower_that_skips_each_of_them_once() {
    let sizes = [FAST_MIB, 1024];
    let (mut leader, mut follower) = (Store::new("leader", &sizes, hashed), Store::new("follower", &sizes, hashed));
    let deltas = |store: &Store| store.engine.take_hint_deltas(&[KeyRange::all()]).messages.concat();
    for (hot, reads_each) in [(0..HOT, 12), (HOT..2 * HOT, 32)] {
        assert!(deltas(&leader).is_empty());
        for _ in 0..HOT * reads_each / 2000 {
            leader.read(hot.clone(), 2000);
            for hints in deltas(&leader) {
                let skipped = follower.engine.follow_hints(&hints, HintSource::Local, Duration::ZERO).unwrap().skipped;
                assert_eq!(hints, skipped);
                leader.engine.requeue_hints(&skipped).unwrap();
            }
            for hints in deltas(&leader) {
                follower.engine.follow_placement(&hints).unwrap();
            }
            follower.engine.place().unwrap();
        }
        let shares = follower.read(hot, 1000);
        assert!(shares[0] > 0.85, "{shares:?}");
    }
}

#[suite::slow]
#[test]
fn a_follower_is_warmed_by_values_and_stays_warm_through_a_long_write_load() {
    let (sizes, range) = ([FAST_MIB, 1024], &KeyRange::all());
    let (mut leader, mut follower) = (Store::new("leader", &sizes, hashed), Store::new("follower", &sizes, hashed));
    for _ in 0..HOT * 12 / 2000 {
        for hints in leader.engine.take_hint_deltas(std::slice::from_ref(range)).messages.concat() {
            let mut wanted = follower.engine.follow_hints(&hints, HintSource::Offered, Duration::MAX).unwrap().wanted;
            let stamp = follower.engine.write_stamp();
            while !wanted.is_empty() {
                let page = leader.engine.hint_values(&wanted, range).unwrap();
                let source = HintSource::Sent { values: &page.values, stamp, range };
                follower.engine.follow_hints(&page.hints, source, Duration::MAX).unwrap();
                wanted = page.rest.to_vec();
            }
        }
        follower.engine.place().unwrap();
        leader.read(0..HOT, 2000);
    }
    // Four times the fast tier.
    for start in (RECORDS..RECORDS + 64_000).step_by(1000) {
        fill(&follower.engine, hashed, start..start + 1000);
        follower.engine.place().unwrap();
    }
    let shares = follower.read(0..HOT, 1000);
    assert!(shares[0] > 0.85, "{shares:?}");
    audit(&follower.engine);
}

#[suite::slow]
#[test]
fn a_rate_that_the_policy_sets_is_a_lower_bound_and_a_paused_policy_promotes_nothing() {
    let mut store = Store::new("bounds", &[FAST_MIB, 1024], hashed);
    let mut demanding = Policy::for_tiers(&["hot", "cold"]);
    demanding.temperatures[0].reads = 1e9;
    for policy in [demanding, Policy { paused: true, ..Policy::default() }] {
        store.engine.set_policy(&policy).unwrap();
        store.read(0..2000, 15_000);
        assert_eq!(store.promoted(), 0);
    }
}

#[suite::slow]
#[test]
fn a_key_that_the_row_cache_serves_is_promoted_without_waiting_for_an_evaluation() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open(directory.path(), &[FAST_MIB, 1024]);
    fill(&engine, hashed, 0..100);
    move_all(&engine, "cold");
    (0..20).for_each(|_| _ = engine.get(&hashed(7)).unwrap());
    eventually("the key is in hot", || placed(&engine, &hashed(7))[0] == ("hot".to_owned(), RecordKind::CleanCopy));
    assert!(engine.explain(&hashed(7)).unwrap().decision.starts_with("stays in hot"));
    assert_eq!(placed(&engine, &hashed(8)).len(), 1);
}

#[suite::slow]
#[test]
fn a_cached_record_is_promoted_at_the_threshold_unless_it_is_overwritten_first() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &[FAST_MIB, 1024]);
    fill(&engine, hashed, 0..3);
    move_all(&engine, "cold");
    engine.place().unwrap();
    (0..12).for_each(|read| _ = engine.get(&hashed(read % 2)).unwrap());
    (0..2).for_each(|_| _ = engine.get(&hashed(2)).unwrap());
    assert_eq!(engine.stats().tiers[1].reads, 3, "the row cache serves the other reads");
    engine.put(&hashed(1), b"new", Durability::Wal).unwrap();
    move_all(&engine, "cold");
    assert_eq!(engine.place().unwrap().records, 1);
    assert_eq!(placed(&engine, &hashed(0))[0], ("hot".to_owned(), RecordKind::CleanCopy));
    assert_eq!(engine.get(&hashed(1)).unwrap().unwrap().value, *b"new");
    audit(&engine);
}

#[suite::slow]
#[test]
fn an_outdated_value_in_the_queue_does_not_displace_the_current_one() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &[FAST_MIB, 1024]);
    engine.place().unwrap();
    for value in [b"old", b"new"] {
        engine.put(b"key", value, Durability::Wal).unwrap();
        move_all(&engine, "cold");
        (0..6).for_each(|_| _ = engine.get(b"key").unwrap());
    }
    assert_eq!(engine.place().unwrap().records, 1);
    audit(&engine);
}

#[suite::slow]
#[test]
fn a_value_that_waits_for_promotion_does_not_come_back_after_it_was_overwritten_or_deleted() {
    for sizes in [&[FAST_MIB, 1024][..], &[FAST_MIB, 64, 1024]] {
        let directory = tempfile::tempdir().unwrap();
        let mut options = EngineOptions { background_moves: false, ..sized::options(directory.path(), sizes) };
        options.row_cache_bytes = Some(0);
        // Only the tier above the slowest promotes.
        options.policy = Policy::for_tiers(crate::support::names(sizes.len()));
        options.policy.temperatures.drain(..sizes.len() - 2);
        let engine = Engine::open(options, Environment::system(7)).unwrap();
        fill(&engine, hashed, 0..3);
        move_all(&engine, "cold");
        engine.place().unwrap();
        (0..18).for_each(|read| _ = engine.get(&hashed(read % 3)).unwrap());
        engine.put(&hashed(0), b"new", Durability::Wal).unwrap();
        engine.delete(&hashed(1), Durability::Wal).unwrap();
        move_all(&engine, "cold");
        assert_eq!(engine.place().unwrap().records, 1, "the third key is still current");
        assert_eq!(engine.get(&hashed(0)).unwrap().unwrap().value, *b"new");
        assert_eq!(engine.get(&hashed(1)).unwrap(), None);
        audit(&engine);
    }
}

#[suite::long]
#[test]
fn the_forecast_for_twice_the_size_matches_a_store_of_that_size() {
    let hot = 0..2 * HOT;
    let store = |size| Store { random: ChaCha8Rng::seed_from_u64(1), ..Store::new("forecast", &[size, 1024], hashed) };
    let mut small = store(FAST_MIB);
    assert!(small.engine.forecast()[0].curve.is_empty(), "nothing was read");
    for _ in 0..1000 {
        small.read(hot.clone(), ROUND);
        // The counts age in the same round, whenever the background thread runs.
        drop(small.engine.forecast());
    }
    let forecast = &small.engine.forecast()[0];
    let predicted = forecast.curve[3].reads_per_second / forecast.offered_reads_per_second;
    let measured = store(2 * FAST_MIB).settle(hot, 12)[0];
    println!("predicted {predicted:.3}, measured {measured:.3}");
    assert!((predicted - measured).abs() < 0.08, "{forecast:?}");
}
