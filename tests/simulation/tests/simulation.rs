//! Runs of the simulation, each in a process of its own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::disallowed_methods, missing_docs)]

use std::collections::BTreeMap;
use std::process::Command;

use thermocline_simulation_tests::Flaw;

/// Simulated seconds during which things go wrong.
const SECONDS: u64 = 25;
/// The fixed seeds. A test runs as many as its coverage needs, and at least as many as `SIMULATION_FIXED_SEEDS` says.
const FIXED: [u64; 10] = [57, 34, 41, 19, 43, 40, 58, 42, 33, 6];

/// What a run printed.
struct Run {
    status: i32,
    said: String,
    figures: BTreeMap<String, String>,
}

impl Run {
    fn of(seed: u64, seconds: u64, flaw: Option<Flaw>, environment: &[(&str, &str)]) -> Self {
        Self::with_tellers(0, seed, seconds, flaw, environment)
    }

    fn with_tellers(tellers: u64, seed: u64, seconds: u64, flaw: Option<Flaw>, environment: &[(&str, &str)]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_simulate-replicas"));
        command.args(["--tellers", &tellers.to_string()]);
        command.args(["--seed", &seed.to_string(), "--seconds", &seconds.to_string()]);
        if let Some(flaw) = flaw {
            command.args(["--flaw", flaw.name()]);
        }
        let output = command.env_remove("RUST_LOG").envs(environment.iter().copied()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        let figures = said.split_whitespace().filter_map(|word| word.split_once('='));
        let figures = figures.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { status: output.status.code().unwrap_or(-1), said, figures }
    }

    fn figure(&self, name: &str) -> u64 {
        self.figures
            .get(name)
            .and_then(|value| value.parse().ok())
            .unwrap_or_else(|| panic!("no {name}: {}", self.said))
    }

    /// The first figure that is too low for the run to mean something.
    fn shortfall(&self, seconds: u64) -> Option<&'static str> {
        let minimums = [("answered", 8 * seconds), ("elections", 3), ("messages", 1000), ("done", 2)];
        minimums.into_iter().find(|(figure, least)| self.figure(figure) < *least).map(|(figure, _)| figure)
    }

    fn hash(&self) -> &str {
        self.figures.get("hash").unwrap_or_else(|| panic!("no hash: {}", self.said))
    }
}

/// Runs a seed, which must hold.
fn holds(seed: u64, seconds: u64) -> Run {
    let run = Run::of(seed, seconds, None, &[]);
    println!("{}", run.said);
    assert_eq!(run.status, 0, "seed {seed}: {}", run.said);
    run
}

#[suite::slow]
#[test]
fn a_seed_replays_to_the_same_trace_in_every_process() {
    let seconds = 10;
    let (first, again) = (Run::of(7, seconds, None, &[]), Run::of(7, seconds, None, &[]));
    assert!(first.figure("events") > 1000, "{}", first.said);
    assert_eq!(first.hash(), again.hash(), "{}\n{}", first.said, again.said);
    // Whatever surrounds a process is not part of a run.
    let elsewhere =
        Run::of(7, seconds, None, &[("A_LONG_NAME", &"x".repeat(5000)), ("TMPDIR", env!("CARGO_TARGET_TMPDIR"))]);
    assert_eq!(first.hash(), elsewhere.hash());
    assert_ne!(first.hash(), Run::of(8, seconds, None, &[]).hash(), "another seed is another run");
}

fn total(runs: &[Run], figure: &str) -> u64 {
    runs.iter().map(|run| run.figure(figure)).sum()
}

/// Runs the first fixed seeds, and further ones until each figure has reached its minimum. Any change to the replicas changes
/// what a seed does.
fn run_until_covered(minimums: &[(&str, u64)], run: impl Fn(u64) -> Run) -> Vec<Run> {
    let count = std::env::var("SIMULATION_FIXED_SEEDS").map_or(1, |count| count.parse().unwrap());
    let lacking = |runs: &[Run]| minimums.iter().find(|(figure, least)| total(runs, figure) < *least);
    let mut runs = Vec::new();
    for seed in FIXED {
        if runs.len() >= count && lacking(&runs).is_none() {
            break;
        }
        runs.push(run(seed));
    }
    assert_eq!(lacking(&runs), None, "the fixed seeds have too few of this");
    runs
}

#[suite::slow]
#[test]
fn invariants_hold_while_nodes_fail_and_shards_split_move_and_merge() {
    let changes = ["splits", "merges", "done", "exchanges", "snapshots", "transfers", "purges", "expired"];
    let faults =
        ["kills", "power-losses", "pauses", "cuts", "full-disks", "failed-disks", "hung-disks", "wrong-clocks"];
    let minimums: Vec<_> =
        changes.into_iter().chain(faults).map(|figure| (figure, 2)).chain([("lease-reads", 100)]).collect();
    let runs = run_until_covered(&minimums, |seed| holds(seed, SECONDS));
    for run in &runs {
        assert_eq!(run.shortfall(SECONDS), None, "{}", run.said);
    }
    // How much of a run its faults leave is up to the seed; together they must have left more.
    assert!(total(&runs, "answered") >= 30 * SECONDS * runs.len() as u64, "the fixed seeds have too few of answered");
}

#[suite::long]
#[test]
fn transfers_across_shards_keep_the_total_and_leave_no_lock() {
    let minimums = [("committed", 100), ("abandoned", 5), ("splits", 2), ("done", 7), ("kills", 1), ("cuts", 1)];
    run_until_covered(&minimums, |seed| {
        let run = Run::with_tellers(4, seed, SECONDS, None, &[]);
        assert_eq!(run.status, 0, "{}", run.said);
        run
    });
}

#[suite::slow]
#[test]
fn a_snapshot_that_conflicts_with_a_deposed_leaders_log_truncates_nothing_committed() {
    holds(617_936_564, 25);
}

/// `THERMOCLINE_SEED` replays one, `SIMULATION_SEEDS` tries so many new ones. None without either.
#[suite::slow]
#[test]
fn invariants_hold_for_seeds_that_nobody_has_tried() {
    let number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let asked = number("THERMOCLINE_SEED");
    let first = asked.unwrap_or(since.as_millis() as u64 % 1_000_000_000);
    let seconds = number("SIMULATION_SECONDS").unwrap_or(SECONDS);
    let seeds = number("SIMULATION_SEEDS").unwrap_or_else(|| u64::from(asked.is_some()));
    // Overlapping faults can leave a run without a quorum most of the time. It must hold, but another seed is counted in its place.
    let runs = (first..first + seeds + seeds / 10).map(|seed| {
        println!("THERMOCLINE_SEED={seed} replays this one");
        holds(seed, seconds)
    });
    let counted = runs.filter(|run| run.shortfall(seconds).is_none()).take(seeds as usize).count();
    assert_eq!(counted as u64, seeds, "too many runs did too little");
}

#[suite::long]
#[test]
fn bugs_are_found_by_some_seed() {
    /// Any change to the replicas changes what a seed does, and only about one seed in 30 finds the rarest bug.
    const SEEDS: u64 = 200;
    for flaw in Flaw::ALL {
        // The search starts at a seed that is known to find the bug.
        let first = match flaw.name() {
            "reads-without-quorum" => 10,
            "retries-forgotten" => 6,
            "clock-misses-pauses" => 21,
            _ => 1,
        };
        let found =
            (first..first + SEEDS).map(|seed| Run::of(seed, SECONDS, Some(flaw), &[])).find(|run| run.status == 1);
        let found = found.unwrap_or_else(|| panic!("nobody found {}", flaw.name()));
        let violation = found.said.lines().find(|line| line.starts_with("violation")).unwrap_or_default();
        println!("{}: seed {}: {violation}", flaw.name(), found.figures["seed"]);
    }
}
