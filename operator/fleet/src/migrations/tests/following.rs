//! From where a move begins to its end.

use thermocline_crds::v1alpha1::MigrationPhase;
use thermocline_proto::v1::change_shard_request::Change as Ask;

use super::*;

fn control(step: &Step) -> v1::ControlJob {
    match step.ask.clone().unwrap().change {
        Some(Ask::ControlJob(control)) => control,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_move_that_no_leader_knows_is_begun_under_its_own_number() {
    let step = following(&MOVE, Desired::Run).next(&known(shard()));
    let request = step.ask.unwrap();
    assert_eq!((request.shard, request.epoch), (7, 3));
    let expected = v1::MoveReplica { job: JOB, from: 2, to: 3, bytes_per_second: 1024 };
    assert_eq!(request.change, Some(Ask::MoveReplica(expected)));
    let asked = Following { asking: AskState::UnderWay, ..following(&MOVE, Desired::Run) };
    assert_eq!(asked.next(&known(shard())).ask, None, "not twice at once");
    let refused = Following { asking: AskState::Refused("no".to_owned()), ..following(&MOVE, Desired::Run) };
    assert_eq!(refused.next(&known(shard())).phase, MigrationPhase::Failed);
}

/// A move whose leader has not known the target for 45 seconds.
fn to_unknown_member(desired: Desired) -> Following<'static> {
    static CHANGE: Change = MOVE;
    let asking = AskState::Refused("node 3 is not a known member of the cluster".to_owned());
    Following { asking, age: Duration::from_secs(45), ..following(&CHANGE, desired) }
}

#[test]
fn a_move_waits_until_its_target_is_a_known_member() {
    let nodes = known(shard());
    let step = to_unknown_member(Desired::Run).next(&nodes);
    assert_eq!(step.phase, MigrationPhase::Running, "{}", step.words);
    assert_eq!(step.ask, following(&MOVE, Desired::Run).next(&nodes).ask, "the request is repeated");
    for (desired, phase) in [(Desired::Pause, MigrationPhase::Paused), (Desired::Cancel, MigrationPhase::Cancelled)] {
        let step = to_unknown_member(desired).next(&nodes);
        assert_eq!((step.phase, step.ask), (phase, None));
    }
}

#[test]
fn the_wait_for_a_known_member_ends_on_a_timeout_or_a_lost_node() {
    let waiting = to_unknown_member(Desired::Run);
    let late = Following { age: Duration::from_secs(600), ..waiting.clone() }.next(&known(shard()));
    assert_eq!(late.phase, MigrationPhase::Failed);
    assert!(late.words.contains("not a known member"), "{}", late.words);

    let without = |node: u64| {
        let mut nodes = known(shard());
        nodes.get_mut(&node).unwrap().ago = Duration::from_secs(60);
        nodes
    };
    assert_eq!(waiting.next(&without(3)).phase, MigrationPhase::Failed, "the target is lost");
    assert_eq!(waiting.next(&without(2)).phase, MigrationPhase::Failed, "the shard needs a repair first");
    let repair = Following { is_critical: true, ..waiting };
    assert_eq!(repair.next(&without(2)).phase, MigrationPhase::Running);
}

#[test]
fn a_job_is_followed_through_its_stages_and_progress_only_grows() {
    let mut told = shard();
    let mut seen = Vec::new();
    let mut look = |told: &v1::ShardStatus| {
        let step = following(&MOVE, Desired::Run).next(&known(told.clone()));
        assert_eq!(step.ask, None, "{}", step.words);
        seen.push((step.phase, step.progress));
    };
    told.job = Some(job());
    look(&told);
    told.members.push(member(12, 3, false, None));
    look(&told);
    told.job = Some(v1::ShardJob { copied_bytes: 50, copy_bytes: 100, ..job() });
    look(&told);
    told.members[2].lag = Some(100);
    look(&told);
    (told.job, told.members[2].lag) = (Some(job()), Some(400));
    look(&told);
    told.job = Some(v1::ShardJob { cut_over: true, ..job() });
    look(&told);
    told.members[2].votes = true;
    look(&told);
    told.members.remove(1);
    look(&told);
    use MigrationPhase::{Running, Verifying};
    let phases: Vec<MigrationPhase> = seen.iter().map(|(phase, _)| *phase).collect();
    assert_eq!(phases, [Running, Running, Running, Verifying, Verifying, Running, Running, Running]);
    let progress: Vec<i32> = seen.iter().map(|(_, progress)| *progress).collect();
    assert_eq!(progress, [1, 5, 42, 85, 85, 90, 95, 97]);
}

#[test]
fn a_move_is_completed_only_once_the_copy_that_was_replaced_is_gone() {
    let mut told = shard();
    told.ended = vec![v1::ShardJob { outcome: "Done".to_owned(), ..job() }];
    let mut nodes = known(told);
    let step = following(&MOVE, Desired::Run).next(&nodes);
    assert_eq!((step.phase, step.ask), (MigrationPhase::Running, None));
    nodes.get_mut(&2).unwrap().status.shards.clear();
    assert_eq!(following(&MOVE, Desired::Run).next(&nodes).phase, MigrationPhase::Completed);
    nodes.get_mut(&2).unwrap().ago = Duration::from_secs(60);
    let away = following(&MOVE, Desired::Run).next(&nodes);
    assert_eq!(away.phase, MigrationPhase::Completed, "nobody speaks to what is on a node that is away");
    assert!(away.words.contains("unreachable"), "{}", away.words);
}

#[test]
fn a_move_does_not_wait_for_a_sick_node_to_wipe_the_old_replica() {
    let mut nodes =
        known(v1::ShardStatus { ended: vec![v1::ShardJob { outcome: "Done".to_owned(), ..job() }], ..shard() });
    nodes.get_mut(&2).unwrap().status.health = v1::Health::NotServing.into();
    assert_eq!(following(&MOVE, Desired::Run).next(&nodes).phase, MigrationPhase::Completed);
}

#[test]
fn a_move_to_a_node_that_stays_sick_is_rolled_back() {
    let is_cancelled = |nodes: &Known| following(&MOVE, Desired::Run).next(nodes).undone_for.is_some();
    let mut told = v1::ShardStatus { job: Some(job()), ..shard() };
    let mut nodes = known(told.clone());
    nodes.get_mut(&3).unwrap().status.unfit =
        vec![v1::Unfitness { cause: "disk_failed".to_owned(), reason: String::new() }];
    assert!(is_cancelled(&nodes), "the replica cannot be created");
    told.members.push(member(12, 3, false, None));
    for (seconds, expected) in [(29, false), (31, true)] {
        told.faults = vec![v1::MemberFault { replica: 12, cause: v1::member_fault::Cause::DiskFull.into(), seconds }];
        assert_eq!(is_cancelled(&known(told.clone())), expected);
    }
}

#[test]
fn pause_rate_and_cancel_reach_the_job_and_each_is_asked_once() {
    let mut told = shard();
    told.job = Some(job());
    let nodes = known(told.clone());
    assert_eq!(control(&following(&MOVE, Desired::Pause).next(&nodes)).paused, Some(true));
    assert!(control(&following(&MOVE, Desired::Cancel).next(&nodes)).cancel);
    let faster = Following { bytes_per_second: 0, ..following(&MOVE, Desired::Run) };
    assert_eq!(control(&faster.next(&nodes)).bytes_per_second, Some(0));
    told.job = Some(v1::ShardJob { paused: true, ..job() });
    let nodes = known(told.clone());
    let paused = following(&MOVE, Desired::Pause).next(&nodes);
    assert_eq!((paused.phase, paused.ask), (MigrationPhase::Paused, None));
    assert_eq!(control(&following(&MOVE, Desired::Run).next(&nodes)).paused, Some(false));
    told.job = Some(v1::ShardJob { cancelled: true, ..job() });
    assert_eq!(following(&MOVE, Desired::Cancel).next(&known(told.clone())).ask, None);
    told.job = None;
    let message = "the copy was not what it was copied from".to_owned();
    told.ended = vec![v1::ShardJob { outcome: "Cancelled".to_owned(), message: message.clone(), ..job() }];
    assert_eq!(following(&MOVE, Desired::Cancel).next(&known(told.clone())).phase, MigrationPhase::Cancelled);
    let by_itself = following(&MOVE, Desired::Run).next(&known(told));
    assert_eq!((by_itself.phase, by_itself.words), (MigrationPhase::Failed, message), "as the leader says");
}

#[test]
fn a_move_to_a_node_that_is_lost_is_undone_unless_the_members_have_changed() {
    let mut told = shard();
    told.job = Some(job());
    let lost = |mut nodes: Known, node: u64| {
        nodes.get_mut(&node).unwrap().ago = Duration::from_secs(31);
        nodes
    };
    let undone = following(&MOVE, Desired::Run).next(&lost(known(told.clone()), 3));
    assert!(control(&undone).cancel);
    assert_eq!(undone.words, "node 3 is lost: the move is rolled back");
    let of_lost_source = following(&MOVE, Desired::Run).next(&lost(known(told.clone()), 2));
    assert!(!control(&of_lost_source).cancel, "it is being replaced");
    let mut heard = lost(known(told.clone()), 3);
    heard.get_mut(&1).unwrap().status.round_trips = vec![v1::RoundTrip { node: 3, micros: 100, heard_ms_ago: 500 }];
    assert_eq!(following(&MOVE, Desired::Run).next(&heard).ask, None, "the other nodes hear it");
    // One that came back without its disks is another one under its name.
    let mut replaced = known(told.clone());
    replaced.get_mut(&3).unwrap().ago = Duration::from_secs(10);
    replaced.get_mut(&4).unwrap().name = "main-3".to_owned();
    assert!(control(&following(&MOVE, Desired::Run).next(&replaced)).cancel);

    told.job = Some(v1::ShardJob { leaving_witness: 12, ..job() });
    assert!(control(&following(&MOVE, Desired::Run).next(&lost(known(told.clone()), 2))).cancel, "for its new witness");
    told.job = Some(v1::ShardJob { cut_over: true, ..job() });
    assert_eq!(following(&MOVE, Desired::Run).next(&lost(known(told.clone()), 3)).ask, None, "its leader sees to it");
    told.job = None;
    let message = "the node of a new replica was lost: the members are as before".to_owned();
    told.ended = vec![v1::ShardJob { outcome: "Failed".to_owned(), message: message.clone(), ..job() }];
    let given_up = following(&MOVE, Desired::Run).next(&lost(known(told.clone()), 3));
    assert_eq!((given_up.phase, given_up.words), (MigrationPhase::Failed, message));
    told.ended = vec![v1::ShardJob { outcome: "Cancelled".to_owned(), ..job() }];
    // The node may be back by then: why it was undone was kept.
    let ended = Following { undone_for: undone.undone_for.as_deref(), ..following(&MOVE, Desired::Run) };
    let ended = ended.next(&known(told));
    assert_eq!((ended.phase, ended.words), (MigrationPhase::Failed, undone.words));
}

#[test]
fn no_slow_or_paused_move_keeps_a_shard_from_getting_a_lost_copy_back() {
    let mut nodes = known(v1::ShardStatus { job: Some(job()), ..shard() });
    nodes.get_mut(&2).unwrap().ago = Duration::from_secs(31);
    assert_eq!(control(&following(&MOVE, Desired::Run).next(&nodes)).bytes_per_second, Some(0));
    let undone = following(&MOVE, Desired::Pause).next(&nodes);
    assert!(control(&undone).cancel);
    assert_eq!(undone.words, "node 2 is lost: the move is rolled back");
    // The repair itself is as slow, or as paused, as a person wants it.
    let repair = control(&Following { is_critical: true, ..following(&MOVE, Desired::Pause) }.next(&nodes));
    assert_eq!((repair.cancel, repair.paused, repair.bytes_per_second), (false, Some(true), None));
}

#[test]
fn after_the_cut_over_cancel_and_pause_are_refused_and_the_move_goes_on() {
    let mut told = shard();
    told.job = Some(v1::ShardJob { cut_over: true, ..job() });
    for desired in [Desired::Cancel, Desired::Pause] {
        let step = following(&MOVE, desired).next(&known(told.clone()));
        assert_eq!((step.phase, step.ask.clone()), (MigrationPhase::Running, None));
        assert!(step.refused.unwrap().contains("too late"));
    }
}

#[test]
fn a_job_that_the_leader_has_forgotten_is_not_begun_anew_and_one_that_it_never_knew_is_begun() {
    let mut told = shard();
    let other = |number: u64| v1::ShardJob { job: number, began_at_ms: 9, outcome: "Done".to_owned(), ..job() };
    told.ended = (1..=8).map(other).collect();
    let seen = Following { seen: true, ..following(&MOVE, Desired::Run) };
    let step = seen.next(&known(told.clone()));
    assert_eq!((step.phase, step.ask), (MigrationPhase::Failed, None));
    // Whatever the leader's clock says of when the others began.
    assert!(following(&MOVE, Desired::Run).next(&known(told)).ask.is_some());
}

#[test]
fn a_merge_is_a_job_of_the_left_shard_and_is_told_by_how_it_ended() {
    let merge = Change::MergeShards { left: ShardId(7), right: ShardId(8) };
    let step = following(&merge, Desired::Run).next(&known(shard()));
    let ask = v1::MergeShard { job: JOB, right: 8, right_epoch: 0 };
    assert_eq!(step.ask.unwrap().change, Some(Ask::Merge(ask)));
    let job = v1::ShardJob { job: JOB, kind: "MergeShards".to_owned(), right: 8, ..v1::ShardJob::default() };
    let next = |desired, job: &v1::ShardJob| {
        let mut told = shard();
        if job.outcome.is_empty() {
            told.job = Some(job.clone())
        } else {
            told.ended = vec![job.clone()]
        }
        let slow = Following { bytes_per_second: 0, ..following(&merge, desired) };
        slow.next(&known(told))
    };
    let step = next(Desired::Run, &job);
    assert_eq!((step.phase, step.ask), (MigrationPhase::Running, None));
    assert_eq!(next(Desired::Pause, &job).ask, None, "it is a matter of seconds");
    assert!(
        matches!(next(Desired::Cancel, &job).ask.unwrap().change, Some(Ask::ControlJob(control)) if control.cancel)
    );
    let absorbed = v1::ShardJob { cut_over: true, ..job.clone() };
    let late = next(Desired::Cancel, &absorbed);
    assert!(late.ask.is_none() && late.refused.unwrap().contains("too late"));
    let ended = |outcome: &str| v1::ShardJob { outcome: outcome.to_owned(), message: "why".to_owned(), ..job.clone() };
    assert_eq!(next(Desired::Run, &ended("Done")).phase, MigrationPhase::Completed);
    assert_eq!(next(Desired::Cancel, &ended("Cancelled")).phase, MigrationPhase::Cancelled);
    let failed = next(Desired::Run, &ended("Failed"));
    assert_eq!((failed.phase, failed.words.as_str()), (MigrationPhase::Failed, "why"));
    assert_eq!(next(Desired::Run, &ended("Cancelled")).phase, MigrationPhase::Failed);
}

#[test]
fn a_reader_is_asked_for_as_one_followed_to_its_end_and_let_go_as_one() {
    let add = Change::AddReplica { shard: ShardId(7), role: Role::Learner, to: NodeId(3) };
    let proposed = proposal(add.clone(), Priority::Normal, Reason::HotDataReplication, false);
    let objects = made(&propose(&[proposed], &[], NOW));
    assert_eq!(change(&items(&objects).remove(0), &known(shard())), add);
    let step = following(&add, Desired::Run).next(&known(shard()));
    assert_eq!(
        step.ask.unwrap().change,
        Some(Ask::AddReader(v1::AddReader { job: JOB, node: 3, bytes_per_second: 1024 }))
    );
    let mut told = shard();
    told.members.push(member(12, 3, false, Some(0)));
    told.ended = vec![v1::ShardJob {
        job: JOB,
        kind: "AddReader".to_owned(),
        outcome: "Done".to_owned(),
        ..v1::ShardJob::default()
    }];
    let ended = following(&add, Desired::Run).next(&known(told.clone()));
    assert_eq!((ended.phase, ended.words.as_str()), (MigrationPhase::Completed, "the new replica serves reads"));
    let (replica, from) = (ReplicaId(12), NodeId(3));
    let remove = Change::RemoveReplica { shard: ShardId(7), replica, role: Role::Learner, from };
    let proposed = proposal(remove.clone(), Priority::Low, Reason::HotDataReplication, false);
    let objects = made(&propose(&[proposed], &[], NOW));
    assert_eq!(change(&items(&objects).remove(0), &known(told)), remove);
}

#[test]
fn a_leader_is_handed_over_and_a_shard_split_until_it_shows() {
    let lead = Change::TransferLeader { shard: ShardId(7), from: NodeId(1), to: NodeId(2) };
    let step = following(&lead, Desired::Run).next(&known(shard()));
    assert_eq!(step.ask.unwrap().change, Some(Ask::TransferLeader(v1::TransferLeader { node: 2 })));
    assert_eq!(following(&lead, Desired::Cancel).next(&known(shard())).phase, MigrationPhase::Cancelled);
    let led = v1::ShardStatus { leader: 2, ..shard() };
    assert_eq!(following(&lead, Desired::Cancel).next(&known(led)).phase, MigrationPhase::Completed, "too late");

    let split = |at: &[u8]| Change::SplitShard { shard: ShardId(7), at: at.to_vec() };
    let step = following(&split(b"m"), Desired::Run).next(&known(shard()));
    let request = step.ask.unwrap();
    assert_eq!((request.epoch, request.change), (3, Some(Ask::Split(v1::SplitShard { at: b"m".to_vec().into() }))));
    let mut after = known(v1::ShardStatus { epoch: 4, ..shard() });
    assert_eq!(following(&split(b""), Desired::Run).next(&after).phase, MigrationPhase::Completed, "in the middle");
    assert_ne!(following(&split(b"m"), Desired::Run).next(&after).phase, MigrationPhase::Completed, "elsewhere");
    let new = v1::ShardStatus { shard: 8, start: b"m".to_vec().into(), ..v1::ShardStatus::default() };
    after.get_mut(&1).unwrap().status.shards.push(new);
    assert_eq!(following(&split(b"m"), Desired::Run).next(&after).phase, MigrationPhase::Completed);
}

#[test]
fn nobody_is_asked_for_ever_for_what_is_done_at_once_and_nobody_to_lead_from_a_node_that_is_lost() {
    let lead = Change::TransferLeader { shard: ShardId(7), from: NodeId(1), to: NodeId(2) };
    let split = Change::SplitShard { shard: ShardId(7), at: b"m".to_vec() };
    let mut nodes = known(shard());
    for change in [&lead, &split] {
        let after = |seconds| Following { age: Duration::from_secs(seconds), ..following(change, Desired::Run) };
        assert!(after(59).next(&nodes).ask.is_some());
        let ended = after(60).next(&nodes);
        assert_eq!(
            (ended.phase, ended.ask),
            (MigrationPhase::Failed, None),
            "the shard is free for what is more urgent"
        );
        let asked = Following { asking: AskState::UnderWay, ..after(60) };
        assert_eq!(asked.next(&nodes).phase, MigrationPhase::Running, "it may be doing it");
    }
    nodes.get_mut(&2).unwrap().ago = Duration::from_secs(31);
    let lost = following(&lead, Desired::Run).next(&nodes);
    assert_eq!(
        (lost.phase, lost.words.as_str()),
        (MigrationPhase::Failed, "node 2 is lost and cannot become the leader")
    );
    assert!(following(&split, Desired::Run).next(&nodes).ask.is_some());
}

#[test]
fn while_nobody_leads_the_shard_nothing_is_asked() {
    let mut nodes = known(shard());
    nodes.get_mut(&1).unwrap().ago = Duration::from_secs(60);
    let step = following(&MOVE, Desired::Cancel).next(&nodes);
    assert_eq!((step.phase, step.ask), (MigrationPhase::Running, None));
}

#[test]
fn a_move_of_a_shard_that_became_a_part_of_another_one_ends() {
    let other = v1::ShardStatus { shard: 6, epoch: 4, ..shard() };
    let step = following(&MOVE, Desired::Run).next(&known(other.clone()));
    assert_eq!((step.phase, step.words.contains("merged into another shard")), (MigrationPhase::Failed, true));
    let half = v1::ShardStatus { end: "m".into(), ..other };
    assert_eq!(
        following(&MOVE, Desired::Run).next(&known(half)).phase,
        MigrationPhase::Running,
        "it may only be without a leader"
    );
}
