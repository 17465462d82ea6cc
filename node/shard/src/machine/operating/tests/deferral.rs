//! Operations that only stage changes go to the store with a later batch.

use super::*;
use crate::command::Release;

/// The stored applied index, and the locks and decisions that a restart would find.
fn after_restart(shard: &Shard<MemoryStore>) -> (u64, usize, usize) {
    let applied = shard.machine.store().records(&records::key(records::APPLIED, LEFT)).unwrap().remove(0).1;
    let ledger = Arc::clone(shard.reopened(LEFT).machine.ledger());
    (std::str::from_utf8(&applied).unwrap().parse().unwrap(), ledger.locks(), ledger.decisions())
}

/// A shard whose entries 2 and 3 prepare and commit a transaction.
fn committed() -> (Shard<MemoryStore>, wire::TransactionId) {
    let mut shard = Shard::begun(MemoryStore::default());
    let version = shard.version_of(prepare_steps(&[("a", 1), ("b", 2)]));
    let transaction = wire::TransactionId { anchor: "a".into(), version };
    shard.version_of(commit(&transaction, 9000));
    (shard, transaction)
}

#[test]
fn locks_block_at_once_and_are_never_stored_if_nothing_else_is_written_before_finish() {
    let (mut shard, transaction) = committed();
    assert_eq!((shard.machine.ledger().locks(), shard.machine.ledger().decisions()), (2, 1));
    assert_eq!(shard.run(put("a", 0)), blocked(Obstacle::Locked));
    assert_eq!(after_restart(&shard), (1, 0, 0));
    shard.finish(&transaction, 9000);
    assert_eq!(after_restart(&shard), (5, 0, 1));
    assert_eq!(shard.stored("b"), Some(("2".into(), 9002)));
}

#[test]
fn another_write_stores_the_deferred_locks_and_their_decision() {
    let (mut shard, transaction) = committed();
    shard.run(put("c", 0));
    assert_eq!(after_restart(&shard), (4, 2, 1));
    let mut restarted = shard.reopened(LEFT);
    restarted.finish(&transaction, 9000);
    assert_eq!(restarted.stored("b"), Some(("2".into(), 9002)));
}

#[test]
fn a_split_stores_the_deferred_locks_in_both_halves() {
    let (mut shard, _) = committed();
    let split = Split { at: "b".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    assert_eq!((after_restart(&shard), shard.reopened(RIGHT).machine.ledger().locks()), ((4, 1, 1), 1));
}

#[test]
fn a_release_is_stored_at_once_because_snapshots_and_purges_wait_for_it() {
    let (mut shard, _) = committed();
    shard.apply(Command::Release(Release::default()).encode());
    assert_eq!(after_restart(&shard), (4, 2, 1));
}

#[test]
fn an_abort_ends_the_deferral() {
    let mut shard = Shard::begun(MemoryStore::default());
    let version = shard.version_of(prepare_steps(&[("a", 1)]));
    shard.finish(&wire::TransactionId { anchor: "a".into(), version }, 0);
    assert_eq!((after_restart(&shard), shard.stored("a")), ((3, 0, 0), None));
}

#[test]
fn a_snapshot_replaces_the_deferred_applied_index() {
    let ((mut shard, _), mut other) = (committed(), Shard::begun(MemoryStore::default()));
    (0..5).for_each(|_| drop(other.run(put("c", 0))));
    shard.machine.install(&Snapshot::take(&**other.machine.store(), LEFT, Role::Data).unwrap()).unwrap();
    shard.machine.apply(Vec::new(), &AnyMembers).unwrap();
    assert_eq!(after_restart(&shard), (6, 0, 0));
}
