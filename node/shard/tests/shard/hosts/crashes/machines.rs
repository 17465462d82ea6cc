//! The state machine alone: every kill, and the state it leaves, compared with one that was never killed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_engine::{KeyRange, LogicalHash, Mutation};
use thermocline_shard::command::{Absorb, Command, Freeze, Split, Write, Writes};
use thermocline_shard::job::{JobChange, JobKind};
use thermocline_shard::machine::{Beginning, Group, Machine, MachineError, MemoryStore, ShardStore, Snapshot, Step};
use thermocline_shard::session::{ClientId, Election, RequestId};
use thermocline_shard::{Epoch, NodeId, ReplicaId, Role, ShardDescriptor, ShardId};

use super::hosts::begin;
use super::stopping::{Left, Stopping};

const REPLICA: ReplicaId = ReplicaId(5);
const BESIDE: ReplicaId = ReplicaId(6);

/// A log with everything that a machine does: writes and retries of them, a job, a split, a change of members.
fn log(seed: u64) -> Vec<Command> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let shard = ShardDescriptor { shard: ShardId(1), range: KeyRange::all(), epoch: Epoch(1), version_base: 0 };
    let mut commands = vec![Command::Begin(shard)];
    let mut epoch = Epoch(1);
    for index in 1..40 {
        commands.push(match index {
            15 => begin(1, JobKind::Add { replica: ReplicaId(9), node: NodeId(3), role: Role::Data }),
            16 => Command::Job(JobChange::CutOver(1)),
            17 => Command::Job(JobChange::End(thermocline_shard::job::JobEnd {
                job: 1,
                outcome: thermocline_shard::job::JobOutcome::Done,
                message: String::new(),
                at_millis: 2,
            })),
            25 => {
                let replicas = vec![(REPLICA, BESIDE)];
                let split = Split { at: Bytes::from_static(b"key5"), epoch, right: ShardId(2), replicas };
                epoch = epoch.next();
                Command::Split(split)
            }
            _ => {
                let writes = (0..random.random_range(1..4)).map(|_| write(&mut random, epoch)).collect();
                Command::Writes(Writes { at_millis: 1000 + index, writes })
            }
        });
    }
    commands
}

/// The entries of a shard that splits and then absorbs what split off, each with the replica on this node that applies it, in an
/// order that the leaders of the two can come to.
fn merging(seed: u64) -> Vec<(ReplicaId, Command)> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut both: Vec<_> = log(seed).into_iter().map(|command| (REPLICA, command)).collect();
    let now = |both: &[(ReplicaId, Command)], replica| {
        let store = Arc::default();
        apply_both(&store, &Left::all(), both).unwrap();
        open_one(replica, &store, Left::all()).descriptor().cloned().unwrap()
    };
    let mut write = |both: &mut Vec<_>, replica, epoch| {
        for _ in 0..4 {
            both.push((
                replica,
                Command::Writes(Writes {
                    at_millis: 1000 + both.len() as u64,
                    writes: vec![write(&mut random, epoch)],
                }),
            ));
        }
    };
    let (left, right) = (now(&both, REPLICA), now(&both, BESIDE));
    write(&mut both, BESIDE, right.epoch);
    let kind = JobKind::Merge { right: right.shard, left_epoch: left.epoch, right_epoch: right.epoch };
    both.push((REPLICA, begin(2, kind)));
    write(&mut both, REPLICA, left.epoch);
    let (frozen_at, members) = (both.len() as u64, Three.places().unwrap().unwrap());
    let freeze = Freeze { into: left.shard, job: 2, epoch: right.epoch, left_epoch: left.epoch, members };
    both.push((BESIDE, Command::Freeze(freeze)));
    write(&mut both, BESIDE, right.epoch);
    write(&mut both, REPLICA, left.epoch);
    let (right, replicas) = (now(&both, BESIDE), vec![(REPLICA, BESIDE)]);
    both.push((REPLICA, Command::Absorb(Absorb { job: 2, right, frozen_at, replicas })));
    let merged = now(&both, REPLICA);
    assert_eq!(merged.range, KeyRange::all());
    write(&mut both, REPLICA, merged.epoch);
    both
}

/// Applies what the two replicas of a node have not applied yet, until one fails.
fn apply_both(store: &Arc<MemoryStore>, left: &Left, log: &[(ReplicaId, Command)]) -> Result<(), MachineError> {
    let mut machines = BTreeMap::new();
    let mut index = 0;
    for part in log.chunk_by(|one, next| one.0 == next.0) {
        let replica = part[0].0;
        let machine = machines.entry(replica).or_insert_with(|| open_one(replica, store, left.clone()));
        let from = next(machine).saturating_sub(index).min(part.len());
        let steps: Vec<usize> = (from..part.len()).collect();
        for some in steps.chunks(3) {
            machine.apply(some.iter().map(|at| step(index + at, &part[*at].1)).collect(), &Three)?;
        }
        index += part.len();
    }
    Ok(())
}

fn write(random: &mut ChaCha8Rng, epoch: Epoch) -> Write {
    let key = Bytes::from(format!("key{}", random.random_range(0..10)));
    let value = Bytes::from(random.random_range(0..1000_u32).to_string());
    let put = if random.random_bool(0.8) { Mutation::Put { key, value } } else { Mutation::Delete { key } };
    let (sequence, retry) = (random.random_range(1..30), random.random_bool(0.5));
    let request = Some(RequestId { client: ClientId([random.random_range(0..3); 16]), sequence, retry });
    Write { request, epoch, conditions: Vec::new(), mutations: vec![put] }
}

fn step(index: usize, command: &Command) -> Step {
    let membership = index.is_multiple_of(7).then(|| Bytes::from(format!("members {index}")));
    Step {
        index: index as u64,
        // Another one leads now and then.
        election: Election { term: index as u64 / 9 + 1, leader: REPLICA },
        command: Some(command.encode()),
        applied: (index as u64).to_be_bytes().to_vec().into(),
        membership,
    }
}

/// The group of the replicas here.
struct Three;

impl Group for Three {
    fn beginning(&self, _: &Split) -> Result<Option<Beginning>, MachineError> {
        Ok(Some(Beginning { applied: Bytes::from_static(&[0; 8]), membership: Bytes::from_static(b"members") }))
    }

    fn places(&self) -> Result<Option<Vec<(NodeId, Role)>>, MachineError> {
        Ok(Some(vec![(NodeId(1), Role::Data), (NodeId(2), Role::Data), (NodeId(3), Role::Witness)]))
    }
}

/// The entry that a machine applies next.
fn next<S: ShardStore>(machine: &Machine<S>) -> usize {
    let mark = [&[1][..], &machine.replica().0.to_be_bytes()].concat();
    let applied = machine.store().records(&mark).unwrap().into_iter().next();
    applied.map_or(0, |(_, at)| u64::from_be_bytes(at.as_ref().try_into().unwrap()) as usize + 1)
}

/// Applies what a machine has not applied yet, some entries at a time, until it fails.
fn apply<S: ShardStore>(machine: &mut Machine<S>, log: &[Command], upto: usize) -> Result<(), MachineError> {
    let steps: Vec<usize> = (next(machine)..upto).collect();
    for some in steps.chunks(3) {
        machine.apply(some.iter().map(|index| step(*index, &log[*index])).collect(), &Three)?;
    }
    Ok(())
}

fn open(store: &Arc<MemoryStore>, left: Left) -> Machine<Stopping> {
    open_one(REPLICA, store, left)
}

fn open_one(replica: ReplicaId, store: &Arc<MemoryStore>, left: Left) -> Machine<Stopping> {
    Machine::open(replica, Role::Data, Arc::new(Stopping::new(Arc::clone(store), left))).unwrap()
}

type State = (Vec<(Bytes, Bytes)>, LogicalHash);

/// All that a store holds.
fn state(store: &MemoryStore) -> State {
    (store.records(&[]).unwrap(), store.logical_hash(&KeyRange::all()).unwrap())
}

fn applied(log: &[Command], upto: usize) -> Arc<MemoryStore> {
    let store = Arc::default();
    apply(&mut open(&store, Left::all()), log, upto).unwrap();
    store
}

#[suite::slow]
#[test]
fn a_machine_that_is_killed_before_any_write_comes_to_the_same_state_from_the_log() {
    for seed in 0..20 {
        let log = log(seed);
        let never_killed = state(&applied(&log, log.len()));
        let mut kills = 0;
        for count in 0.. {
            let (store, left) = (Arc::default(), Left::writes(count));
            let ended = apply(&mut open(&store, left), &log, log.len());
            kills += u64::from(ended.is_err());
            apply(&mut open(&store, Left::all()), &log, log.len()).unwrap();
            assert_eq!(state(&store), never_killed, "seed {seed}, killed before write {count}");
            if ended.is_ok() {
                break;
            }
        }
        assert!(kills >= 10, "seed {seed}: {kills}");
    }
}

#[suite::slow]
#[test]
fn a_machine_that_is_killed_before_any_write_of_a_merge_comes_to_the_same_state_from_the_logs() {
    for seed in 0..20 {
        let log = merging(seed);
        let never_killed = Arc::default();
        apply_both(&never_killed, &Left::all(), &log).unwrap();
        for count in 0.. {
            let store = Arc::default();
            let ended = apply_both(&store, &Left::writes(count), &log);
            apply_both(&store, &Left::all(), &log).unwrap();
            assert_eq!(state(&store), state(&never_killed), "seed {seed}, killed before write {count}");
            if ended.is_ok() {
                assert!(count > 20, "{count} writes are not all of them");
                break;
            }
        }
    }
}

#[suite::slow]
#[test]
fn a_machine_that_is_killed_before_any_write_of_an_install_has_the_old_state_or_the_new_one_or_says_that_it_has_none() {
    for seed in 0..20 {
        let log = log(seed);
        let (source, upto) = (applied(&log, 35), 10);
        let snapshot = || Snapshot::take(&*source, REPLICA, Role::Data).unwrap();
        let old = state(&applied(&log, upto));
        let new = {
            let store = applied(&log, upto);
            open(&store, Left::all()).install(&snapshot()).unwrap();
            state(&store)
        };
        let mut without_data = 0;
        for count in 0.. {
            let store = applied(&log, upto);
            let ended = open(&store, Left::writes(count)).install(&snapshot());
            let mut again = open(&store, Left::all());
            if again.awaits_snapshot() {
                without_data += 1;
                let before = state(&store);
                again.apply(vec![step(upto, &log[upto])], &Three).unwrap();
                assert_eq!(state(&store), before, "nothing is applied to what is not there");
                Snapshot::take(&*store, REPLICA, Role::Data).unwrap_err();
            } else {
                let now = state(&store);
                assert!(now == old || now == new, "seed {seed}, killed before write {count}: half of each");
            }
            again.install(&snapshot()).unwrap();
            assert!(!again.awaits_snapshot());
            assert_eq!(state(&store), new, "seed {seed}, killed before write {count}");
            apply(&mut again, &log, log.len()).unwrap();
            if ended.is_ok() {
                break;
            }
        }
        assert!(without_data >= 2, "seed {seed}: {without_data}");
    }
}
