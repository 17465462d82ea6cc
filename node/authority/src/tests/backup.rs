//! Exports of a state, and their restore into another.

use prost::Message;
use thermocline_authority_client::{ExportCursor, ExportPage, Shipment};
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{ExportQuery, WriteBody};

use super::fixtures::{block, put, shipment};
use super::retention::{has, prune};
use super::state::{apply, gaps, history, new_state, resynced};
use crate::block::unsigned;
use crate::state::{State, check_page};

const FLOOR: u64 = 100;

fn export(state: &State, cursor: Option<ExportCursor>) -> Option<ExportPage> {
    let head = state.head()?;
    state.answer(&head, &Kind::Export(ExportQuery { cursor })).unwrap().export
}

fn restore(state: &State, page: &ExportPage) -> bool {
    check_page(page).unwrap();
    let body = WriteBody { restore: Some(page.clone()), version_floor: FLOOR, ..WriteBody::default() };
    let (head, writes) = (state.head().unwrap(), vec![unsigned(body.encode_to_vec().into())]);
    state.apply(&head, &block(head.height + 1, head.block, writes)).unwrap().applied[0]
}

#[test]
fn a_restore_takes_each_page_once_and_brings_back_the_history_and_gaps_of_one_height() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (resynced(&directories[0], false), new_state(&directories[1]));
    apply(&old, vec![shipment(31, vec![put("large", 31, vec![7; 3 << 20])])]);
    let (head, first) = (old.head().unwrap(), export(&old, None).unwrap());
    apply(&old, vec![shipment(32, vec![put("same", 32, "after the backup")])]);
    let last = export(&old, first.next.clone()).unwrap();
    let resume = |through| apply(&new, vec![Shipment { after: 31, replace: true, ..shipment(through, Vec::new()) }])[0];

    assert!(!restore(&old, &first));
    assert_eq!([&last, &first, &first].map(|page| restore(&new, page)), [false, true, true]);
    assert!(!resume(FLOOR + 1));
    assert!(restore(&new, &last) && restore(&new, &first));
    for key in ["changed", "same", "deleted", "large"] {
        assert!(
            history(&new, &new.head().unwrap(), &key.into(), 99, 9) == history(&old, &head, &key.into(), 99, 9),
            "{key}"
        );
    }
    assert_eq!(gaps(&new, "changed", 99, 9), [(31, u64::MAX), (2, 20)]);
    assert_eq!(apply(&new, vec![Shipment { after: 31, ..shipment(FLOOR + 1, Vec::new()) }]), [false]);
    assert_eq!([FLOOR, FLOOR + 1].map(resume), [false, true]);
    assert_eq!(gaps(&new, "same", 99, 9), []);

    prune(&old);
    assert!(export(&old, first.next).is_none());
}

#[test]
fn a_restored_cell_knows_what_was_pruned() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (resynced(&directories[0], true), new_state(&directories[1]));
    prune(&old);
    assert!(restore(&new, &export(&old, None).unwrap()));
    assert_eq!(gaps(&new, "changed", 2, 1), [(0, 20)]);
}

#[test]
fn a_restored_cell_keeps_a_put_that_a_resync_missed() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (resynced(&directories[0], true), new_state(&directories[1]));
    apply(&old, vec![shipment(31, vec![put("missed", 25, "stub")])]);
    assert!(restore(&new, &export(&old, None).unwrap()));
    prune(&new);
    assert!(has(&new, "missed", 25) && !has(&new, "changed", 2));
}

#[test]
fn a_damaged_page_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let valid = export(&resynced(&directory, true), None).unwrap();
    let accepts = |edit: fn(&mut ExportPage)| {
        let mut page = valid.clone();
        edit(&mut page);
        check_page(&page).is_ok()
    };
    assert!(accepts(|_| ()));
    assert!(!accepts(|page| page.at = None));
    assert!(!accepts(|page| page.rows.swap(0, 1)));
    assert!(!accepts(|page| page.rows[0].key = "another table".into()));
    assert!(!accepts(|page| page.rows.last_mut().unwrap().value = vec![0xff].into()));
    assert!(!accepts(|page| page.positions[0].end.clear()));
}
