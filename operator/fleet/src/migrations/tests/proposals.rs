//! Proposals as objects, and objects as moves.

use jiff::SignedDuration;
use thermocline_crds::v1alpha1::{MADE_BY_LABEL, MigrationPhase, Mode, PLANNER, Planned};
use thermocline_crds::validate;
use thermocline_planner::fleet::OpenPhase;
use thermocline_proto::v1::change_shard_request::Change as Ask;

use super::*;

fn later(seconds: i64) -> Timestamp {
    NOW.checked_add(SignedDuration::from_secs(seconds)).unwrap()
}

fn normal() -> Proposal {
    proposal(MOVE, Priority::Normal, Reason::Rebalance, true)
}

fn ended(objects: &mut [Object], phase: MigrationPhase, at: Timestamp) {
    for object in objects {
        let Object::Migration(migration) = object else { continue };
        let status = migration.status.get_or_insert_default();
        (status.phase, status.ended_at) = (phase, Some(Time(at)));
    }
}

#[test]
fn a_proposal_becomes_a_valid_object_that_says_who_made_it_and_what_it_will_do() {
    let first = propose(&[normal()], &[], NOW);
    let [migration] = first.new.as_slice() else { panic!("{first:?}") };
    let object = Object::Migration(migration.clone());
    validate::with_defaults(&object).unwrap();
    assert_eq!(migration.metadata.labels.as_ref().unwrap()[MADE_BY_LABEL], PLANNER);
    assert_eq!((migration.spec.from.as_deref(), migration.spec.to.as_deref()), (Some("main-2"), Some("main-3")));
    let status = migration.status.as_ref().unwrap();
    assert_eq!(status.phase, MigrationPhase::Proposed);
    assert_eq!(status.planned, Some(Planned { epoch: 3, members_changed_at: 40, replica: Some(11) }));
    assert_eq!(status.forecast.as_ref().map(|forecast| (forecast.bytes, forecast.milliseconds)), Some((9, 2000)));
    let item = &items(&made(&first))[0];
    assert_eq!(change(item, &known(shard())), MOVE, "it says what was proposed");
    let auto = propose(&[Proposal { needs_approval: false, ..normal() }], &[], NOW);
    assert_eq!(auto.new[0].status.as_ref().unwrap().phase, MigrationPhase::Approved);
}

#[test]
fn the_same_proposal_is_made_once_and_under_another_name_when_it_comes_again() {
    let first = propose(&[normal()], &[], NOW);
    let mut objects = made(&first);
    assert_eq!(propose(&[normal()], &objects, NOW), Proposed::default());
    ended(&mut objects, MigrationPhase::Expired, NOW);
    let again = propose(&[normal()], &objects, NOW);
    assert_ne!(again.new[0].metadata.name, first.new[0].metadata.name);
    ended(&mut objects, MigrationPhase::Cancelled, NOW);
    assert_eq!(propose(&[normal()], &objects, later(3599)), Proposed::default(), "a person did not want it");
    assert_eq!(propose(&[normal()], &objects, later(3600)).new.len(), 1);
    ended(&mut objects, MigrationPhase::Failed, NOW);
    assert_eq!(propose(&[normal()], &objects, later(299)), Proposed::default());
    assert_eq!(propose(&[normal()], &objects, later(300)).new.len(), 1);
}

#[test]
fn what_waits_gives_way_to_what_is_more_urgent_for_its_shard_and_what_runs_does_not() {
    let mut objects = made(&propose(&[normal()], &[], NOW));
    let urgent = proposal(MOVE, Priority::Critical, Reason::NodeFailure, false);
    let proposed = propose(std::slice::from_ref(&urgent), &objects, NOW);
    assert_eq!((proposed.new.len(), proposed.overtaken.len()), (1, 1));
    assert_eq!(proposed.overtaken[0].0, objects[0].name());
    let Object::Migration(migration) = &mut objects[0] else { panic!() };
    migration.status.get_or_insert_default().started_at = Some(Time(NOW));
    assert_eq!(propose(&[urgent], &objects, NOW), Proposed::default());
}

#[test]
fn the_planner_sees_one_open_move_a_shard_and_those_that_have_ended() {
    let two = [normal(), proposal(MOVE, Priority::High, Reason::NodeOverload, true)];
    let mut objects = made(&propose(&two[..1], &[], NOW));
    objects.extend(made(&propose(&two[1..], &[], NOW)));
    let open = |objects: &[Object], mode| {
        let seen = moves(&items(objects), &known(shard()), mode);
        seen.open.iter().map(|open| (open.reason, open.phase)).collect::<Vec<_>>()
    };
    assert_eq!(open(&objects, Mode::Propose), [(Reason::NodeOverload, OpenPhase::Proposed)]);
    assert_eq!(open(&objects, Mode::Auto), [(Reason::NodeOverload, OpenPhase::Approved)]);
    let declared = made(&propose(&[proposal(MOVE, Priority::High, Reason::Drain, false)], &[], NOW));
    assert_eq!(open(&declared, Mode::Propose), [(Reason::Drain, OpenPhase::Approved)], "a person asked for it");
    let Object::Migration(first) = &mut objects[0] else { panic!() };
    first.status.get_or_insert_default().started_at = Some(Time(NOW));
    assert_eq!(open(&objects, Mode::Propose), [(Reason::Rebalance, OpenPhase::Running)]);
    ended(&mut objects[..1], MigrationPhase::Completed, later(5));
    let seen = moves(&items(&objects), &known(shard()), Mode::Propose);
    let (job, record) = &seen.ended[0];
    assert_eq!((*job, record.reason, record.completed), (items(&objects)[0].job(), Reason::Rebalance, true));
    assert_eq!(seen.open.len(), 1);
}

#[test]
fn a_proposal_is_unwanted_once_its_policy_is_paused_or_has_disabled_its_reason() {
    let unwanted = |proposal: Proposal, mode, disabled: &[Reason]| {
        let item = items(&made(&propose(&[proposal], &[], NOW))).remove(0);
        item.unwanted(mode, &disabled.iter().copied().collect()).is_some()
    };
    assert!(!unwanted(normal(), Mode::Propose, &[Reason::DiskFull]));
    assert!(unwanted(normal(), Mode::Propose, &[Reason::Rebalance]));
    assert!(unwanted(normal(), Mode::Paused, &[]));
    let restores = proposal(MOVE, Priority::Critical, Reason::Rebalance, false);
    assert!(!unwanted(restores, Mode::Paused, &[Reason::Rebalance]), "what restores copies is always wanted");
}

#[test]
fn a_node_that_lost_its_disks_is_told_from_the_one_that_has_its_name_now() {
    let mut nodes = known(shard());
    // Number 5 is main-2 again; what number 2 had is gone with it.
    let mut again = nodes[&2].clone();
    (again.status.node_id, again.status.shards) = (5, Vec::new());
    nodes.insert(5, again);
    nodes.get_mut(&2).unwrap().ago = Duration::from_secs(60);
    let replaced = Change::MoveReplica {
        shard: ShardId(7),
        replica: ReplicaId(11),
        role: Role::Data,
        from: NodeId(2),
        to: NodeId(5),
        exchange: None,
    };
    let lost = proposal(replaced.clone(), Priority::Critical, Reason::NodeFailure, false);
    let proposed = proposed(&[lost], &[], &nodes, "demo", NOW);
    let spec = &proposed.new[0].spec;
    assert_eq!((spec.from.as_deref(), spec.to.as_deref()), (Some("main-2"), Some("main-2")));
    assert_eq!(change(&items(&made(&proposed))[0], &nodes), replaced);
}

#[test]
fn a_merge_names_no_shard_that_there_is_until_one_is_behind_and_then_the_one_that_was_asked_for() {
    let merge = Change::MergeShards { left: ShardId(7), right: ShardId(8) };
    let objects = made(&propose(&[proposal(merge.clone(), Priority::Low, Reason::Rebalance, false)], &[], NOW));
    let item = items(&objects).remove(0);
    let told = |told: v1::ShardStatus| change(&item, &known(told));
    assert_eq!(told(shard()), Change::MergeShards { left: ShardId(7), right: ShardId(u64::MAX) });
    let job = v1::ShardJob { job: item.job(), right: 8, ..v1::ShardJob::default() };
    assert_eq!(told(v1::ShardStatus { job: Some(job.clone()), ..shard() }), merge);
    assert_eq!(told(v1::ShardStatus { ended: vec![job], ..shard() }), merge);
}

#[test]
fn a_data_replica_that_moves_to_the_node_of_the_witness_trades_places_with_it() {
    let mut told = shard();
    told.members.push(v1::MemberStatus { witness: true, ..member(12, 3, true, Some(0)) });
    let nodes = known(told);
    let exchange = Change::MoveReplica {
        shard: ShardId(7),
        replica: ReplicaId(11),
        role: Role::Data,
        from: NodeId(2),
        to: NodeId(3),
        exchange: Some(ReplicaId(12)),
    };
    let wished = proposal(exchange.clone(), Priority::Normal, Reason::Rebalance, false);
    let proposed = proposed(&[wished], &[], &nodes, "demo", NOW);
    assert_eq!(change(&items(&made(&proposed))[0], &nodes), exchange);
    let step = following(&exchange, Desired::Run).next(&nodes);
    let expected = v1::ExchangeReplica { job: JOB, data: 2, witness: 3, bytes_per_second: 1024 };
    assert_eq!(step.ask.unwrap().change, Some(Ask::ExchangeReplica(expected)));
}

#[test]
fn objects_of_the_planners_go_by_age_and_number_and_a_persons_stay() {
    let one = made(&propose(&[normal()], &[], NOW)).remove(0);
    let copy = |number: i64| {
        let mut object = one.clone();
        object.metadata_mut().name = Some(format!("m-{number}"));
        ended(std::slice::from_mut(&mut object), MigrationPhase::Completed, later(number));
        object
    };
    let many: Vec<Object> = (0..70).map(copy).collect();
    let gone = superfluous(&items(&many), later(100));
    assert_eq!(gone, ["m-5", "m-4", "m-3", "m-2", "m-1", "m-0"]);
    let mut few = many[..2].to_vec();
    assert_eq!(superfluous(&items(&few), later(24 * 3600)), ["m-0"]);
    few[0].metadata_mut().labels = None;
    assert_eq!(superfluous(&items(&few), later(24 * 3600)), Vec::<String>::new());
}

#[test]
fn a_move_keeps_to_the_policys_budget_and_what_is_critical_to_its_own_limit_alone() {
    let paced = |priority, limit: Option<&str>| {
        let mut made = propose(&[Proposal { priority, ..normal() }], &[], NOW);
        made.new[0].spec.bytes_per_second = limit.map(str::to_owned);
        items(&self::made(&made))[0].pace(2048)
    };
    assert_eq!(paced(Priority::Normal, None), 2048);
    assert_eq!(paced(Priority::Normal, Some("1Ki")), 1024);
    assert_eq!(paced(Priority::High, Some("1Mi")), 2048);
    assert_eq!(paced(Priority::Critical, None), 0, "as fast as the nodes allow");
    assert_eq!(paced(Priority::Critical, Some("1Mi")), 1 << 20);
}
