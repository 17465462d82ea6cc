//! Whose writes are remembered for how long, whoever leads and applies.
use super::*;
use crate::session::KEPT_CLIENTS;

const HOUR: u64 = 3_600_000;
/// A client that nobody has heard of.
const NEWCOMER: usize = 1 << 20;

fn write_of(client: usize, sequence: u64, retry: bool) -> Write {
    let client = ClientId((client as u128).to_be_bytes());
    put("z", "1", Some(RequestId { client, sequence, retry }))
}

fn entry(index: u64, at_millis: u64, writes: Vec<Write>) -> Step {
    step(index, &Command::Writes(Writes { at_millis, writes }))
}

/// A shard that was written to by more clients than are remembered however long they are silent, once by each at the same time.
fn crowded() -> Machine<MemoryStore> {
    let mut machine = machine(MemoryStore::default());
    let writes: Vec<_> = (0..KEPT_CLIENTS + 10).map(|client| write_of(client, 1, false)).collect();
    let entries = writes.chunks(512).zip(1..).map(|(some, index)| entry(index, 1000, some.to_vec()));
    assert_eq!(written(&machine.apply(entries.collect(), &Three).unwrap()).len(), KEPT_CLIENTS + 10);
    machine
}

/// The answers to the writes of one entry.
fn answers(machine: &mut Machine<MemoryStore>, entry: Step) -> Vec<Answer> {
    match machine.apply(vec![entry], &Three).unwrap().remove(0) {
        Applied::Writes(answers) => answers,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_leader_whose_clock_is_an_hour_ahead_has_no_write_applied_twice() {
    // Of the next term, and of the same one.
    for election in [Election { term: 2, ..LED }, Election { leader: ReplicaId(7), ..LED }] {
        let mut machine = crowded();
        let first = answers(&mut machine, entry(10, 1000, vec![write_of(0, 1, true)]));
        let later = vec![write_of(NEWCOMER, 1, false), write_of(0, 2, false), write_of(0, 1, true)];
        let later = Step { election, ..entry(11, 1000 + HOUR, later) };
        assert_eq!(answers(&mut machine, later)[2], first[0], "{election:?}");
    }
}

#[test]
fn a_replica_that_opened_again_or_joined_forgets_the_clients_that_the_others_do() {
    let mut goes_on = crowded();
    let mut opened = Machine::open(REPLICA, Role::Data, Arc::new((**goes_on.store()).clone())).unwrap();
    let snapshot = Snapshot::take(&**goes_on.store(), REPLICA, Role::Data).unwrap();
    let mut joined = Machine::open(ReplicaId(9), Role::Data, Arc::new(MemoryStore::default())).unwrap();
    joined.install(&snapshot).unwrap();
    // Each of these has two forgotten that were silent for an hour, the first ones first.
    let later =
        || entry(10, 1000 + HOUR, vec![write_of(NEWCOMER, 1, false), write_of(0, 1, true), write_of(9, 1, true)]);
    let told = answers(&mut goes_on, later());
    assert!(matches!(told[..], [Answer::Written { .. }, Answer::Expired, Answer::Written { .. }]), "{told:?}");
    for other in [&mut opened, &mut joined] {
        assert_eq!(answers(other, later()), told);
        assert_eq!(other.sessions, goes_on.sessions);
    }
    let again = Machine::open(REPLICA, Role::Data, Arc::clone(goes_on.store())).unwrap();
    assert_eq!(again.sessions, goes_on.sessions);
}

#[test]
fn a_client_that_is_forgotten_in_the_batch_that_it_wrote_in_is_forgotten_as_in_a_later_one() {
    let steps = || {
        let later = vec![write_of(NEWCOMER, 1, false), write_of(0, 2, true), write_of(0, 3, false)];
        vec![entry(10, 1000, vec![write_of(0, 2, false)]), entry(11, 1000 + HOUR, later)]
    };
    let (mut together, mut apart) = (crowded(), crowded());
    let told = together.apply(steps(), &Three).unwrap();
    assert!(matches!(&told[1], Applied::Writes(answers) if answers[1] == Answer::Expired), "{told:?}");
    let one_by_one: Vec<_> = steps().into_iter().flat_map(|step| apart.apply(vec![step], &Three).unwrap()).collect();
    assert_eq!(one_by_one, told);
    assert_eq!(apart.sessions, together.sessions);
    assert_eq!(apart.store().records(&[]).unwrap(), together.store().records(&[]).unwrap());
}

#[test]
fn a_shard_that_splits_off_does_not_go_by_the_clock_of_the_one_it_came_from() {
    let mut left = crowded();
    left.apply(vec![step(10, &split("m", 1))], &Three).unwrap();
    let mut right = Machine::open(BESIDE, Role::Data, Arc::clone(left.store())).unwrap();
    let mut later = vec![write_of(NEWCOMER, 1, false), write_of(0, 1, true)];
    later.iter_mut().for_each(|write| write.epoch = Epoch(2));
    let told = answers(&mut right, entry(1, 1000 + HOUR, later));
    assert!(matches!(told[..], [Answer::Written { .. }, Answer::Written { .. }]), "{told:?}");
}
