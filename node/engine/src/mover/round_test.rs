//! Rounds of the mover: what they are decided from, and what of them is carried out.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::race_test::{move_all, open, open_with};
use crate::classify::StuckRange;
use crate::classify::age::ColdRange;
use crate::policy::Policy;
use crate::{Cancel, Clock, CrashPoint, Durability, Engine, EngineError, Environment, KeyRange};

/// Makes a key hot that was read from a tier, whether or not it is there.
fn heat(engine: &Engine, key: &[u8], tier: usize) {
    (0..1000).for_each(|_| engine.note_remote_read(key, 100, tier));
}

fn surveyed(engine: &Engine) -> Vec<(Vec<u8>, usize)> {
    let (_, keys) = engine.mover().survey().unwrap();
    keys.into_iter().map(|key| (key.heat.key, key.tier)).collect()
}

#[test]
fn a_survey_has_the_keys_that_the_sketch_admits_and_looks_none_up() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    heat(&engine, b"ghost", 1);
    (0..1000_u32).for_each(|once| engine.note_remote_read(&once.to_be_bytes(), 100, 1));
    assert_eq!(surveyed(&engine), [(b"ghost".to_vec(), 1)]);
}

#[test]
fn a_temperature_too_high_for_the_sketch_promotes_at_an_evaluation() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let mut policy = Policy::for_tiers(&["hot", "cold"]);
    (policy.temperatures[0].reads, policy.temperatures[0].per) = (1000.0, Duration::from_secs(60));
    engine.set_policy(&policy).unwrap();
    fill(&engine, "a");
    move_all(&engine, "cold");
    (0..10).for_each(|_| heat(&engine, b"a000", 1));
    (0..100).for_each(|_| engine.note_remote_read(b"a001", 100, 1));
    assert_eq!(engine.reclassify().unwrap().records, 1);
    assert_eq!(tier_of(&engine, "a000"), "hot");
    assert_eq!(surveyed(&engine)[0], (b"a000".to_vec(), 0));
}

#[test]
fn a_digest_warms_a_follower_that_gets_no_hints() {
    let folder = tempfile::tempdir().unwrap();
    let [leader, follower] = ["leader", "follower"].map(|name| open(&folder.path().join(name), 2));
    fill(&follower, "a");
    move_all(&follower, "cold");
    (0..10).for_each(|_| heat(&leader, b"a000", 0));
    follower.take_heat(&leader.heat_digest(&KeyRange::all()));
    follower.reclassify().unwrap();
    assert_eq!(["a000", "a001"].map(|key| tier_of(&follower, key)), ["hot", "cold"]);
}

#[test]
fn repeated_scans_of_the_slowest_tier_make_a_key_hot() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let heat = &engine.placer().heat;
    (0..1000_u32).for_each(|once| heat.begin_scan().record(&once.to_be_bytes(), 100, 1));
    (0..1000).for_each(|_| heat.begin_scan().record(b"member", 100, 1));
    assert_eq!(surveyed(&engine), [(b"member".to_vec(), 1)]);
}

#[test]
fn a_range_that_was_found_empty_has_no_size_until_its_tier_changes() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let size = || engine.mover().survey().unwrap().0.iter().map(|range| range.bytes[0]).sum::<u64>();
    (0..100_u8).for_each(|key| _ = engine.put(&[key], &[1; 1000], Durability::Wal).unwrap());
    engine.mover().carry_out_all(&[down("", "", 1)]).unwrap();
    assert!(size() > 0, "the estimate includes deleted records");
    engine.mover().carry_out_all(&[down("", "", 1)]).unwrap();
    assert_eq!(size(), 0);
    fill(&engine, "a");
    assert!(size() > 0);
}

#[test]
fn the_demotions_of_many_scattered_ranges_rewrite_their_tier_about_once() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let (database, key) = (&engine.storage().database, |number: u32| format!("{number:05}"));
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(1), [0; 1000]);
    for number in 0..30_000 {
        random.fill_bytes(&mut value);
        engine.put(key(number * 7919 % 30_000).as_bytes(), &value, Durability::Wal).unwrap();
    }
    engine.storage().compact(0, &KeyRange::all()).unwrap();
    let family = engine.storage().tiers[0].identity.column_family();
    let rewritten = || database.events.jobs.of(&family).compactions.written_bytes;
    let (stored, before) = (database.file_bytes(0), rewritten());
    // Two ranges in three are cold, and their order by heat is not that of their keys.
    let starts = (0..300).map(|range| range * 77 % 300 * 100).filter(|start| start % 300 != 0);
    let cold: Vec<_> =
        starts.map(|start| ColdRange { bytes: 110_000, ..down(&key(start), &key(start + 100), 1) }).collect();
    assert_eq!(engine.mover().carry_out_all(&cold).unwrap().records, 20_000);
    let (left, rewritten) = (database.file_bytes(0), rewritten() - before);
    assert!(rewritten < stored, "compactions wrote {rewritten} bytes in a tier of {stored}");
    assert!(left < stored / 2, "{left} of {stored} bytes are still in use");
}

/// A clock that advances only at the end of a move.
struct MoveClock {
    per_move: Duration,
    moves: AtomicU32,
}

impl Clock for MoveClock {
    fn wall(&self) -> Duration {
        self.monotonic()
    }

    fn monotonic(&self) -> Duration {
        self.per_move * self.moves.load(Ordering::SeqCst)
    }

    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}

/// Demotes three ranges of one small file, each with enough deletes to be due, and counts their compactions.
fn compactions_of_three_ranges(per_move: Duration) -> u32 {
    let folder = tempfile::tempdir().unwrap();
    let (clock, compactions) = (Arc::new(MoveClock { per_move, moves: 0.into() }), Arc::new(AtomicU32::new(0)));
    let mut environment = Environment { clock: clock.clone(), ..Environment::system(7) };
    let counted = Arc::clone(&compactions);
    environment.crash_hook = Some(Arc::new(move |point| {
        clock.moves.fetch_add(u32::from(point == CrashPoint::MoveDone), Ordering::SeqCst);
        counted.fetch_add(u32::from(point == CrashPoint::DeletesDue), Ordering::SeqCst);
        Ok(())
    }));
    let engine = open_with(folder.path(), 2, environment);
    (0..27_000).for_each(|key| _ = engine.put(format!("{key:05}").as_bytes(), b"v", Durability::Wal).unwrap());
    engine.storage().compact(0, &KeyRange::all()).unwrap();
    let bytes = engine.storage().database.file_bytes(0) / 3;
    let cold = [("", "09"), ("09", "18"), ("18", "")].map(|(start, end)| ColdRange { bytes, ..down(start, end, 1) });
    assert_eq!(engine.mover().carry_out_all(&cold).unwrap().records, 27_000);
    compactions.load(Ordering::SeqCst)
}

#[test]
fn small_ranges_share_a_compaction_unless_their_moves_are_slow() {
    assert_eq!([Duration::ZERO, Duration::from_secs(30)].map(compactions_of_three_ranges), [1, 3]);
}

#[test]
fn a_survey_ends_when_the_store_takes_no_more_work() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    heat(&engine, b"k", 0);
    // As closing does.
    engine.storage().database.events.failure.set("the test asked for it".to_owned());
    let ended = engine.mover().survey();
    assert!(matches!(ended, Err(EngineError::StorageFailed { .. })), "{ended:?}");
}

/// So much that it is copied as a file.
fn fill(engine: &Engine, prefix: &str) {
    for i in 0..400 {
        engine.put(format!("{prefix}{i:03}").as_bytes(), &[1; 1000], Durability::Wal).unwrap();
    }
}

fn down(start: &str, end: &str, to: usize) -> ColdRange {
    ColdRange { range: KeyRange::new(start, end).unwrap(), from: 0, to, keep: Vec::new(), bytes: u64::MAX }
}

fn tier_of(engine: &Engine, key: &str) -> String {
    engine.explain(key.as_bytes()).unwrap().copies[0].tier.clone()
}

/// Takes away the folder in which files for a tier are made.
fn break_incoming(folder: &Path, tier: &str) {
    std::fs::remove_dir_all(folder.join(tier).join("incoming")).unwrap();
}

#[test]
fn a_move_that_fails_does_not_end_the_moves_after_it_and_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    fill(&engine, "a");
    fill(&engine, "b");
    break_incoming(folder.path(), "warm");
    let told = engine.mover().carry_out_all(&[down("a", "b", 1), down("b", "c", 2)]);
    assert_eq!(tier_of(&engine, "b000"), "cold");
    assert_eq!(tier_of(&engine, "a000"), "hot");
    assert!(matches!(told, Err(EngineError::Rocks { attempt: "create a file for a slower tier", .. })), "{told:?}");
}

#[test]
fn a_move_that_was_chosen_before_its_target_was_emptied_does_not_happen() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    fill(&engine, "a");
    let chosen = down("a", "b", 2);
    engine.empty_tier("cold", &Cancel::default()).unwrap();
    engine.mover().carry_out_all(&[chosen]).unwrap();
    assert_eq!(tier_of(&engine, "a000"), "hot");
}

#[test]
fn cold_keys_of_a_range_over_a_bound_count_on_each_side_for_what_is_there() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    fill(&engine, "a");
    fill(&engine, "b");
    // In files, of which the estimates are good.
    move_all(&engine, "warm");
    let range = |start: &str, end: &str| KeyRange::new(start, end).unwrap();
    *engine.mover().control.stuck.lock() = vec![StuckRange { range: range("a", "c"), tier: 1, keys: 800 }];
    let counts = engine.cold_keys(&[range("a", "b"), range("b", "c"), range("c", "d"), range("a", "d")]).unwrap();
    assert!((200..=600).contains(&counts[0]) && (200..=600).contains(&counts[1]), "{counts:?}");
    assert_eq!(counts[2..], [0, 800]);
}

#[test]
fn a_tier_whose_emptying_failed_takes_moves_again() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 3);
    fill(&engine, "a");
    move_all(&engine, "warm");
    let cancel = Cancel::default();
    cancel.cancel();
    assert!(matches!(engine.empty_tier("warm", &cancel), Err(EngineError::Cancelled)));
    assert!(engine.mover().tier_states()[1].accepts_moves);
    engine.empty_tier("warm", &Cancel::default()).unwrap();
    assert!(!engine.mover().tier_states()[1].accepts_moves);
}
