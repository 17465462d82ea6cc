//! From manifests with layers to the desired nodes.

use std::net::Ipv4Addr;

use thermocline_crds::{Kind, Object, validate};
use thermocline_proto::v1::{self, ArchiveMode};

use super::archive::{Linked, is_recalled};
use crate::desired::{Desired, desired, run_of};
use crate::local::OneMachine;
use crate::revision::Memory;
use crate::roster;

const MANIFESTS: &str = include_str!("../../../../crds/tests/corpus/good/layers.yaml");
const ARCHIVE: &str = ", archive: {pool: ledger}";

fn objects(text: &str, without: &[&str]) -> Vec<Object> {
    let objects = validate::manifest(text).unwrap().into_iter().map(|located| located.object);
    objects.filter(|object| !without.contains(&object.name())).collect()
}

fn of(objects: &[Object], memory: &mut Memory) -> Desired {
    desired(objects, &OneMachine { first_address: Ipv4Addr::new(127, 0, 9, 1), nodes_folder: "/nodes".into() }, memory)
}

fn running() -> (Desired, Memory) {
    let mut memory = Memory { has_begun: true, ..Memory::default() };
    (of(&objects(MANIFESTS, &[]), &mut memory), memory)
}

#[test]
fn each_layer_gets_its_sections_and_only_active_nodes_have_shards() {
    let nodes = running().0.nodes;
    let addresses = |hosts: &[u8], port| Vec::from_iter(hosts.iter().map(|host| format!("127.0.9.{host}:{port}")));
    let (active, edge) = (&nodes["main-1"].run, &nodes["edge-4"].run);
    assert_eq!(active.config.shards.as_ref().unwrap().seeds, addresses(&[1, 2, 3], 7403));
    assert_eq!(active.sections().archive.unwrap().validators, addresses(&[6, 7, 8, 9], 7400));
    assert_eq!(active.overrides()[1], r#"redis={"listen":"127.0.9.2:6379"}"#);
    assert_eq!(edge.sections().edge.unwrap().upstream, addresses(&[1, 2, 3], 7400));
    assert_eq!((&edge.config.root, edge.redis()), (&None, "127.0.9.5:6379".parse().ok()));
    assert_eq!(edge.variables(), [("THERMOCLINE_REDIS_LISTEN", "127.0.9.5:6379".to_owned())]);
    assert_eq!(edge.overrides().len(), 1, "a released edge refuses the section redis");
    let witnesses = nodes.values().filter_map(|node| Some(node.run.sections().authority?.witness));
    assert!(witnesses.eq([false, false, false, true]));
    assert!(nodes.values().all(|node| node.run.config.shards.is_some() == (node.pool == "main")));
}

#[test]
fn edge_and_authority_pools_alone_restart_no_active_node() {
    let text = MANIFESTS.replace(ARCHIVE, "").replace("redis: 6379", "");
    let run = |without| of(&objects(&text, without), &mut Memory::default()).nodes["main-0"].run.clone();
    assert_eq!(run(&[]), run_of(run(&["edge", "ledger"]).config, ""));
}

#[test]
fn read_confirmation_restarts_active_nodes_and_adds_no_field_that_a_released_node_refuses() {
    let nodes = |text: &str| of(&objects(text, &[]), &mut Memory::default()).nodes;
    let before = nodes(MANIFESTS);
    for (stated, value) in [("Lease", "lease"), ("Quorum", "quorum")] {
        let after = nodes(&MANIFESTS.replace("listeners:", &format!("readConfirmation: {stated}, listeners:")));
        let (old, new) = (&before["main-0"].run, &after["main-0"].run);
        assert_eq!(
            (old.variables(), new.variables()),
            (vec![], vec![("THERMOCLINE_READ_CONFIRMATION", value.to_owned())])
        );
        assert_eq!((&old.config, old.overrides()), (&new.config, new.overrides()));
        assert_ne!(old.fingerprint, new.fingerprint);
        assert!(after.iter().all(|(name, node)| node.pool == "main" || *node == before[name]));
    }
}

#[test]
fn protocol_settings_restart_only_the_nodes_that_use_them_and_add_no_field_that_a_released_node_refuses() {
    let nodes = |fields: &str| {
        let text = MANIFESTS.replace("listeners:", &format!("{fields} listeners:"));
        of(&objects(&text, &[]), &mut Memory::default()).nodes
    };
    let before = nodes("");
    assert_eq!(nodes("redisCluster: {enabled: true},"), before);
    for (name, node) in nodes(
        "batchGetLimit: 4194304, snapshotBytesPerSecond: 1Gi, redisCluster: {enabled: false, announcedHost: cache},",
    ) {
        let (old, new) = (&before[&name].run, &node.run);
        let expected: &[&str] = match node.pool.as_str() {
            "main" => &["4Mi", "1Gi", "false", "cache"],
            "edge" => &["4Mi", "false"],
            _ => &[],
        };
        let added = new.variables().into_iter().filter(|variable| !old.variables().contains(variable));
        assert_eq!(added.map(|(_, value)| value).collect::<Vec<_>>(), expected);
        assert_eq!((&old.config, old.overrides()), (&new.config, new.overrides()));
        assert_eq!(old.fingerprint == new.fingerprint, expected.is_empty());
    }
}

#[test]
fn an_archive_survives_the_removal_of_its_field_and_of_its_pool() {
    let unlinked = MANIFESTS.replace(ARCHIVE, "");
    for objects in [objects(MANIFESTS, &["ledger"]), objects(&unlinked, &[]), objects(&unlinked, &["ledger"])] {
        let (before, mut memory) = running();
        assert_eq!(of(&objects, &mut memory).nodes, before.nodes);
        assert!(!Linked::find(&memory.rosters, &objects).unwrap().is_ending());
    }
}

#[test]
fn another_archive_takes_over_without_a_recall_only_if_it_replaces_the_linked_one() {
    let (_, mut memory) = running();
    let spare = objects(&MANIFESTS.replace("ledger", "spare"), &[]).into_iter().find(|one| one.name() == "spare");
    for (replaces, linked) in [("", "ledger"), (", replaces: other", "ledger"), (", replaces: ledger", "spare")] {
        let mut objects = objects(&MANIFESTS.replace(ARCHIVE, &format!(", archive: {{pool: spare{replaces}}}")), &[]);
        objects.extend(spare.clone());
        let cell = of(&objects, &mut memory).nodes["main-0"].run.sections().archive.unwrap().cell;
        assert!(cell.starts_with(linked), "{replaces}: {cell}");
    }
}

#[test]
fn a_recall_lets_the_link_end_and_the_validators_keep_their_disks() {
    let (_, mut memory) = running();
    let mut apply = |archive| {
        let objects = objects(&MANIFESTS.replace(ARCHIVE, archive), &[]);
        of(&objects, &mut memory);
        let linked = Linked::find(&memory.rosters, &objects).unwrap();
        (linked.policy(true).mode(), linked.is_ending())
    };
    assert_eq!(apply(ARCHIVE), (ArchiveMode::Archive, false));
    assert_eq!(apply(""), (ArchiveMode::Paused, false));
    assert_eq!(apply(", archive: {pool: ledger, recall: true}"), (ArchiveMode::Recall, false));
    assert_eq!(apply(""), (ArchiveMode::Recall, true));
    memory.rosters.get_mut("ledger").unwrap().link = None;
    let after = of(&objects(&MANIFESTS.replace(ARCHIVE, ""), &["ledger"]), &mut memory);
    assert_eq!(after.nodes["main-0"].run.sections().archive, None);
    assert!(after.is_left_over("ledger-5") && !roster::is_struck_off(&memory.rosters, "ledger-5"));
}

#[test]
fn a_recall_is_complete_only_if_every_node_and_shard_reports_it() {
    let shards = [0, 1, 2].map(|shard| v1::ShardStatus { shard, ..Default::default() }).to_vec();
    let statuses = ["a", "b"]
        .map(|name| (name.to_owned(), v1::NodeStatus { shards: shards.clone(), ..Default::default() }))
        .into();
    let report = |mode: ArchiveMode, shard, stubs| {
        let policy = Some(v1::ArchivePolicy { mode: mode.into(), cold_after_seconds: 0 });
        Some(v1::ArchiveStatus { policy, shards: vec![v1::ShardArchiveStatus { shard, stubs, ..Default::default() }] })
    };
    let recalling = |shard, stubs| report(ArchiveMode::Recall, shard, stubs);
    assert!(is_recalled(&[recalling(1, Some(0)), recalling(2, Some(0))], &statuses));
    for second in [
        None,
        recalling(2, None),
        recalling(2, Some(1)),
        recalling(1, Some(0)),
        report(ArchiveMode::Archive, 2, Some(0)),
    ] {
        assert!(!is_recalled(&[recalling(1, Some(0)), second], &statuses));
    }
}

#[test]
fn the_last_active_pool_is_not_drained_into_other_layers() {
    let (_, mut memory) = running();
    let after = of(&objects(MANIFESTS, &["main"]), &mut memory);
    assert!(after.nodes.values().all(|node| node.pool == "ledger"));
    assert!(!roster::is_struck_off(&memory.rosters, "main-0"));
}

#[test]
fn a_recreated_pool_cannot_change_the_layer_of_its_nodes() {
    let (before, mut memory) = running();
    let after = of(&objects(&MANIFESTS.replace("layer: Authority", "layer: Active"), &[]), &mut memory);
    assert!(after.why_invalid(Kind::StoragePool, "ledger").unwrap().contains("belong to layer Authority"));
    assert_eq!(after.nodes, before.nodes);
}
