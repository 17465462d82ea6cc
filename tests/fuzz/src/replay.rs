//! Runs a fuzz target as a seeded property test.
//!
//! Crates with private parsers include this file by path, because the fuzz crate depends on them.

use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestRunner};

/// Calls `target` with each file in `tests/fuzz/seeds/NAME`, then with random edits of those files.
pub(crate) fn check(name: &str, target: fn(&[u8])) {
    let seeds = seeds(name);
    for seed in &seeds {
        target(seed);
    }

    let mut config = Config { failure_persistence: None, ..Config::default() };
    if matches!(config.rng_seed, RngSeed::Random) {
        config.rng_seed = RngSeed::Fixed(1);
    }
    let byte = prop_oneof![any::<u8>(), select(seeds.concat())];
    let edit = (any::<Index>(), 0..3_usize, prop::collection::vec(byte, 0..3));
    let inputs = (select(seeds), prop::collection::vec(edit, 1..3)).prop_map(|(mut input, edits)| {
        for (position, removed, inserted) in edits {
            let start = position.index(input.len() + 1);
            let end = input.len().min(start + removed);
            input.splice(start..end, inserted);
        }
        input
    });
    let outcome = TestRunner::new(config).run(&inputs, |input| {
        target(&input);
        Ok(())
    });
    assert!(outcome.is_ok(), "{name}: {outcome:?}");
}

fn seeds(name: &str) -> Vec<Vec<u8>> {
    let mut roots = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let files = roots.find_map(|root| fs::read_dir(root.join("tests/fuzz/seeds").join(name)).ok()).unwrap();
    let mut seeds: Vec<Vec<u8>> = files.map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
    seeds.sort();
    seeds
}
