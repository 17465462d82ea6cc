//! One shard on three nodes, the second of which leads, and whether the first can be restarted.

use super::*;

const NOW: Duration = Duration::ZERO;

/// Replicas 11, 12 and the witness 13 on the nodes 1, 2 and 3.
fn members() -> Vec<v1::MemberStatus> {
    let member =
        |node: u64| v1::MemberStatus { replica: 10 + node, node, witness: node == 3, votes: true, lag: Some(0) };
    (1..=3).map(member).collect()
}

fn node(number: u64) -> v1::NodeStatus {
    let replica = v1::ShardStatus {
        shard: 7,
        replica: 10 + number,
        witness: number == 3,
        leads: number == 2,
        term: 4,
        members: members(),
        ..v1::ShardStatus::default()
    };
    v1::NodeStatus {
        node_id: number,
        health: v1::Health::Serving.into(),
        shards: vec![replica],
        ..v1::NodeStatus::default()
    }
}

fn fleet() -> BTreeMap<String, v1::NodeStatus> {
    (1..=3).map(|number| (format!("main-{number}"), node(number))).collect()
}

/// Why the first node waits when the fleet is changed so.
fn reason(waited: Duration, change: impl FnOnce(&mut BTreeMap<String, v1::NodeStatus>)) -> Option<String> {
    let mut statuses = fleet();
    change(&mut statuses);
    Restarts::new(&statuses).waits_for(&statuses["main-1"], 3, waited).map(|wait| wait.to_string())
}

fn of<'a>(statuses: &'a mut BTreeMap<String, v1::NodeStatus>, node: &str) -> &'a mut v1::ShardStatus {
    &mut statuses.get_mut(node).unwrap().shards[0]
}

fn why(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn the_only_replica_of_a_new_shard_is_not_taken_away_before_there_are_others() {
    let alone = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        statuses.values_mut().filter(|node| node.node_id != 1).for_each(|node| node.shards.clear());
        let only = of(statuses, "main-1");
        only.leads = true;
        only.members.retain(|member| member.node == 1);
    };
    assert_eq!(reason(NOW, alone), why("shard 7 has fewer replicas than declared"));
    assert_eq!(reason(PATIENCE, alone), None, "nobody gives it any");
}

#[test]
fn a_node_whose_shards_are_whole_can_be_restarted_also_where_it_leads_them() {
    assert_eq!(reason(NOW, |_| {}), None);
    let leads = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        of(statuses, "main-2").leads = false;
        of(statuses, "main-1").leads = true;
    };
    assert_eq!(reason(NOW, leads), None);
}

#[test]
fn a_node_is_not_restarted_while_it_has_the_only_copy_however_long_that_takes() {
    let lacks = why("another voter of shard 7 is unreachable or lagging");
    for waited in [NOW, PATIENCE * 9] {
        assert_eq!(reason(waited, |statuses| of(statuses, "main-2").members[2].lag = Some(128)), lacks);
        assert_eq!(reason(waited, |statuses| of(statuses, "main-2").members[2].lag = None), lacks, "nobody knows");
        assert_eq!(reason(waited, |statuses| drop(statuses.remove("main-3"))), lacks, "its node is gone");
        let stops = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
            statuses.get_mut("main-3").unwrap().health = v1::Health::NotServing.into();
        };
        assert_eq!(reason(waited, stops), lacks);
    }
    assert_eq!(reason(NOW, |statuses| of(statuses, "main-2").members[0].lag = None), None, "it lags itself");
    assert_eq!(reason(NOW, |statuses| of(statuses, "main-2").members[1].lag = None), None, "that one leads");
}

#[test]
fn a_missing_copy_is_told_before_anything_else_for_patience_with_the_rest_begins_after_it() {
    let both = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        let unled = v1::ShardStatus { shard: 3, ..of(statuses, "main-1").clone() };
        statuses.get_mut("main-1").unwrap().shards.insert(0, unled);
        of(statuses, "main-2").members[2].lag = None;
    };
    assert_eq!(reason(NOW, both), why("another voter of shard 7 is unreachable or lagging"));
}

#[test]
fn a_leader_and_the_end_of_a_job_are_waited_for_but_not_for_ever() {
    let unled = |statuses: &mut BTreeMap<String, v1::NodeStatus>| of(statuses, "main-2").leads = false;
    assert_eq!(reason(NOW, unled), why("shard 7 has no leader"));
    assert_eq!(reason(PATIENCE, unled), None, "it may be for want of this restart");
    let busy = |paused: bool| {
        move |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
            of(statuses, "main-2").job = Some(v1::ShardJob { paused, ..v1::ShardJob::default() });
        }
    };
    assert_eq!(reason(NOW, busy(false)), why("a move, merge or membership change of shard 7 is in progress"));
    assert_eq!(reason(PATIENCE, busy(false)), None);
    assert_eq!(reason(NOW, busy(true)), None, "a person has paused it");
}

#[test]
fn a_node_that_is_being_given_a_copy_is_left_alone_but_not_for_ever() {
    // Its replica does not vote yet.
    let arrives = |to: u64, paused: bool| {
        move |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
            for node in ["main-1", "main-2"] {
                of(statuses, node).members[0].votes = false;
            }
            of(statuses, "main-2").job = Some(v1::ShardJob { to, paused, ..v1::ShardJob::default() });
        }
    };
    assert_eq!(reason(NOW, arrives(1, false)), why("the node is receiving a replica of shard 7"));
    assert_eq!(reason(PATIENCE, arrives(1, false)), None);
    assert_eq!(reason(NOW, arrives(3, false)), None, "another node gets it");
    assert_eq!(reason(NOW, arrives(1, true)), None, "a person has paused it");
    let short_of_space = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        arrives(1, false)(statuses);
        statuses.get_mut("main-1").unwrap().health = v1::Health::ReadOnly.into();
    };
    assert_eq!(reason(NOW, short_of_space), None, "none arrives there, and the restart may change that");
    let failed = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        arrives(1, false)(statuses);
        of(statuses, "main-1").failure = "its consensus has stopped".to_owned();
    };
    assert_eq!(reason(NOW, failed), None, "it needs the restart itself");
}

#[test]
fn a_replica_that_failed_is_no_copy_whatever_its_leader_says_and_may_itself_wait_for_a_restart() {
    let failed = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        of(statuses, "main-3").failure = "its consensus has stopped".to_owned();
    };
    assert_eq!(reason(NOW, failed), why("another voter of shard 7 has failed"));
    assert_eq!(reason(PATIENCE, failed), None);
    let leader = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        of(statuses, "main-2").failure = "its consensus has stopped".to_owned();
    };
    assert_eq!(reason(NOW, leader), why("shard 7 has no leader"), "it says so, and cannot");
}

#[test]
fn a_replica_that_does_not_vote_or_has_failed_holds_up_no_restart() {
    let reader = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        of(statuses, "main-2").leads = false;
        of(statuses, "main-1").members[0].votes = false;
    };
    assert_eq!(reason(NOW, reader), None);
    let failed = |statuses: &mut BTreeMap<String, v1::NodeStatus>| {
        of(statuses, "main-2").leads = false;
        of(statuses, "main-1").failure = "its consensus has stopped".to_owned();
    };
    assert_eq!(reason(NOW, failed), None, "the restart may mend it");
}

#[test]
fn a_voter_that_needs_a_snapshot_or_that_its_leader_does_not_reach_is_no_copy_whatever_its_lag() {
    let lacks = why("another voter of shard 7 is unreachable or lagging");
    for reporter in ["main-2", "main-3"] {
        assert_eq!(reason(PATIENCE, |statuses| of(statuses, reporter).needs_snapshot = vec![13]), lacks);
    }
    assert_eq!(reason(PATIENCE, |statuses| of(statuses, "main-2").unreachable = vec![13]), lacks);
}

#[test]
fn a_restart_waits_for_the_rebuild_of_another_voter() {
    let damaged =
        |statuses: &mut BTreeMap<String, v1::NodeStatus>| of(statuses, "main-2").damage = "corrupt".to_owned();
    assert_eq!(reason(NOW, damaged), why("another voter of shard 7 has failed"));
}
