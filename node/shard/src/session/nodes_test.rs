use super::*;
use crate::session::receipt::FENCED;

const PREFIX: [u8; PREFIX_BYTES] = [4; PREFIX_BYTES];

const fn id(sequence: u64, slot: u32, confirmed: u64) -> AttemptId {
    AttemptId { session: 7, sequence, slot, confirmed }
}

fn reply(bytes: usize) -> Receipt {
    Receipt::Reply(vec![b'x'; bytes].into())
}

/// The records that the pending changes leave in an empty store.
fn stored(sessions: &mut NodeSessions) -> Vec<(Bytes, Bytes)> {
    sessions.take_changes(&PREFIX).into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

#[test]
fn a_stalled_attempt_keeps_its_receipt_and_no_others() {
    let mut sessions = NodeSessions::default();
    sessions.record(id(0, 0, 0), Receipt::Done(1), 0);
    (1..1000).for_each(|sequence| sessions.record(id(sequence, 1, 0), reply(500), 0));
    assert_eq!((sessions.sessions[&7].receipts.len(), sessions.replies.bytes), (2, 500));
    let receipts = [id(0, 0, 0), id(998, 1, 0), id(999, 1, 0), id(1000, 1, 0)].map(|id| sessions.receipt(id));
    assert_eq!(receipts, [Some(Receipt::Done(1)), Some(EXPIRED), Some(reply(500)), None]);

    sessions.record(id(1000, 2, 1000), Receipt::Done(2), 0);
    assert_eq!((sessions.receipt(id(0, 0, 0)), stored(&mut sessions).len()), (Some(EXPIRED), 1));
}

#[test]
fn the_oldest_replies_make_room_and_their_attempts_stay_closed() {
    let (mut sessions, half) = (NodeSessions::default(), MAX_STORED_BYTES / 2);
    (0..3).for_each(|slot| sessions.record(id(slot.into(), slot, 0), reply(half), 0));
    let mut reopened = NodeSessions::decode(&stored(&mut sessions)).unwrap();
    assert!(reopened.receipt(id(0, 0, 0)) == Some(EXPIRED) && reopened.receipt(id(1, 1, 0)) == Some(reply(half)));
    assert_eq!((stored(&mut reopened).len(), reopened), (3, sessions));
}

#[test]
fn an_idle_session_expires_with_its_records() {
    let mut sessions = NodeSessions::default();
    sessions.record(id(0, 0, 0), reply(500), 1);
    sessions.expire(FORGET_AFTER_MILLIS);
    let deletes: Vec<_> = stored(&mut sessions).into_iter().map(|(key, _)| (key, None)).collect();
    sessions.expire(FORGET_AFTER_MILLIS + 1);
    assert_eq!((deletes.len(), sessions.take_changes(&PREFIX)), (2, deletes));
    assert_eq!(sessions, NodeSessions::default());
}

#[test]
fn a_merge_keeps_the_later_attempt_of_each_slot() {
    let (mut left, mut right) = (NodeSessions::default(), NodeSessions::default());
    let ids = [id(0, 0, 0), id(1, 1, 0), id(2, 0, 1), id(3, 1, 2)];
    left.record(ids[0], reply(200), 0);
    right.record(ids[1], reply(300), 0);
    right.record(ids[2], reply(400), 0);
    left.record(ids[3], FENCED, 0);
    left.absorb(&NodeSessions::decode(&stored(&mut right)).unwrap(), 0);
    assert_eq!(ids.map(|id| left.receipt(id)), [EXPIRED, EXPIRED, reply(400), FENCED].map(Some));
    assert_eq!(left.replies.bytes, 400);
}
