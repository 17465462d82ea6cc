//! What is told, and when it is written.

use super::*;
use crate::desired::desired as desired_of;
use crate::home::Ended;
use crate::local::OneMachine;
use crate::revision::Memory;
use std::net::Ipv4Addr;
use std::time::Duration;
use thermocline_crds::v1alpha1::MigrationPhase;
use thermocline_crds::validate;

const MANIFEST: &str = "
{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo, generation: 4}, spec: {version: 0.1.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi, costPerGiBMonth: 2.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main}, spec: {cluster: demo, replicas: 1, replication: {data: 1}, tiers: [{name: hot}]}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {name: p}, spec: {cluster: demo}}
";

struct Scene {
    objects: Vec<Object>,
    desired: Desired,
    observed: BTreeMap<String, Observed>,
    statuses: BTreeMap<String, v1::NodeStatus>,
    unstarted: BTreeMap<String, String>,
    balance: Option<Balance>,
    refusals: BTreeMap<RefusalKind, String>,
}

fn scene(version: &str) -> Scene {
    let objects: Vec<_> = validate::manifest(MANIFEST).unwrap().into_iter().map(|located| located.object).collect();
    let placement = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    let desired = desired_of(&objects, &placement, &mut Memory::default());
    let fingerprint = desired.nodes["main-0"].run.fingerprint.clone();
    let presence = Presence::Running { fingerprint, since: Duration::ZERO };
    let tier =
        v1::TierStatus { name: "hot".into(), used_bytes: 1 << 30, keys: 3, reads: 5, ..v1::TierStatus::default() };
    let status = v1::NodeStatus {
        health: v1::Health::Serving.into(),
        version: version.into(),
        policy_generation: 1,
        tiers_generation: 1,
        tiers: vec![tier],
        shards: vec![v1::ShardStatus {
            leads: true,
            members: vec![v1::MemberStatus { votes: true, ..v1::MemberStatus::default() }],
            ..v1::ShardStatus::default()
        }],
        ..v1::NodeStatus::default()
    };
    Scene {
        objects,
        desired,
        observed: [("main-0".to_owned(), Observed { presence, restarts: 2, listen: None, hindrance: None })].into(),
        statuses: [("main-0".to_owned(), status)].into(),
        unstarted: BTreeMap::new(),
        balance: None,
        refusals: BTreeMap::new(),
    }
}

impl Scene {
    fn told(&self, second: i64) -> Vec<Object> {
        let view = View {
            desired: &self.desired,
            observed: &self.observed,
            statuses: &self.statuses,
            unstarted: &self.unstarted,
            plan: &Plan::default(),
            migrations: &BTreeMap::new(),
            shard_moves: &BTreeMap::new(),
            balance: self.balance,
            refusals: &self.refusals,
            concerns: &[],
            now: Timestamp::from_second(second).unwrap(),
        };
        told(&self.objects, view)
    }

    /// Takes what was told as what stands.
    fn settle(&mut self) {
        for new in self.told(1) {
            self.objects.retain(|old| (old.kind(), old.name()) != (new.kind(), new.name()));
            self.objects.push(new);
        }
    }
}

fn conditions(objects: &[Object], kind: Kind) -> Vec<(String, String, Option<i64>)> {
    let object = objects.iter().find(|object| object.kind() == kind).unwrap();
    let json = object.to_json().unwrap();
    let list = json["status"]["conditions"].as_array().unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    list.iter().map(|one| (text(&one["type"]), text(&one["status"]), one["observedGeneration"].as_i64())).collect()
}

#[test]
fn a_fleet_that_serves_is_ready_with_the_generation_it_was_judged_at_and_said_once() {
    let mut scene = scene("0.1.0");
    let told = scene.told(1);
    assert_eq!(told.len(), 5, "four objects and the node that is made");
    let of = |about: &str, so: &str| (about.to_owned(), so.to_owned(), Some(4));
    let expected = [of("Ready", "True"), of("Available", "True"), of("Progressing", "False"), of("Degraded", "False")];
    assert_eq!(conditions(&told, Kind::StorageCluster), expected);
    assert_eq!(conditions(&told, Kind::MigrationPolicy)[0].1, "True");
    scene.settle();
    assert_eq!(scene.told(99), [], "the same view later says nothing new");
}

#[test]
fn filters_that_outgrow_the_memory_are_reported_with_the_amount_until_they_fit() {
    let mut scene = scene("0.1.0");
    for (needed, verdict, words) in [(768 << 20, "False", "memory to 768Mi"), (0, "True", "fit in memory")] {
        scene.statuses.get_mut("main-0").unwrap().memory_needed_bytes = needed;
        scene.settle();
        for kind in [Kind::StorageCluster, Kind::StoragePool] {
            let object = scene.objects.iter().find(|object| object.kind() == kind).unwrap().to_json().unwrap();
            let found = &object["status"]["conditions"][4];
            assert!(found["type"] == "FiltersFit" && found["status"] == verdict, "{found}");
            assert!(found["message"].as_str().unwrap().contains(words), "{found}");
        }
    }
}

#[test]
fn a_pool_with_too_little_memory_is_ready_and_degraded_with_the_minimum() {
    for (limit, degraded) in [("64Mi", "True"), ("256Mi", "False")] {
        let mut scene = scene("0.1.0");
        scene.desired.nodes.get_mut("main-0").unwrap().run.config.memory_limit = Some(limit.to_owned());
        let told = scene.told(1);
        let verdicts: Vec<_> =
            conditions(&told, Kind::StoragePool).into_iter().map(|(_, verdict, _)| verdict).collect();
        assert_eq!(verdicts, ["True", "True", "False", degraded]);
        let pool = told.iter().find(|object| object.kind() == Kind::StoragePool).unwrap().to_json().unwrap();
        let message = pool["status"]["conditions"][3]["message"].as_str().unwrap();
        assert_eq!(message.contains("below the minimum of 256Mi"), degraded == "True", "{message}");
    }
}

#[test]
fn a_store_whose_shards_have_fewer_replicas_than_are_declared_is_not_ready() {
    let mut scene = scene("0.1.0");
    // A copy on a node that is away is none.
    scene.statuses.get_mut("main-0").unwrap().shards[0].members[0].node = 7;
    let told = scene.told(1);
    let verdicts: Vec<_> = conditions(&told, Kind::StorageCluster).into_iter().map(|(_, verdict, _)| verdict).collect();
    assert_eq!(verdicts, ["False", "True", "True", "False"], "it is available, and progressing");
}

#[test]
fn costs_and_keys_of_a_tier_come_from_the_bytes_that_nodes_measured() {
    let told = scene("0.1.0").told(1);
    let tier = told.iter().find_map(|object| match object {
        Object::StorageTier(tier) => tier.status.as_ref()?.pools.first(),
        _ => None,
    });
    let tier = tier.unwrap();
    assert_eq!((tier.used_bytes, tier.keys, tier.cost_per_month), (1 << 30, 3, Some(2.0)));
    assert_eq!(tier.read_share_percent, Some(100.0));
}

#[test]
fn a_newer_version_than_the_declared_one_is_ready_and_named() {
    let mut scene = scene("0.2.0");
    let told = scene.told(1);
    let verdicts: Vec<_> = conditions(&told, Kind::StorageCluster).into_iter().map(|(_, verdict, _)| verdict).collect();
    assert_eq!(verdicts, ["True", "True", "False", "False"]);
    let cluster = told.iter().find(|object| object.kind() == Kind::StorageCluster).unwrap().to_json().unwrap();
    let message = cluster["status"]["conditions"][0]["message"].as_str().unwrap();
    assert!(message.ends_with("runs 0.2.0, which is newer than spec.version 0.1.0"), "{message}");
    scene.settle();
    assert_eq!(scene.told(99), [], "the status is written once");
}

#[test]
fn an_older_or_unknown_version_is_degraded() {
    for version in ["0.1.0-rc.1", "nightly"] {
        assert_eq!(conditions(&scene(version).told(1), Kind::StorageCluster)[3].1, "True", "{version}");
    }
    let mut scene = scene("0.0.9");
    assert_eq!(conditions(&scene.told(1), Kind::StorageCluster)[3].1, "True");
    let since = Duration::ZERO;
    scene.observed.get_mut("main-0").unwrap().presence = Presence::Running { fingerprint: "before".to_owned(), since };
    assert_eq!(conditions(&scene.told(1), Kind::StorageCluster)[3].1, "False", "it is yet to be restarted");
}

#[test]
fn a_node_that_ended_by_itself_is_told_with_its_reason() {
    let mut scene = scene("0.1.0");
    scene.settle();
    scene.statuses.clear();
    let ended =
        Ended { in_a_row: 3, ago: Duration::ZERO, asked: false, refused: false, reason: "exit status 2".into() };
    scene.observed.get_mut("main-0").unwrap().presence = Presence::Absent { ended: Some(ended) };
    let told = scene.told(2);
    let node = told.iter().find(|object| object.kind() == Kind::StorageNode).unwrap();
    let text = node.to_yaml().unwrap();
    assert!(
        text.contains("state: Stopped") && text.contains("CrashLooping") && text.contains("exit status 2"),
        "{text}"
    );
    assert_eq!(conditions(&told, Kind::StorageCluster)[1].1, "False", "no node serves");
}

#[test]
fn a_node_that_refuses_to_start_is_told_apart_from_one_that_ends_and_one_that_cannot_be_started() {
    let mut scene = scene("0.1.0");
    scene.statuses.clear();
    let mut ended = Ended { in_a_row: 1, ago: Duration::ZERO, asked: false, refused: true, reason: "not mine".into() };
    let told = |scene: &Scene| {
        let node = scene.told(2).into_iter().find(|object| object.kind() == Kind::StorageNode).unwrap();
        let json = node.to_json().unwrap();
        let find =
            |about: &str| json["status"]["conditions"].as_array().unwrap().iter().find(|one| one["type"] == about);
        ["Ready", "Degraded"].map(|about| {
            let one = find(about).unwrap();
            format!("{} {} {}", one["status"], one["reason"], one["message"]).replace('"', "")
        })
    };
    scene.observed.get_mut("main-0").unwrap().presence = Presence::Absent { ended: Some(ended.clone()) };
    assert_eq!(told(&scene), ["False Refused not mine", "True Refused not mine"]);
    ended.refused = false;
    scene.observed.get_mut("main-0").unwrap().presence = Presence::Absent { ended: Some(ended) };
    assert_eq!(told(&scene), ["False CrashLooping not mine", "True NodesNotReady not mine"]);
    scene.unstarted.insert("main-0".into(), "no space left".into());
    assert_eq!(told(&scene), ["False CannotStart no space left", "True CannotStart no space left"]);
}

#[test]
fn a_node_under_its_reserve_is_not_ready_and_says_where_to_free_space() {
    let mut scene = scene("0.1.0");
    let status = scene.statuses.get_mut("main-0").unwrap();
    status.health = v1::Health::ReadOnly.into();
    status.health_reason = "the device of tier hot is under its reserve".into();
    status.tiers[0].under_reserve = true;
    let told = scene.told(1);
    for kind in [Kind::StorageCluster, Kind::StoragePool, Kind::StorageNode] {
        let ready = &conditions(&told, kind)[0];
        assert_eq!((ready.0.as_str(), ready.1.as_str()), ("Ready", "False"), "{kind}");
        let text = told.iter().find(|object| object.kind() == kind).unwrap().to_yaml().unwrap();
        for part in ["OutOfSpace", "the device of tier hot", "/nodes/main-0/tiers/hot", "StorageTier/hot"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
    let available = &conditions(&told, Kind::StorageCluster)[1];
    assert_eq!((available.0.as_str(), available.1.as_str()), ("Available", "True"), "it reads");
    // Not the tier: then the log.
    scene.statuses.get_mut("main-0").unwrap().tiers[0].under_reserve = false;
    let told = scene.told(1);
    let node = told.iter().find(|object| object.kind() == Kind::StorageNode).unwrap().to_yaml().unwrap();
    assert!(node.contains("/nodes/main-0/root"), "{node}");
}

#[test]
fn a_node_whose_fastest_tier_is_damaged_is_not_told_as_one_without_space() {
    let mut scene = scene("0.1.0");
    let status = scene.statuses.get_mut("main-0").unwrap();
    status.health = v1::Health::ReadOnly.into();
    status.health_reason = "tier hot has damaged blocks and is full".into();
    let told = scene.told(1);
    for kind in [Kind::StorageCluster, Kind::StoragePool, Kind::StorageNode] {
        let ready = &conditions(&told, kind)[0];
        assert_eq!((ready.0.as_str(), ready.1.as_str()), ("Ready", "False"), "{kind}");
        let text = told.iter().find(|object| object.kind() == kind).unwrap().to_yaml().unwrap();
        assert!(text.contains("TierDamaged") && text.contains("has damaged blocks"), "{text}");
        assert!(!text.contains("OutOfSpace") && !text.contains("free space"), "{text}");
    }
}

#[test]
fn small_moves_of_figures_are_not_written_and_states_are_at_once() {
    let mut scene = scene("0.1.0");
    scene.settle();
    let old = scene.objects.iter().find(|object| object.kind() == Kind::StorageTier).unwrap().clone();
    let mut changed = |bytes: u64| {
        scene.statuses.get_mut("main-0").unwrap().tiers[0].used_bytes = bytes;
        scene.told(2).into_iter().find(|object| object.kind() == Kind::StorageTier).unwrap()
    };
    let little = changed((1 << 30) + (1 << 24));
    assert!(!is_urgent(&old, &little) && !is_material(&old, &little));
    let much = changed(2 << 30);
    assert!(!is_urgent(&old, &much) && is_material(&old, &much));
    scene.statuses.clear();
    let silent = scene.told(3).into_iter().find(|object| object.kind() == Kind::StorageTier).unwrap();
    assert!(is_urgent(&old, &silent));
}

#[test]
fn an_imbalance_is_told_where_it_asks_for_something_and_moves_that_went_back_at_once() {
    let mut scene = scene("0.1.0");
    let told = |scene: &Scene| {
        let told = scene.told(1).into_iter().find(|object| object.kind() == Kind::StorageCluster).unwrap();
        let status = told.to_json().unwrap()["status"].clone();
        (told, [status["imbalancePercent"].as_i64(), status["movesBack"].as_i64()])
    };
    let mut balanced = |imbalance_percent: f64, moves_back: u64| {
        scene.balance = Some(Balance { imbalance_percent, moves_back });
        told(&scene)
    };
    let (calm, figures) = balanced(3.2, 0);
    assert_eq!(figures, [Some(4), Some(0)]);
    let (other, _) = balanced(8.0, 0);
    assert!(!is_urgent(&calm, &other) && !is_material(&calm, &other));
    let (uneven, figures) = balanced(20.1, 0);
    assert_eq!(figures, [Some(21), Some(0)], "over the 20 % that are aimed at");
    assert!(!is_urgent(&calm, &uneven) && is_material(&calm, &uneven));
    assert!(is_material(&uneven, &balanced(20.0, 0).0), "one percent less, and it is balanced");
    assert!(is_urgent(&calm, &balanced(3.2, 1).0));
}

#[test]
fn whether_a_tier_of_a_node_holds_anything_is_told_at_once() {
    let mut scene = scene("0.1.0");
    scene.settle();
    let old = scene.objects.iter().find(|object| object.kind() == Kind::StorageNode).unwrap().clone();
    let mut changed = |keys: u64| {
        scene.statuses.get_mut("main-0").unwrap().tiers[0].keys = keys;
        scene.told(2).into_iter().find(|object| object.kind() == Kind::StorageNode).unwrap()
    };
    let (more, none) = (changed(9), changed(0));
    assert!(!is_urgent(&old, &more));
    assert!(is_urgent(&old, &none), "a tier that was emptied can be taken away now");
}

#[test]
fn a_node_is_told_where_it_listens() {
    let mut scene = scene("0.1.0");
    let at = |port| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    scene.observed.get_mut("main-0").unwrap().listen =
        Some(thermocline_node_config::Listen { kv: at(11), admin: at(12), http: at(13), peer: None });
    let told = scene.told(1);
    let of =
        |kind: Kind| told.iter().find(|object| object.kind() == kind).unwrap().to_json().unwrap()["status"].clone();
    assert_eq!(of(Kind::StorageNode)["adminAddress"], "127.0.0.1:12");
    assert_eq!(of(Kind::StorageCluster)["endpoints"][0], "127.0.0.1:11");
}

#[test]
fn a_pool_is_not_as_declared_while_a_node_is_to_go_and_says_why_it_cannot() {
    let mut scene = scene("0.1.0");
    scene.desired.nodes.get_mut("main-0").unwrap().leaves = true;
    scene.refusals.insert(RefusalKind::NoTarget, "all are full".to_owned());
    let told = scene.told(1);
    assert_eq!(conditions(&told, Kind::StoragePool)[0].1, "False");
    for kind in [Kind::StoragePool, Kind::MigrationPolicy] {
        let text = told.iter().find(|object| object.kind() == kind).unwrap().to_yaml().unwrap();
        assert!(text.contains("all are full"), "{text}");
    }
}

#[test]
fn an_object_that_nobody_follows_says_so_once() {
    for object in scene("0.1.0").objects {
        let tell = |object, second| {
            unfollowed(object, Reason::ReferenceNotFound, "why", Timestamp::from_second(second).unwrap())
        };
        assert_eq!(tell(tell(object, 1).unwrap(), 2), None);
    }
}

#[test]
fn full_tiers_degrade_the_node_its_pool_and_the_cluster_with_the_error_of_the_node() {
    let mut scene = scene("0.1.0");
    scene.statuses.get_mut("main-0").unwrap().tiers_full = "writes are refused; approve the moves".into();
    let told = scene.told(1);
    for kind in [Kind::StorageCluster, Kind::StoragePool, Kind::StorageNode] {
        assert_eq!(conditions(&told, kind)[0].1, "True", "{kind} stays ready");
        let object = told.iter().find(|object| object.kind() == kind).unwrap().to_json().unwrap();
        let all = object["status"]["conditions"].as_array().unwrap();
        let degraded = all.iter().find(|one| one["type"] == "Degraded").unwrap();
        assert!(degraded["status"] == "True" && degraded["reason"] == "OutOfSpace", "{degraded}");
        assert!(degraded["message"].as_str().unwrap().ends_with("approve the moves"), "{degraded}");
    }
}

#[test]
fn the_cluster_counts_the_proposals_that_wait_and_the_urgent_ones() {
    let mut scene = scene("0.1.0");
    for (priority, phase, expected) in [
        ("Critical", MigrationPhase::Running, None),
        ("Normal", MigrationPhase::Proposed, Some((1, 0))),
        ("High", MigrationPhase::Proposed, Some((2, 1))),
    ] {
        let manifest = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {{name: m}}, \
             spec: {{cluster: demo, kind: RemoveReplica, shard: 1, from: main-0, priority: {priority}}}}}"
        );
        let object = validate::manifest(&manifest).unwrap().remove(0).object;
        let Object::Migration(mut migration) = object else { panic!("not a Migration") };
        migration.status.get_or_insert_default().phase = phase;
        scene.objects.push(Object::Migration(migration));
        let Object::StorageCluster(cluster) = scene.told(1).remove(0) else { panic!("not the cluster") };
        assert_eq!(cluster.status.unwrap().proposals.map(|found| (found.waiting, found.urgent)), expected);
    }
}

#[test]
fn a_health_score_is_a_figure_and_its_reason_is_written_at_once() {
    let scene = scene("0.1.0");
    let with_health = |score: i32, reason: &str| {
        let mut node = new_node("main-0", &scene.desired.nodes["main-0"]);
        let health = node.status.get_or_insert_default().health.get_or_insert_default();
        (health.score, health.reason) = (Some(score), Some(reason.to_owned()));
        health.details = vec![format!("a penalty of {}", 100 - score)];
        Object::StorageNode(node)
    };
    let [old, little, much] = [90, 89, 70].map(|score| with_health(score, "Healthy"));
    assert!(!is_urgent(&old, &little) && !is_material(&old, &little));
    assert!(!is_urgent(&old, &much) && is_material(&old, &much));
    assert!(is_urgent(&old, &with_health(90, "SlowDisk")));
}

#[test]
fn a_forecast_is_never_urgent_and_its_noise_is_not_written() {
    let tier = |served: Option<f64>| {
        let mut scene = scene("0.1.0");
        let curve = Vec::from_iter(served.map(|reads_per_second| v1::ForecastPoint { scale: 1.0, reads_per_second }));
        scene.statuses.get_mut("main-0").unwrap().tiers[0].forecast =
            Some(v1::TierForecast { offered_reads_per_second: 100.0, curve, ..v1::TierForecast::default() });
        scene.told(1).into_iter().find(|object| object.kind() == Kind::StorageTier).unwrap()
    };
    let old = tier(Some(10.0));
    for (served, is_written) in [(Some(11.0), false), (Some(13.0), true), (None, true)] {
        let new = tier(served);
        assert_eq!((is_urgent(&old, &new), is_material(&old, &new)), (false, is_written), "{served:?}");
    }
}
