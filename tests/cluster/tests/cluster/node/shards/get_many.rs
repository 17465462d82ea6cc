//! `Reads.GetMany` serves what a leader can serve directly, and declines the rest.

use bytes::Bytes;
use rustix::process::Signal;
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1::reads_client::ReadsClient;
use thermocline_proto::{MAX_GET_MANY_KEYS, v1};
use tonic::{Code, Status};

use super::{TwoLeaders, two_leaders};

/// The outcomes, in the order of the keys.
async fn get_many(cluster: &NodeGroup, node: usize, groups: &[&[&str]]) -> Result<Vec<v1::GetOutcome>, Status> {
    let group = |keys: &&[&str]| v1::BatchGetRequest {
        keys: keys.iter().map(|key| Bytes::from(key.to_string())).collect(),
        ..v1::BatchGetRequest::default()
    };
    let request = v1::GetManyRequest { groups: groups.iter().map(group).collect() };
    let [channel, _] = cluster.process(node).channels().await;
    let (mut responses, mut outcomes) = (ReadsClient::new(channel).get_many(request).await?.into_inner(), Vec::new());
    while let Some(response) = responses.message().await? {
        outcomes.extend(response.outcomes);
    }
    outcomes.sort_by_key(|outcome| outcome.index);
    Ok(outcomes)
}

fn shown(outcome: &v1::GetOutcome) -> &str {
    match &outcome.response {
        None => "declined",
        Some(v1::GetResponse { record: None, .. }) => "absent",
        Some(v1::GetResponse { record: Some(record), .. }) => std::str::from_utf8(&record.value).unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_read_is_served_or_declined_by_itself_and_none_without_a_quorum() {
    let TwoLeaders { cluster, leader, right, .. } = two_leaders().await;
    // The second time, the row cache may have the key.
    for _ in 0..2 {
        let outcomes = eventually("the node knows the other shard's leader", async || {
            let outcomes = get_many(&cluster, leader, &[&["first", "b"], &["y"], &[""], &["first"]]).await.unwrap();
            outcomes[2].route.as_ref().is_some_and(|route| route.shard == right).then_some(outcomes)
        })
        .await;
        assert_eq!(
            outcomes.iter().map(shown).collect::<Vec<_>>(),
            ["value", "absent", "declined", "declined", "value"]
        );
    }
    let refused = get_many(&cluster, leader, &[&["b"; MAX_GET_MANY_KEYS + 1]]).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");

    let others = || (0..3).filter(|node| *node != leader);
    others().for_each(|node| cluster.signal(node, Signal::STOP));
    // The last lease that they granted ends within an election timeout.
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    let outcomes = get_many(&cluster, leader, &[&["first"]]).await;
    others().for_each(|node| cluster.signal(node, Signal::CONT));
    assert_eq!(outcomes.unwrap().iter().map(shown).collect::<Vec<_>>(), ["declined"]);

    cluster.put(leader, "large", &"x".repeat(32 << 10)).await;
    let leader = cluster.leader(FIRST).await;
    let outcomes = get_many(&cluster, leader, &[&["large"; 100]]).await.unwrap();
    assert_eq!(outcomes.iter().filter(|outcome| outcome.response.is_some()).count(), 64, "2 MiB of values");
    assert_eq!(outcomes.len(), 100);
    cluster.stop();
}
