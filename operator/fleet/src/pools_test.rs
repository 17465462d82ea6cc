//! Pools that come and go beside each other.

use std::net::Ipv4Addr;

use thermocline_crds::validate;

use super::*;
use crate::local::OneMachine;
use crate::roster;

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: thermocline.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
    )
}

fn pool(name: &str, more: &str) -> String {
    object("StoragePool", name, &format!("cluster: demo, tiers: [{{name: hot}}], {more}"))
}

fn policy(pool: &str, more: &str) -> String {
    object("MigrationPolicy", pool, &format!("cluster: demo, pools: [{pool}], {more}"))
}

fn of(more: &[String], memory: &mut Memory) -> Desired {
    in_cluster("defaults: {resources: {limits: {memory: 1Gi}}}", more, memory)
}

fn in_cluster(spec: &str, more: &[String], memory: &mut Memory) -> Desired {
    let cluster = object("StorageCluster", "demo", &format!("version: 0.1.0, {spec}"));
    let text =
        cluster + &object("StorageTier", "hot", "cluster: demo, rank: 0, medium: SSD, size: 1Gi") + &more.concat();
    let objects: Vec<_> = validate::manifest(&text).unwrap().into_iter().map(|located| located.object).collect();
    let machine = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    crate::desired::desired(&objects, &machine, memory)
}

/// Of a cluster that has begun on the pool `main`.
fn begun() -> Memory {
    let mut memory = Memory { has_begun: true, ..Memory::default() };
    of(&[pool("main", "")], &mut memory);
    memory
}

/// Those that leave are in brackets.
fn nodes(desired: &Desired) -> String {
    let names = desired.nodes.iter().map(|(name, node)| if node.leaves { format!("({name})") } else { name.clone() });
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_nodes_of_another_pool_have_numbers_of_their_own_know_all_others_and_restart_none() {
    let mut memory = begun();
    let before = of(&[pool("main", "")], &mut memory);
    let after = of(&[pool("main", ""), pool("big", "resources: {limits: {memory: 2Gi}}")], &mut memory);
    assert_eq!(nodes(&after), "big-3 big-4 big-5 main-0 main-1 main-2");
    assert_eq!(after.nodes["main-0"].run.fingerprint, before.nodes["main-0"].run.fingerprint);
    for (node, limit) in [("main-0", "1Gi"), ("big-3", "2Gi")] {
        let config = &after.nodes[node].run.config;
        assert_eq!((config.shards.as_ref().unwrap().seeds.len(), config.memory_limit.as_deref()), (6, Some(limit)));
    }
}

#[test]
fn each_pool_tiers_by_its_policy_and_for_shards_the_most_copies_and_the_most_caution_hold() {
    let all = [
        pool("main", "replication: {data: 3}"),
        policy("main", "mode: Auto"),
        pool("small", "replicas: 1, replication: {data: 1}"),
        policy("small", "mode: Paused, tiering: Paused"),
    ];
    let mut memory = begun();
    let of_shards = |desired: &Desired, node: &str| {
        (desired.nodes[node].replication.data, desired.nodes[node].governed_by.as_ref().unwrap().mode)
    };
    assert_eq!(of_shards(&of(&all[..3], &mut memory), "main-0"), (3, Mode::Propose), "as without a policy");
    let both = of(&all, &mut memory);
    assert_eq!(["main-0", "small-3"].map(|node| both.nodes[node].policy.tiering_paused), [false, true]);
    assert_eq!(["main-0", "small-3"].map(|node| of_shards(&both, node)), [(3, Mode::Paused); 2]);
    assert_eq!(of_shards(&of(&all[..2], &mut memory), "small-3"), (3, Mode::Auto), "or it would never be emptied");
    assert_eq!(of_shards(&of(&all[2..], &mut memory), "small-3").0, 3, "a deletion takes no copies away");
}

#[test]
fn the_nodes_of_a_deleted_pool_run_until_they_are_empty_or_it_is_back() {
    let (mut memory, both) = (begun(), [pool("big", ""), pool("main", "")]);
    let before = of(&both, &mut memory);
    let mut without = of(&both[..1], &mut memory);
    assert_eq!(nodes(&without), "big-3 big-4 big-5 (main-0) (main-1) (main-2)");
    assert_eq!(without.nodes["main-0"].run, before.nodes["main-0"].run);
    assert_eq!(of(&both, &mut memory), before);
    without.release(&mut memory.rosters, |_| true, |_| true);
    assert_eq!(nodes(&of(&both[..1], &mut memory)), "big-3 big-4 big-5");
    assert!(roster::is_struck_off(&memory.rosters, "main-0") && !memory.followed.contains_key("main"));
}

#[test]
fn the_nodes_of_the_last_pool_stop_and_come_back_to_hand_over_to_one_of_another_name() {
    let mut memory = begun();
    assert_eq!(nodes(&of(&[], &mut memory)), "");
    assert_eq!(nodes(&of(&[pool("big", "")], &mut memory)), "big-3 big-4 big-5 (main-0) (main-1) (main-2)");
}

#[test]
fn a_pool_that_is_deleted_before_the_cluster_has_begun_is_not_waited_for() {
    let mut memory = Memory { has_begun: false, ..begun() };
    assert_eq!(nodes(&of(&[pool("big", "")], &mut memory)), "big-3 big-4 big-5");
    let back = of(&[pool("big", ""), pool("main", "")], &mut memory);
    assert_eq!(nodes(&back), "big-3 big-4 big-5 main-0 main-1 main-2", "with the disks that it had");
}

#[test]
fn a_deleted_pool_of_which_nothing_is_remembered_has_its_nodes_again_when_it_is_back() {
    let (mut memory, small) = (Memory::default(), pool("main", "replicas: 1, replication: {data: 1}"));
    of(&[pool("big", ""), object("StorageNode", "main-0", "cluster: demo, pool: main")], &mut memory);
    assert_eq!(nodes(&of(&[pool("big", ""), small], &mut memory)), "big-1 big-2 big-3 main-0");
}

#[test]
fn what_the_cluster_declares_reaches_the_nodes_of_a_deleted_pool() {
    let desired = in_cluster("listeners: {kv: 9000}", &[pool("big", "")], &mut begun());
    assert_eq!(desired.nodes["main-0"].run.config.listen.kv.port(), 9000);
}
