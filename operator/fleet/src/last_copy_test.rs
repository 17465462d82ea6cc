//! Shard 7 has data replicas on `main-1` and `main-2`, and its witness on `main-3`.

use super::*;

type Statuses = BTreeMap<String, v1::NodeStatus>;

const NEEDS_THE_FIRST: &str = "shard 7 needs main-1, which may hold its only current copy";

/// The status of a node that takes `leader` for the leader of `term`.
fn node(number: u64, leader: u64, term: u64) -> (String, v1::NodeStatus) {
    let member = |node| v1::MemberStatus { replica: 10 + node, node, witness: node == 3, votes: true, lag: Some(0) };
    let shard = v1::ShardStatus {
        shard: 7,
        epoch: 1,
        replica: 10 + number,
        witness: number == 3,
        leads: number == leader,
        leader,
        term,
        members: (1..=3).map(member).collect(),
        ..v1::ShardStatus::default()
    };
    let health = v1::Health::Serving.into();
    (format!("main-{number}"), v1::NodeStatus { node_id: number, health, shards: vec![shard], ..Default::default() })
}

fn replica<'a>(statuses: &'a mut Statuses, name: &str) -> &'a mut v1::ShardStatus {
    &mut statuses.get_mut(name).unwrap().shards[0]
}

fn remove_first(statuses: impl Into<Statuses>) -> Result<(), Unproven> {
    check_removal("main-1", &[], &statuses.into())
}

/// The outage by these statuses, for a controller that has heard all nodes before.
fn outage_by(statuses: impl Into<Statuses>) -> Option<String> {
    let (statuses, before): (Statuses, Statuses) = (statuses.into(), [1, 2, 3].map(|number| node(number, 1, 1)).into());
    let last: Vec<_> = before.iter().map(|(name, status)| (name.as_str(), status)).collect();
    let down: Vec<_> = before.keys().map(String::as_str).filter(|name| !statuses.contains_key(*name)).collect();
    outage(&statuses, &last, &down)
}

#[test]
fn a_node_may_go_once_a_majority_follows_a_data_replica_elsewhere() {
    assert_eq!(remove_first([node(2, 2, 5), node(3, 2, 5)]), Ok(()));
    let unproven = Err(Unproven::Shard(7));
    assert_eq!(remove_first([node(2, 3, 5), node(3, 3, 5)]), unproven, "the witness leads");
    assert_eq!(remove_first([node(1, 1, 5), node(2, 1, 5), node(3, 1, 5)]), unproven, "the node itself leads");
    assert_eq!(remove_first([node(2, 2, 4), node(3, 0, 5)]), unproven, "the leader was deposed");
    assert_eq!(remove_first([node(1, 2, 5), node(2, 2, 5)]), unproven, "the node is part of the only majority");
}

#[test]
fn a_leader_that_has_failed_or_lacks_its_data_or_a_split_is_no_copy() {
    let spoilers: [fn(&mut Statuses); 4] = [
        |statuses| replica(statuses, "main-2").failure = "stopped".to_owned(),
        |statuses| replica(statuses, "main-2").needs_snapshot = vec![12],
        |statuses| replica(statuses, "main-3").epoch = 2,
        |statuses| statuses.get_mut("main-2").unwrap().health = v1::Health::NotServing.into(),
    ];
    for spoil in spoilers {
        let mut statuses = Statuses::from([node(2, 2, 5), node(3, 2, 5)]);
        spoil(&mut statuses);
        assert_eq!(remove_first(statuses), Err(Unproven::Shard(7)));
    }
}

#[test]
fn a_damaged_leader_keeps_the_other_data_replica_but_not_the_witness() {
    let mut statuses = Statuses::from([1, 2, 3].map(|number| node(number, 2, 5)));
    replica(&mut statuses, "main-2").damage = "a corrupt block".to_owned();
    assert_eq!(check_removal("main-3", &[], &statuses), Ok(()));
    assert_eq!(remove_first(statuses), Err(Unproven::Shard(7)));
}

#[test]
fn a_node_stays_while_keys_are_unaccounted_for_or_a_required_node_is_down() {
    let mut statuses = Statuses::from([node(2, 2, 5), node(3, 2, 5)]);
    assert_eq!(check_removal("main-1", &["main-4"], &statuses), Err(Unproven::NotServing("main-4".to_owned())));
    statuses.values_mut().for_each(|status| status.shards[0].end = "m".into());
    assert_eq!(remove_first(statuses), Err(Unproven::Keys));
    assert_eq!(remove_first(Statuses::new()), Err(Unproven::Keys));
}

#[test]
fn a_failover_and_an_election_among_running_nodes_are_no_outage() {
    assert_eq!(outage_by([node(2, 1, 1), node(3, 1, 1)]), None);
    assert_eq!(outage_by([node(2, 2, 2), node(3, 1, 1)]), None);
    assert_eq!(outage_by([node(1, 0, 2), node(2, 0, 2), node(3, 0, 2)]), None);
}

#[test]
fn an_outage_names_the_shard_and_the_nodes_that_it_needs() {
    assert_eq!(outage_by([node(2, 3, 2), node(3, 3, 2)]).unwrap(), NEEDS_THE_FIRST);
    assert_eq!(outage_by([node(2, 1, 1), node(3, 0, 1)]).unwrap(), NEEDS_THE_FIRST);
    assert_eq!(outage_by([node(2, 1, 1)]).unwrap(), "shard 7 needs main-1 or main-3 for a quorum");
    let either = "shard 7 needs main-1 or main-2, which may hold its only current copy";
    assert_eq!(outage_by([node(3, 1, 1)]).unwrap(), either);
    let mut failed = Statuses::from([1, 2, 3].map(|number| node(number, 3, 2)));
    replica(&mut failed, "main-1").failure = "stopped".to_owned();
    assert_eq!(outage_by(failed).unwrap(), NEEDS_THE_FIRST);
}

#[test]
fn a_controller_that_never_heard_the_node_names_it_too() {
    let mut statuses = Statuses::from([node(2, 3, 2), node(3, 3, 2)]);
    let outage = |statuses: &Statuses| {
        let last: Vec<_> = statuses.iter().map(|(name, status)| (name.as_str(), status)).collect();
        outage(statuses, &last, &["main-1"]).unwrap()
    };
    assert_eq!(outage(&statuses), NEEDS_THE_FIRST);
    statuses.values_mut().for_each(|status| status.shards.clear());
    assert_eq!(outage(&statuses), "some keys have no replica on a serving node, and need main-1");
}

#[test]
fn an_outage_of_many_shards_names_the_first_ones() {
    let (name, mut witness) = node(3, 0, 1);
    let whole = witness.shards.remove(0);
    let bound = |number: u8| if number.is_multiple_of(20) { Vec::new() } else { vec![number] };
    witness.shards.extend((0..20).map(|number| v1::ShardStatus {
        shard: 100 + u64::from(number),
        epoch: 2,
        start: bound(number).into(),
        end: bound(number + 1).into(),
        ..whole.clone()
    }));
    let words = outage_by([(name, witness)]).unwrap();
    assert!(words.starts_with("shard 100 needs") && words.ends_with("; 12 more shards are unavailable"), "{words}");
}
