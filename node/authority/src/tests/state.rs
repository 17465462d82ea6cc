//! The state machine against a model.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_authority_client::{Change, ChangeKind, KeyVersion, Shipment};
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{FetchQuery, Gap, HistoryQuery, ScanQuery};
use thermocline_proto::v1::RecordType;

use super::fixtures::{block, engine, membership, put, shipment, write};
use crate::state::{Head, State};

pub(super) fn new_state(directory: &tempfile::TempDir) -> State {
    let state = State::open(engine(directory.path()), false).unwrap();
    state.install(Head::genesis(membership())).unwrap();
    state
}

pub(super) fn apply(state: &State, shipments: Vec<Shipment>) -> Vec<bool> {
    let (head, writes) = (state.head().unwrap(), shipments.into_iter().map(|one| write(one, &[])).collect());
    state.apply(&head, &block(head.height + 1, head.block, writes)).unwrap().applied
}

pub(super) fn history(state: &State, head: &Head, key: &Bytes, max_version: u64, limit: u32) -> Vec<Change> {
    state.answer(head, &Kind::History(HistoryQuery { key: key.clone(), max_version, limit })).unwrap().history
}

pub(super) fn delete(key: &Bytes, version: u64) -> Change {
    Change { kind: ChangeKind::Delete.into(), ..put(key.clone(), version, "") }
}

/// Reads in pages of two.
pub(super) fn scan(state: &State, start: &Bytes, end: &Bytes, height: u64) -> Vec<Change> {
    let mut query = ScanQuery { start: start.clone(), end: end.clone(), height, limit: 2, cursor: Bytes::new() };
    let mut records: Vec<Change> = Vec::new();
    loop {
        let page = state.answer(&state.head().unwrap(), &Kind::Scan(query.clone())).unwrap().scan.unwrap();
        assert!(page.records.len() <= 2);
        records.extend(page.records);
        if page.next.is_empty() {
            assert!(records.is_sorted_by_key(|record| record.key.slice(..record.key.len().min(1024))));
            records.sort_by_key(|record| record.key.clone());
            return records;
        }
        query.cursor = page.next;
    }
}

/// Each key's changes, oldest first.
pub(super) struct Model(pub(super) BTreeMap<Bytes, Vec<Change>>);

impl Model {
    fn delete_where(&mut self, version: u64, matches: impl Fn(&Bytes) -> bool) {
        for (key, changes) in &mut self.0 {
            if matches(key) && changes.last().is_some_and(|last| last.kind() == ChangeKind::Put) {
                changes.push(delete(key, version));
            }
        }
    }

    fn step(&mut self, random: &mut ChaCha8Rng, version: u64) -> Shipment {
        let [key, end] = [(); 2].map(|()| self.0.keys().nth(random.random_range(0..self.0.len())).unwrap().clone());
        let change = match random.random_range(0..12) {
            0 => {
                self.delete_where(version, |other| *other != key);
                let stub = Change { r#type: RecordType::Archived.into(), ..put(key, version - 1, "") };
                return Shipment { replace: true, ..shipment(version, vec![stub]) };
            }
            1..=4 if key < end => {
                self.delete_where(version, |other| (&key..&end).contains(&other));
                return shipment(
                    version,
                    vec![Change { kind: ChangeKind::DeleteRange.into(), end, ..delete(&key, version) }],
                );
            }
            5 => delete(&key, version),
            length => Change { expires_at_ms: version, ..put(key, version, "v".repeat(length % 3)) },
        };
        self.0.get_mut(&change.key).unwrap().push(change.clone());
        shipment(version, vec![change])
    }
}

/// A state with 120 random changes. The version of each is its height.
pub(super) fn random_state(directory: &tempfile::TempDir) -> (State, Model) {
    let long = |last| [vec![0; 4095], vec![last]].concat();
    let short = [&b"a"[..], b"a\0", b"a\0\0\xff", b"ab", b"abc", b"b"].map(<[u8]>::to_vec);
    let mut model = Model(short.into_iter().chain([long(1), long(2)]).map(|key| (key.into(), Vec::new())).collect());
    let (state, mut random) = (new_state(directory), ChaCha8Rng::seed_from_u64(1));
    for version in 1..=120 {
        assert_eq!(apply(&state, vec![model.step(&mut random, version)]), [true]);
    }
    (state, model)
}

#[test]
fn scans_match_a_model_at_every_height() {
    let (directory, mut random) = (tempfile::tempdir().unwrap(), ChaCha8Rng::seed_from_u64(2));
    let (state, model) = random_state(&directory);
    for height in 1..=120 {
        let last = model.0.values().filter_map(|changes| changes.iter().rfind(|change| change.version <= height));
        let mut expected: Vec<_> = last.filter(|change| change.kind() == ChangeKind::Put).cloned().collect();
        assert_eq!(scan(&state, &Bytes::new(), &Bytes::new(), height), expected);
        let mut bounds = [(); 2].map(|()| model.0.keys().nth(random.random_range(0..model.0.len())).unwrap());
        bounds.sort();
        expected.retain(|change| (bounds[0]..bounds[1]).contains(&&change.key));
        assert_eq!(scan(&state, bounds[0], bounds[1], height), expected);
    }
}

#[test]
fn histories_match_a_model_at_every_version_and_height() {
    let (directory, mut random) = (tempfile::tempdir().unwrap(), ChaCha8Rng::seed_from_u64(2));
    let (state, model) = random_state(&directory);
    for (key, changes) in &model.0 {
        for version in 0..=120 {
            let limit = random.random_range(1..8);
            let expected = changes.iter().rev().filter(|change| change.version <= version).take(limit as usize);
            let expected: Vec<_> = expected.cloned().collect();
            assert_eq!(history(&state, &state.head().unwrap(), key, version, limit), expected);
            assert_eq!(history(&state, &state.head_at(version).unwrap(), key, u64::MAX, limit), expected);
        }
    }
}

/// Ships up to position 10, and resyncs at 30.
pub(super) fn resynced(directory: &tempfile::TempDir, records_the_gap: bool) -> State {
    let state = new_state(directory);
    let first = vec![put("changed", 2, "first"), put("same", 3, "old"), put("same", 5, "new"), put("deleted", 4, "")];
    assert_eq!(apply(&state, vec![Shipment { after: 0, ..shipment(10, first) }]), [true]);
    let mut snapshot = vec![put("changed", 20, "third"), put("same", 5, "new")];
    let gap = Change { kind: ChangeKind::DeleteRange.into(), end: "z".into(), expires_at_ms: 10, ..put("", 30, "") };
    snapshot.extend(records_the_gap.then_some(gap));
    assert_eq!(apply(&state, vec![Shipment { after: 10, replace: true, ..shipment(30, snapshot) }]), [true]);
    state
}

pub(super) fn gaps(state: &State, key: &'static str, max_version: u64, limit: u32) -> Vec<(u64, u64)> {
    let query = Kind::History(HistoryQuery { key: key.into(), max_version, limit });
    let gaps = state.answer(&state.head().unwrap(), &query).unwrap().gaps;
    gaps.into_iter().map(|Gap { after, before }| (after, before)).collect()
}

#[test]
fn a_resync_leaves_a_gap_until_the_version_that_it_delivers() {
    let directory = tempfile::tempdir().unwrap();
    let state = resynced(&directory, true);
    assert_eq!(gaps(&state, "changed", 15, 1), [(10, 20)]);
    assert_eq!(gaps(&state, "changed", u64::MAX, 9), [(10, 20)]);
    assert_eq!(gaps(&state, "deleted", 29, 1), [(10, 30)]);
    assert_eq!(gaps(&state, "never seen", 15, 1), [(10, 30)]);
    for (key, version) in [("changed", 10), ("changed", 20), ("same", 15), ("deleted", 30)] {
        assert_eq!(gaps(&state, key, version, 1), [], "{key} at {version}");
    }
    assert_eq!(history(&state, &state.head().unwrap(), &"changed".into(), 99, 1), [put("changed", 20, "third")]);
}

#[test]
fn a_resync_that_recorded_no_gap_leaves_one_before_each_new_version() {
    let directory = tempfile::tempdir().unwrap();
    let state = resynced(&directory, false);
    assert_eq!(gaps(&state, "changed", 15, 1), [(2, 20)]);
    assert_eq!(gaps(&state, "same", u64::MAX, 9), []);
}

#[test]
fn a_replayed_or_early_shipment_has_no_effect_and_a_version_never_changes() {
    let directory = tempfile::tempdir().unwrap();
    let state = new_state(&directory);
    let step = |through, version, value| shipment(through, vec![put("k", version, value)]);
    let steps = vec![step(2, 2, "early"), step(1, 1, "one"), step(1, 3, "again"), step(2, 1, "same block")];
    assert_eq!(apply(&state, steps), [false, true, false, true]);
    assert_eq!(apply(&state, vec![step(3, 1, "next block")]), [true]);
    assert_eq!(history(&state, &state.head().unwrap(), &"k".into(), 9, 9), [put("k", 1, "one")]);
}

#[test]
fn the_largest_record_survives_a_restart_and_ends_an_answer() {
    let (directory, record) = (tempfile::tempdir().unwrap(), put(vec![0; 4096], 1, vec![7; 8 << 20]));
    apply(&new_state(&directory), vec![shipment(1, vec![record.clone()])]);
    let state = State::open(engine(directory.path()), false).unwrap();
    let versions = [2, 1, 1].map(|version| KeyVersion { key: record.key.clone(), version }).into();
    let answer = state.answer(&state.head().unwrap(), &Kind::Fetch(FetchQuery { versions })).unwrap();
    assert!(answer.values.into_iter().map(|fetched| fetched.value).eq([None, Some(record.value)]));
}

#[test]
fn a_quarantine_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    new_state(&directory).quarantine().unwrap();
    let state = State::open(engine(directory.path()), false).unwrap();
    assert!(state.head().is_none() && state.epoch().is_some());
}
