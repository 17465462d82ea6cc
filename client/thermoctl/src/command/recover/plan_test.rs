use thermocline_proto::v1::SurvivingReplica as State;

use super::*;

const END: &[u8] = FIRST_OWN_KEY;
const FIVE: &[u64] = &[1, 2, 3, 4, 5];

fn data(shard: u64, start: &'static [u8], end: &'static [u8], voters: &[u64]) -> State {
    let (configs, data_nodes) = (vec![v1::VoterNodes { nodes: voters.to_vec() }], voters.to_vec());
    let (start, end) = (start.into(), end.into());
    State { shard, replica: shard, epoch: 1, start, end, has_data: true, configs, data_nodes, ..State::default() }
}

fn survivor(node: u64, replicas: Vec<State>) -> v1::Survivor {
    let peers = FIVE.iter().map(|node| v1::SurvivorPeer { node: *node, name: format!("n{node}"), reachable: false });
    v1::Survivor { node, replicas, peers: peers.collect(), ..v1::Survivor::default() }
}

#[test]
fn a_shard_needs_a_majority_of_each_configuration() {
    let mut replicas = vec![data(0, END, b"", &[1, 2, 3]), data(1, b"", END, &[1, 2, 3])];
    assert!(Plan::new(&[survivor(1, replicas.clone()), survivor(2, vec![])]).unwrap().is_empty());
    replicas[1].configs.push(v1::VoterNodes { nodes: vec![1, 3, 4] });
    assert_eq!(Plan::new(&[survivor(1, replicas), survivor(2, vec![])]).unwrap().forced.len(), 1);
}

#[test]
fn a_later_term_wins_over_a_longer_log() {
    let log =
        |replica, last_term, last_index| vec![State { replica, last_term, last_index, ..data(1, b"", END, FIVE) }];
    let plan = Plan::new(&[survivor(1, log(7, 3, 10)), survivor(2, log(8, 2, 99))]).unwrap();
    assert_eq!((plan.forced[0].winner.node, plan.forced[0].others[0].node), (1, 2));
    assert_eq!(Vec::from_iter(plan.lost), ["n3", "n4", "n5"]);
    assert!(plan.fence.last_copies.is_empty(), "only the meta shard is recreated");
}

#[test]
fn keys_with_only_a_witness_or_no_replica_are_recreated() {
    let witness = State { has_data: false, ..data(2, b"m", b"p", FIVE) };
    let plan = Plan::new(&[survivor(1, vec![data(1, b"", b"m", FIVE), witness])]).unwrap();
    let gaps = Vec::from_iter(plan.gaps.iter().map(|gap| (&gap.start[..], &gap.end[..], gap.leftovers.len())));
    assert_eq!(gaps, [(&b"m"[..], END, 1), (END, &b""[..], 0)]);
    assert_eq!(plan.fence.last_copies, [2, 3, 4, 5]);
    assert!(plan.gaps[0].covers(&plan.gaps[0]) && !plan.gaps[0].covers(&plan.gaps[1]));
}

#[test]
fn a_replica_that_missed_a_split_yields_to_the_newer_shard() {
    let newer = State { epoch: 3, ..data(2, b"m", b"p", &[1]) };
    let plan = Plan::new(&[survivor(1, vec![newer]), survivor(2, vec![data(1, b"", END, FIVE)])]).unwrap();
    assert_eq!(plan.forced[0].end(), "m");
    assert_eq!((&plan.gaps[0].start[..], plan.gaps[0].node), (&b"p"[..], 2));
}

#[test]
fn a_frozen_shard_is_recovered_after_its_neighbour_unless_that_has_absorbed_it() {
    let frozen = State { frozen: true, epoch: 2, ..data(1, b"m", END, FIVE) };
    let plan = Plan::new(&[survivor(1, vec![frozen.clone(), data(2, b"", b"m", FIVE)])]).unwrap();
    assert_eq!((plan.forced.len(), plan.forced[0].winner.state.shard, plan.forced[0].limit.len()), (2, 2, 0));
    let merged = State { epoch: 3, ..data(2, b"", END, FIVE) };
    assert_eq!(Plan::new(&[survivor(1, vec![frozen, merged])]).unwrap().forced.len(), 1);
}

#[test]
fn nothing_is_given_up_while_a_running_node_or_a_stopped_replica_may_have_it() {
    let mut report = survivor(1, vec![State { failure: "it is starting".into(), ..data(1, b"", END, FIVE) }]);
    assert!(matches!(Plan::new(std::slice::from_ref(&report)), Err(Refusal::NotReady { shard: 1, .. })));
    report.peers[1].reachable = true;
    assert_eq!(Plan::new(&[report]).unwrap_err(), Refusal::Unreported("n2".into()));
}

#[test]
fn the_digest_changes_with_what_is_given_up_and_not_with_the_log() {
    let digest = |reports: &[v1::Survivor]| Plan::new(reports).unwrap().digest();
    let state = data(1, b"", END, FIVE);
    let shown = digest(&[survivor(1, vec![state.clone()])]);
    assert_eq!(shown, digest(&[survivor(1, vec![State { last_index: 9, version: 9, ..state.clone() }])]));
    assert_ne!(shown, digest(&[survivor(1, vec![State { has_data: false, ..state.clone() }])]));
    assert_ne!(shown, digest(&[survivor(1, vec![state]), survivor(2, vec![])]));
}
