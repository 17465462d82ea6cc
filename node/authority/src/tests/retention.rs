//! What retention drops and keeps.

use std::time::Duration;

use bytes::Bytes;
use thermocline_authority_client::{Change, ChangeKind, Error, KeyVersion, ScanQuery, Shipment};
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{FetchQuery, Tick};
use thermocline_proto::v1::RecordType;

use super::cell::{Cell, until, version};
use super::fixtures::{block, engine, put, shipment};
use super::state::{apply, delete, gaps, history, new_state, random_state, scan};
use crate::block::Block;
use crate::state::State;

const RETENTION_MS: u64 = 1000;

fn tick(state: &State, now_ms: u64) {
    let (head, tick) = (state.head().unwrap(), Some(Tick { now_ms, retention_ms: RETENTION_MS }));
    state.apply(&head, &Block { tick, ..block(head.height + 1, head.block, Vec::new()) }).unwrap();
}

/// Lets all changes so far outlive the retention. The current records must stay the same in every block.
pub(super) fn prune(state: &State) {
    let records = || scan(state, &Bytes::new(), &Bytes::new(), 0);
    let expected = records();
    tick(state, 0);
    tick(state, RETENTION_MS);
    while !state.head().unwrap().data.pruning.cursor.is_empty() {
        tick(state, RETENTION_MS);
        assert_eq!(records(), expected);
    }
}

pub(super) fn has(state: &State, key: impl Into<Bytes>, version: u64) -> bool {
    let query = Kind::Fetch(FetchQuery { versions: vec![KeyVersion { key: key.into(), version }] });
    state.answer(&state.head().unwrap(), &query).unwrap().values[0].value.is_some()
}

#[test]
fn a_pruned_history_is_the_record_at_the_horizon() {
    let directory = tempfile::tempdir().unwrap();
    let (state, model) = random_state(&directory);
    prune(&state);
    for (key, changes) in &model.0 {
        let record = changes.last().filter(|change| change.kind() == ChangeKind::Put).cloned();
        assert_eq!(history(&state, &state.head().unwrap(), key, u64::MAX, 9), Vec::from_iter(record));
    }
}

#[test]
fn a_version_ages_from_its_overwrite_even_across_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let state = new_state(&directory);
    apply(&state, vec![shipment(1, vec![version(1)]), shipment(2, vec![version(2)])]);
    tick(&state, 0);
    apply(&state, vec![shipment(3, vec![version(3)])]);
    drop(state);
    let state = State::open(engine(directory.path()), false).unwrap();
    for (now_ms, expected) in [(999, [true; 3]), (1998, [false, true, true]), (1999, [false, false, true])] {
        (0..3).for_each(|_| tick(&state, now_ms));
        assert_eq!([1, 2, 3].map(|version| has(&state, "k", version)), expected, "at {now_ms}");
    }
    assert_eq!(gaps(&state, "k", 2, 1), [(0, 3)]);
}

#[test]
fn deleted_keys_leave_no_rows_even_if_their_versions_fill_several_pages() {
    let directory = tempfile::tempdir().unwrap();
    let state = new_state(&directory);
    for version in 1..=10 {
        apply(&state, vec![shipment(version, vec![put("k", version, vec![7; 1 << 20])])]);
    }
    let range = Change { kind: ChangeKind::DeleteRange.into(), end: "m".into(), ..put("l", 11, "") };
    apply(&state, vec![shipment(11, vec![put("large", 1, vec![7; 2 << 20]), range, delete(&"k".into(), 11)])]);
    prune(&state);
    let rows = state.view(state.height()).page(b"", 0).unwrap().rows;
    assert_eq!(rows.iter().map(|row| row.key[0]).collect::<Vec<_>>(), b"r");
    assert!(!state.has_all_rows_of(11));
}

#[test]
fn a_stub_keeps_its_value_after_a_rollback_or_a_resync_that_missed_it() {
    let directory = tempfile::tempdir().unwrap();
    let state = new_state(&directory);
    let first = vec![put("rolled back", 1, "stub"), put("rolled back", 2, "lost"), put("changed", 1, "old")];
    apply(&state, vec![Shipment { after: 0, ..shipment(9, first) }]);
    let stub = Change { r#type: RecordType::Archived.into(), ..put("rolled back", 1, "") };
    apply(&state, vec![Shipment { replace: true, ..shipment(10, vec![stub, put("changed", 10, "new")]) }]);
    apply(&state, vec![shipment(11, vec![put("missed", 8, "stub")])]);
    prune(&state);
    assert!(has(&state, "rolled back", 1) && has(&state, "missed", 8) && has(&state, "changed", 10));
    assert!(!has(&state, "changed", 1));
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_cell_prunes_once_all_four_have_the_setting_and_can_still_rebuild() {
    let mut cell = Cell::new();
    cell.start(2);
    cell.retention = Some(Duration::from_millis(1));
    [0, 1, 3].into_iter().for_each(|seat| cell.start(seat));
    cell.declare(1).await;
    cell.write(2).await;
    let height = cell.validator(0).state.height();
    until("all have led twice", || cell.validator(0).state.height() > height + 8).await;
    cell.fetch_first_version().await.unwrap();

    cell.stop(2).await;
    cell.start(2);
    until("the first version is gone", || (0..3).all(|seat| !has(&cell.validator(seat).state, "k", 1))).await;
    assert!(matches!(cell.client.get("k".into(), Some(1)).await, Err(Error::Pruned { below: 2 })));
    let scanned = cell.client.scan(ScanQuery { height, limit: 1, ..ScanQuery::default() }).await;
    assert!(matches!(scanned, Err(Error::HeightPruned { .. })), "{scanned:?}");

    cell.stop(2).await;
    State::open(engine(&cell.disk(2)[0]), false).unwrap().quarantine().unwrap();
    cell.start(2);
    cell.declare(1).await;
    assert_eq!(cell.client.get("k".into(), None).await.unwrap(), Some(version(2)));
    assert!((0..3).all(|seat| cell.validator(seat).statistics().rebuilds == 0));
    cell.close(&[0, 1, 2, 3]).await;
}
