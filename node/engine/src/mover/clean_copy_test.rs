//! Evicting a clean copy writes nothing and loses nothing, also across changes of the tiers.
#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use super::demote::{Demotion, Lookups};
use super::race_test::{move_all, open};
use super::{Moved, Reclaimer};
use crate::cancel::Cancel;
use crate::environment::CrashPoint;
use crate::stats::MoveReason;
use crate::{Durability, Engine, EngineOptions, Environment, KeyRange, Medium, TierSpec};

const DROPPED: Moved = Moved { records: 1, bytes: 0 };

/// A store with one key that has moved to each tier of `route` in turn.
fn moved_along(directory: &Path, tiers: usize, route: &[&str]) -> Engine {
    let engine = open(directory, tiers);
    engine.put(b"k", b"v", Durability::Wal).unwrap();
    for tier in route {
        move_all(&engine, tier);
    }
    engine
}

/// Evicts a whole tier into the next one, and checks that the key survives.
fn evict(engine: &Engine, from: usize) -> Moved {
    let demotion = Demotion {
        from,
        to: from + 1,
        reason: MoveReason::Watermark,
        keep: &|_, _| false,
        lookups: Lookups::Avoided,
        pace: None,
        cancel: &Cancel::default(),
        progress: &|_| (),
        enough: u64::MAX,
    };
    let lease = engine.mover().lease_into(from + 1, &KeyRange::all()).unwrap();
    let moved = engine.mover().demote(&lease, &demotion).unwrap();
    // A snapshot bypasses the row cache.
    assert_eq!(engine.snapshot().unwrap().get(b"k").unwrap().unwrap().value.to_vec(), b"v");
    moved
}

#[test]
fn a_copy_and_its_own_copy_are_evicted_in_either_order_without_a_write() {
    for order in [[0, 1], [1, 0]] {
        let directory = tempfile::tempdir().unwrap();
        let engine = moved_along(directory.path(), 3, &["cold", "warm", "hot"]);
        engine.flush().unwrap();
        Reclaimer::new(engine.mover()).run().unwrap();
        assert_eq!(order.map(|from| evict(&engine, from)), [DROPPED; 2], "{order:?}");
    }
}

#[test]
fn a_source_survives_emptying_the_slowest_tier() {
    for route in [&["cold", "hot"][..], &["cold", "warm", "hot"]] {
        let directory = tempfile::tempdir().unwrap();
        let engine = moved_along(directory.path(), 3, route);
        engine.empty_tier("cold", &Cancel::default()).unwrap();
        assert_eq!(evict(&engine, 0), DROPPED, "{route:?}");
    }
}

#[test]
fn a_copy_is_written_down_after_a_scrub_has_dropped_its_source() {
    let directory = tempfile::tempdir().unwrap();
    let engine = moved_along(directory.path(), 2, &["cold", "hot"]);
    engine.flush().unwrap();
    // Reopening empties the block cache, from which the scrub could repair the file.
    drop(engine);
    let engine = open(directory.path(), 2);
    let file = engine.sst_files().unwrap().into_iter().find(|file| file.tier == Some(1)).unwrap();
    File::options().write(true).open(&file.path).unwrap().write_all_at(b"corrupt", 0).unwrap();
    assert_eq!(engine.scrub_file(&file, &mut |_| true).unwrap().unwrap().lost.len(), 1);
    assert!(evict(&engine, 0).bytes > 0);
}

#[test]
fn a_write_during_a_crashed_demotion_survives_adding_a_faster_tier() {
    let directory = tempfile::tempdir().unwrap();
    let options = |tiers: &[(&str, u32)]| {
        let spec =
            |&(name, rank): &(&str, u32)| TierSpec::new(name, rank, Medium::Ssd, directory.path().join(name), 1 << 30);
        let mut options = EngineOptions::new(tiers.iter().map(spec).collect(), 64 << 20);
        (options.root, options.background_moves) = (Some(directory.path().join("root")), false);
        options
    };
    let mut environment = Environment::system(7);
    // Unlike an error, a panic leaves the journal entry open.
    environment.crash_hook = Some(Arc::new(|point| {
        assert_ne!(point, CrashPoint::DropJournaled);
        Ok(())
    }));
    let engine = Engine::open(options(&[("warm", 10), ("cold", 20)]), environment).unwrap();
    engine.put(b"k", b"old", Durability::Wal).unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| move_all(&engine, "cold"))).is_err());
    engine.put(b"k", b"new", Durability::Wal).unwrap();
    drop(engine);
    let engine = Engine::open(options(&[("hot", 0), ("warm", 10), ("cold", 20)]), Environment::system(8)).unwrap();
    assert_eq!(engine.get(b"k").unwrap().unwrap().value.to_vec(), b"new");
}
