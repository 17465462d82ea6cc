//! Power losses while the log store switches to segments, recycles them and writes checkpoints.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use bytes::Bytes;
use thermocline_engine::log::{Completion, LogOptions, LogStore, StateKey};
use thermocline_power_loss::{Options, PowerLoss, Survival};

/// Makes the test process the writer of this directory.
const DIRECTORY: &str = "THERMOCLINE_TEST_LOG";
/// A group that is purged as it grows.
const PURGED: u64 = 1;
/// A group that is never purged, so that checkpoints copy its entries.
const KEPT: u64 = 2;
/// The step from which the writer enables segments.
const SWITCH: u64 = 4;
const ACKNOWLEDGED: &str = "acknowledged ";

fn entry(index: u64) -> (u64, Bytes) {
    (index, Bytes::from(index.to_be_bytes().repeat(10 + (index * 97 % 300) as usize)))
}

fn open(directory: &Path) -> LogStore {
    LogStore::open(directory, LogOptions::within(8 << 20, 8 << 20)).unwrap()
}

fn wait(request: impl FnOnce(Completion)) {
    let (done, pending) = Completion::channel();
    request(done);
    pending.wait().unwrap();
}

/// The last complete step, which is saved as a vote.
fn last_step(store: &LogStore) -> u64 {
    store.read_state(KEPT, StateKey::Vote).map_or(0, |vote| u64::from_be_bytes(vote[..].try_into().unwrap()))
}

fn write_until_killed(directory: &Path) {
    let store = open(directory);
    for step in last_step(&store) + 1..u64::MAX {
        if step >= SWITCH {
            store.enable_segments(64 << 10);
        }
        for group in [PURGED, KEPT] {
            store.truncate_from(group, step, Completion::new(drop));
            wait(|done| store.append(group, vec![entry(step), (step + 1, Bytes::from_static(b"replaced"))], done));
        }
        store.purge_to(PURGED, step.saturating_sub(3), Bytes::new(), Completion::new(drop));
        wait(|done| store.save_state(KEPT, StateKey::Vote, Bytes::copy_from_slice(&step.to_be_bytes()), done));
        println!("{ACKNOWLEDGED}{step}");
    }
}

#[test]
fn acknowledged_entries_votes_and_purges_survive_power_losses() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        return write_until_killed(Path::new(&directory));
    }
    let scratch = tempfile::tempdir().unwrap();
    let roots = [scratch.path().join("device")];
    let directory = roots[0].join("raft-log");
    let power = PowerLoss::new(&scratch.path().join("log"), &roots, &[scratch.path().join("graveyard")]).unwrap();
    for cycle in 1..=24_u64 {
        let mut command = thermocline_engine_tests::this_test().unwrap();
        command.env(DIRECTORY, &directory).stdout(Stdio::piped());
        let mut writer = power.command(&mut command).unwrap().spawn().unwrap();
        let lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        let mut steps = lines.filter_map(|line| line.unwrap().split_once(ACKNOWLEDGED)?.1.parse::<u64>().ok());
        let seen = steps.nth(cycle as usize);
        // Spreads the kills over the parts of a step.
        std::thread::sleep(std::time::Duration::from_micros(cycle * 170));
        writer.kill().unwrap();
        writer.wait().unwrap();
        let acknowledged = steps.fold(seen.expect("the writer ended by itself"), u64::max);

        let survival = if cycle.is_multiple_of(3) { Survival::Nothing } else { Survival::Random(cycle) };
        let report = power.lose_power(Options { survival, ..Options::default() }).unwrap();
        assert_eq!(report.unrecorded, Vec::<PathBuf>::new());

        let store = open(&directory);
        let last = last_step(&store);
        assert!(last >= acknowledged, "cycle {cycle}: step {acknowledged} was acknowledged, and {last} is the last");
        let purged = store.purged(PURGED).unwrap().index;
        assert!((last.saturating_sub(3)..last).contains(&purged), "cycle {cycle}: purged {purged} at step {last}");
        for (group, first) in [(KEPT, 1), (PURGED, purged + 1)] {
            let expected: Vec<_> = (first..=last).map(entry).collect();
            assert!(store.read(group, 0..last + 1, usize::MAX).unwrap() == expected, "cycle {cycle}, group {group}");
        }
    }
}
