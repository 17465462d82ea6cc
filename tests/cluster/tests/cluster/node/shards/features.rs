//! Feature negotiation between processes of this build. `tests/upgrade` negotiates with released ones.

use thermocline_harness::{NodeGroup, eventually};

use crate::node::standard_error;

const HINTS: &str = r#"thermocline_feature_enabled{feature="placement-hints"}"#;

fn edit_book(cluster: &NodeGroup, node: usize, edit: impl FnOnce(&mut serde_json::Value)) {
    let path = cluster.folder(node).path().join("root/cluster.json");
    let mut book = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    edit(&mut book);
    std::fs::write(path, book.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_feature_is_enabled_without_a_meta_group() {
    let cluster = NodeGroup::start(1, &[]).await;
    assert_eq!(cluster.process(0).metric(HINTS), Some(0.0));
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_learns_the_enabled_features_and_knows_them_after_a_restart_without_a_quorum() {
    let mut cluster = NodeGroup::grown(4, &[]).await;
    for node in 0..4 {
        eventually("the feature is enabled", async || cluster.process(node).metric(HINTS) == Some(1.0)).await;
    }
    // In order, so that the last node has written what it knows.
    cluster.stop_one(3);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart(3);
    assert_eq!(cluster.process(3).metric(HINTS), Some(1.0));
    cluster.kill(3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_build_that_lacks_an_enabled_feature_or_the_file_format_does_not_start() {
    let mut cluster = NodeGroup::start(1, &[]).await;
    cluster.stop_one(0);
    edit_book(&cluster, 0, |book| book["features"] = serde_json::json!(["time-travel"]));
    let refused = cluster.folder(0).run(&[]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(standard_error(&refused).contains("does not support: time-travel"), "{}", standard_error(&refused));

    edit_book(&cluster, 0, |book| (book["features"], book["version"]) = (serde_json::json!([]), 2.into()));
    let refused = cluster.folder(0).run(&[]);
    assert!(standard_error(&refused).contains("format version 2"), "{}", standard_error(&refused));
}
