//! What a change of objects leaves behind, accepted or refused.

use super::*;
use crate::local::{HomeSettings, kept_config};

const CLUSTER: &str =
    "{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}";
const TIER: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}";
const POOL: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main}, spec: {cluster: demo, replicas: 3, tiers: [{name: hot}]}}";

fn objects(texts: &[&str]) -> Vec<Object> {
    let text = texts.join("\n---\n");
    validate::manifest(&text).unwrap().into_iter().map(|located| located.object).collect()
}

fn store() -> (tempfile::TempDir, ObjectStore) {
    let folder = tempfile::tempdir().unwrap();
    let layout = Layout::new(folder.path().join("fleet"));
    layout.create(HomeSettings::default()).unwrap();
    (folder, ObjectStore::new(layout, || Timestamp::UNIX_EPOCH))
}

fn generation(store: &ObjectStore, kind: Kind, name: &str) -> Option<i64> {
    store.get(kind, name).unwrap().and_then(|object| object.metadata().generation)
}

#[test]
fn a_generation_grows_only_when_the_spec_changes() {
    let (_folder, store) = store();
    let created = store.apply(objects(&[CLUSTER, TIER, POOL])).unwrap();
    assert_eq!(created, [Change::Created; 3]);
    assert_eq!(store.apply(objects(&[TIER])).unwrap(), [Change::Unchanged]);
    assert_eq!(generation(&store, Kind::StorageTier, "hot"), Some(1));
    let larger = TIER.replace("1Gi", "2Gi");
    assert_eq!(store.apply(objects(&[&larger])).unwrap(), [Change::Configured]);
    assert_eq!(generation(&store, Kind::StorageTier, "hot"), Some(2));
    let labelled = larger.replace("{name: hot}", "{name: hot, labels: {a: b}}");
    assert_eq!(store.apply(objects(&[&labelled])).unwrap(), [Change::Configured]);
    assert_eq!(generation(&store, Kind::StorageTier, "hot"), Some(2));
}

#[test]
fn where_one_object_is_refused_none_is_changed() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, POOL])).unwrap();
    let before = store.list().unwrap();
    let larger = TIER.replace("1Gi", "2Gi");
    for bad in [
        POOL.replace("cluster: demo", "cluster: other"),
        POOL.replace("{name: hot}", "{name: missing}"),
        CLUSTER.replace("demo", "second"),
        "{apiVersion: thermocline.dev/v1alpha1, kind: StorageNode, metadata: {name: main-0}, spec: {cluster: demo, pool: main}}".to_owned(),
    ] {
        let error = store.apply(objects(&[&larger, &bad])).unwrap_err();
        assert!(matches!(error, StoreError::Refused(_)), "{bad}: {error}");
        assert_eq!(store.list().unwrap(), before, "{bad}");
    }
}

#[test]
fn what_others_name_is_not_deleted() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, POOL])).unwrap();
    let error = store.delete(Kind::StorageTier, "hot").unwrap_err();
    assert!(error.to_string().contains("StoragePool/main"), "{error}");
    let error = store.delete(Kind::StorageCluster, "demo").unwrap_err().to_string();
    assert!(!error.contains("none exists yet"), "there is one: {error}");
    assert!(error.contains("StorageTier/hot: spec.cluster refers to it"), "{error}");
    assert!(store.delete(Kind::StoragePool, "main").unwrap());
    assert!(store.delete(Kind::StorageTier, "hot").unwrap());
    assert!(!store.delete(Kind::StorageTier, "hot").unwrap(), "it is gone");
}

#[test]
fn a_status_is_kept_by_apply_and_a_spec_by_write_status() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER])).unwrap();
    let Some(Object::StorageCluster(mut seen)) = store.get(Kind::StorageCluster, "demo").unwrap() else {
        panic!("it was applied");
    };
    // Between the reading and the writing of the status a person changes the spec.
    store.apply(objects(&[&CLUSTER.replace("0.1.0", "0.1.1")])).unwrap();
    seen.status.get_or_insert_default().nodes = Some("1/1".to_owned());
    store.write_status(Object::StorageCluster(seen)).unwrap();
    store.apply(objects(&[&CLUSTER.replace("0.1.0", "0.1.2")])).unwrap();
    let Some(Object::StorageCluster(now)) = store.get(Kind::StorageCluster, "demo").unwrap() else {
        panic!("it was applied");
    };
    assert_eq!(now.spec.version, "0.1.2");
    assert_eq!(now.status.and_then(|status| status.nodes).as_deref(), Some("1/1"));
    assert_eq!(now.metadata.generation, Some(3));
}

const COLD: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: cold}, spec: {cluster: demo, rank: 9, medium: HDD, size: 1Gi}}";

fn with_cold() -> String {
    POOL.replace("[{name: hot}]", "[{name: hot}, {name: cold}]")
}

#[test]
fn who_reads_all_objects_waits_for_a_change_that_is_being_written() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, POOL])).unwrap();
    let writing = store.lock().unwrap();
    std::thread::scope(|scope| {
        let (told, read) = std::sync::mpsc::channel();
        let store = &store;
        scope.spawn(move || told.send(store.list().map(|all| all.len())));
        let early = read.recv_timeout(std::time::Duration::from_millis(200));
        assert!(early.is_err(), "it was read while it was written");
        drop(writing);
        assert_eq!(read.recv_timeout(std::time::Duration::from_secs(60)).unwrap().unwrap(), 3);
    });
}

#[test]
fn a_change_that_cannot_be_written_whole_leaves_no_pool_that_names_a_missing_tier() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, POOL])).unwrap();
    // In the way of the file that would be written beside the tier's.
    let beside = format!(".storagetier.cold.yaml.{}.new", std::process::id());
    fs::create_dir(store.layout.objects().join(beside)).unwrap();
    let error = store.apply(objects(&[&with_cold(), COLD])).unwrap_err();
    assert!(matches!(error, StoreError::Io { .. }), "{error}");
    assert_eq!(generation(&store, Kind::StoragePool, "main"), Some(1));
    assert!(validate::set(&store.list().unwrap()).is_empty());
}

#[test]
fn a_tier_that_holds_data_is_not_taken_out_of_its_pool() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, COLD, &with_cold()])).unwrap();
    let node = |keys: u64| {
        let text = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: StorageNode, metadata: {{name: main-1}}, spec: {{cluster: demo, pool: main}}, status: {{tiers: [{{name: cold, capacityBytes: 9, usedBytes: 1, keys: {keys}}}]}}}}"
        );
        Object::from_yaml(&text).unwrap()
    };
    store.write_status(node(7)).unwrap();
    let refused = store.apply(objects(&[POOL])).unwrap_err().to_string();
    assert!(refused.contains("tier cold") && refused.contains("it holds 7 keys on main-1"), "{refused}");
    assert!(refused.contains("Migration"), "{refused}");
    assert_eq!(store.apply(objects(&[&with_cold()])).unwrap(), [Change::Unchanged]);
    store.write_status(node(0)).unwrap();
    assert_eq!(store.apply(objects(&[POOL])).unwrap(), [Change::Configured]);
}

/// What a node of the cluster left behind, with records in two tiers.
fn left_data(store: &ObjectStore) {
    let node = store.layout.node("main-0");
    fs::create_dir_all(node.join("root")).unwrap();
    let tier = |name: &str| serde_json::json!({"name": name, "rank": 0, "medium": "HDD", "size": "1Gi", "path": node.join("tiers").join(name)});
    let config = serde_json::json!({
        "node": "main-0", "cluster": "demo", "root": node.join("root"),
        "listen": {"kv": "127.0.0.1:1", "admin": "127.0.0.1:2", "http": "127.0.0.1:3"},
        "tiers": [tier("hot"), tier("cold")],
        "shards": {"clusterId": "of-the-data"},
    });
    fs::write(node.join(kept_config::CONFIG_FILE), serde_yaml::to_string(&config).unwrap()).unwrap();
}

#[test]
fn a_cluster_that_is_created_anew_is_that_of_the_data_which_is_there() {
    let (_folder, store) = store();
    let id = |store: &ObjectStore| store.get(Kind::StorageCluster, "demo").unwrap().unwrap().metadata().uid.clone();
    store.apply(objects(&[CLUSTER])).unwrap();
    assert_ne!(id(&store).as_deref(), Some("of-the-data"));
    assert!(store.delete(Kind::StorageCluster, "demo").unwrap());
    left_data(&store);
    store.apply(objects(&[CLUSTER])).unwrap();
    assert_eq!(id(&store).as_deref(), Some("of-the-data"));
}

#[test]
fn a_pool_that_is_created_anew_keeps_the_tiers_of_the_records_in_its_folders() {
    let (_folder, store) = store();
    store.apply(objects(&[CLUSTER, TIER, COLD, &with_cold()])).unwrap();
    assert!(store.delete(Kind::StoragePool, "main").unwrap());
    left_data(&store);
    // Its nodes are no objects any more: nobody tells what the tier holds.
    let refused = store.apply(objects(&[POOL])).unwrap_err().to_string();
    assert!(refused.contains("main-0 has tier cold") && refused.contains("Migration"), "{refused}");
    assert_eq!(store.apply(objects(&[&with_cold()])).unwrap(), [Change::Created]);
}
