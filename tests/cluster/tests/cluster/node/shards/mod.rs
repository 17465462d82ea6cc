//! Nodes of a cluster with shards, as processes: replicas over real connections.

mod any_node;
mod bulk;
mod changes;
mod copies;
mod features;
mod get_many;
mod large_writes;
mod prefetch;
mod reading;
mod records;
mod spill;
mod tiering;

use std::time::Duration;

use thermocline_harness::requests::{batch, misrouted, put_mutation};
use thermocline_harness::{FIRST, Node, NodeGroup, eventually};
use thermocline_power_loss::DeviceFaults;
use thermocline_proto::v1;
use tonic::Code;

/// Puts keys in one call to a node, from zone `many`; what came of each, in their order.
async fn put_many(cluster: &NodeGroup, node: usize, keys: &[&[u8]]) -> Vec<v1::WriteOutcome> {
    let put = |key: &&[u8]| {
        let header = Some(v1::RequestHeader { zone: "many".into(), ..v1::RequestHeader::default() });
        let write = v1::WriteRequest { header, ..batch(vec![put_mutation(key, "many")]) };
        v1::TimedWrite { write: Some(write), within_ms: 10_000 }
    };
    let request = v1::WriteManyRequest { writes: keys.iter().map(put).collect() };
    let mut answers = cluster.kv(node).await.write_many(request).await.unwrap().into_inner();
    let mut outcomes = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        outcomes.extend(answer.outcomes);
    }
    outcomes.sort_by_key(|outcome| outcome.index);
    outcomes
}

/// Starts a node that is killed on a device that, once it serves, syncs nothing more of its replicas' logs.
fn restart_with_failing_logs(cluster: &mut NodeGroup, node: usize) {
    let folder = cluster.folder(node);
    let logs = folder.path().join("root/raft-log/db");
    let faults = DeviceFaults::new(&folder.path().join("faults"), std::slice::from_ref(&logs)).unwrap();
    cluster.restart_with(node, faults.command(&mut Node::command()));
    // The node may not have switched to segments yet.
    faults.unsyncable(&logs.join(format!("{:020}.seg", 1)), true).unwrap();
    let files = std::fs::read_dir(logs).unwrap().map(|file| file.unwrap().path());
    for file in files.filter(|file| file.extension().is_some_and(|kind| kind == "log" || kind == "seg")) {
        faults.unsyncable(&file, true).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_from_one_node_and_any_node_answers() {
    let cluster = NodeGroup::grown(3, &[]).await;
    for number in 0..60 {
        cluster.put(number % 3, &format!("key{number:02}"), "value").await;
    }
    for node in 0..3 {
        for number in (0..60).step_by(7) {
            assert_eq!(cluster.get(node, &format!("key{number:02}")).await.as_deref(), Some("value"));
        }
        assert_eq!(cluster.get(node, "absent").await, None);
    }
    let status = cluster.status(0).await;
    assert_eq!((status.cluster_id.as_str(), status.shards.len()), ("test-1", 2));
    let routes = cluster.routes(2).await;
    assert_eq!(routes.iter().map(|route| route.shard).collect::<Vec<_>>(), [FIRST, 0]);
    assert!(routes.iter().flat_map(|route| &route.replicas).all(|replica| !replica.kv.is_empty()));
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_killed_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    for number in 0..40 {
        cluster.put(number % 3, &format!("before{number:02}"), "value").await;
    }
    let leader = cluster.leader(FIRST).await;
    cluster.kill(leader);
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    for number in 0..20 {
        cluster.put(others[number % 2], &format!("after{number:02}"), "value").await;
    }
    cluster.restart(leader);
    for number in 0..40 {
        assert!(cluster.get(leader, &format!("before{number:02}")).await.is_some());
    }
    cluster.settled(FIRST).await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_replicas_logs_failed_ends_with_the_reason_and_takes_part_again_when_it_is_started() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "before", "value").await;
    let leader = cluster.leader(FIRST).await;
    cluster.kill(leader);
    restart_with_failing_logs(&mut cluster, leader);
    cluster.put((leader + 1) % 3, "during", "value").await;
    let (code, said) = cluster.ended(leader);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("the Raft log store is no longer writable"), "{said}");
    cluster.restart(leader);
    cluster.put(leader, "after", "value").await;
    cluster.settled(FIRST).await;
    for key in ["before", "during", "after"] {
        assert!(cluster.get(leader, key).await.is_some(), "{key}");
    }
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_sent_twice_is_applied_once_also_by_another_leader() {
    let cluster = NodeGroup::grown(3, &[]).await;
    let send = async |retry| {
        let answer = async || match cluster.put_through(0, "once", "value", 7, retry).await {
            Err(status) if status.code() == Code::Unavailable => None,
            answer => Some(answer.unwrap()),
        };
        eventually("it is answered", answer).await
    };
    let first = send(false).await;
    let second = send(true).await;
    assert_eq!(first.version, second.version);
    let leader = cluster.leader(FIRST).await;
    let other = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    cluster.transfer(FIRST, other).await;
    let third = send(true).await;
    assert_eq!(first.version, third.version);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn once_the_first_shard_of_a_cluster_is_there_nothing_of_its_beginning_is_missing() {
    // Whoever asked for it may be killed at any moment, and takes a cluster with both shards for begun.
    for _ in 0..10 {
        let cluster = NodeGroup::start(1, &[]).await;
        let (mut admin, mut watching) = (cluster.admin(0).await, cluster.admin(0).await);
        let beginning =
            tokio::spawn(
                async move { admin.initialize(v1::InitializeRequest { cluster_id: "test-1".to_owned() }).await },
            );
        // Without a pause: it is cut off as soon as the shard is there.
        loop {
            let request = v1::StatusRequest { interval_ms: 0, once: true };
            let status = watching.status(request).await.unwrap().into_inner().message().await.unwrap().unwrap();
            if status.shards.iter().any(|shard| shard.shard == FIRST && shard.epoch != 0) {
                break;
            }
        }
        beginning.abort();
        assert_ne!(cluster.split(FIRST, "m").await, 0, "there are numbers to give out");
        cluster.stop();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_splits_and_requests_by_the_old_route_are_told_the_new_one() {
    let cluster = NodeGroup::grown(3, &[]).await;
    for number in 0..40 {
        cluster.put(0, &format!("key{number:02}"), "value").await;
    }
    let old = cluster.routes(0).await[0].clone();
    let right = cluster.split(FIRST, "key20").await;
    cluster.put(1, "key30", "again").await;
    let routes = cluster.until_routes(0, 3).await;
    assert_eq!(routes.iter().map(|route| route.shard).collect::<Vec<_>>(), [FIRST, right, 0]);
    assert_eq!((routes[0].end.as_ref(), routes[1].start.as_ref()), (&b"key20"[..], &b"key20"[..]));
    let leader = cluster.leader(FIRST).await;
    let header = v1::RequestHeader { shard: FIRST, epoch: old.epoch, ..v1::RequestHeader::default() };
    let request = v1::GetRequest { header: Some(header), key: "key05".into(), read: None };
    let refused = cluster.kv(leader).await.get(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(misrouted(&refused).unwrap().shards[0].epoch, old.epoch + 1);
    // A batch over both halves still commits.
    let both = batch(vec![put_mutation("key10", "both"), put_mutation("key30", "both")]);
    cluster.kv(cluster.leader(FIRST).await).await.write(both).await.unwrap();
    for key in ["key10", "key30"] {
        assert_eq!(cluster.get(0, key).await.as_deref(), Some("both"));
    }
    cluster.stop();
}

/// Three nodes with two shards, of which `leader` leads the first one and `other` the one from "m" on.
struct TwoLeaders {
    cluster: NodeGroup,
    leader: usize,
    right: u64,
    other: usize,
}

async fn two_leaders() -> TwoLeaders {
    let cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "first", "value").await;
    let right = cluster.split(FIRST, "m").await;
    let leader = cluster.leader(FIRST).await;
    let other = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    cluster.transfer(right, other).await;
    TwoLeaders { cluster, leader, right, other }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_of_one_call_are_answered_each_by_itself_whoever_leads_their_shards() {
    let TwoLeaders { cluster, leader, right, other } = two_leaders().await;
    let long = [b'k'; 5000];
    let outcomes = put_many(&cluster, leader, &[b"b", b"", b"y", &long, b"c", &[0xff, 0xff, 1]]).await;
    assert_eq!(outcomes.iter().map(|outcome| outcome.index).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    let refused = |outcome: &v1::WriteOutcome| match outcome.outcome.clone().unwrap() {
        v1::write_outcome::Outcome::Answered(_) => None,
        v1::write_outcome::Outcome::Refused(refusal) => Some(Code::from_i32(refusal.code as i32)),
    };
    let refusals: Vec<_> = outcomes.iter().map(refused).collect();
    let invalid = Some(Code::InvalidArgument);
    assert_eq!(refusals, [None, invalid, None, invalid, None, invalid]);
    // The one for the other leader was sent on, with a word of where the next one is better sent.
    let led_by = |outcome: &v1::WriteOutcome| outcome.route.as_ref().map(|route| (route.shard, route.leader));
    let leads = cluster.status(other).await.node_id;
    assert_eq!(outcomes.iter().map(led_by).collect::<Vec<_>>()[..3], [None, None, Some((right, leads))]);
    for key in ["b", "y", "c"] {
        assert_eq!(cluster.get(0, key).await.as_deref(), Some("many"));
    }
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_tell_from_which_zone_they_are_used_also_where_a_write_was_sent_on_to_them() {
    let TwoLeaders { cluster, leader, right, other } = two_leaders().await;
    for (node, shard) in [(leader, FIRST), (other, right)] {
        eventually("the zone is told", async || {
            put_many(&cluster, leader, &[b"b", b"y"]).await;
            let shards = cluster.status(node).await.shards;
            let told = shards.into_iter().find(|told| told.shard == shard)?;
            told.clients.iter().any(|from| from.zone == "many").then_some(())
        })
        .await;
    }
    cluster.stop();
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_not_read_is_told_by_its_leader_what_is_hot() {
    let cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "hot", "value").await;
    let leader = cluster.leader(FIRST).await;
    let follower = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    eventually("the follower knows what is hot", async || {
        for _ in 0..20 {
            cluster.get(leader, "hot").await;
        }
        let request = v1::HeatRequest { top_keys: 10, ranges: 1, window_ms: 0 };
        let heat = cluster.admin(follower).await.heat(request).await.unwrap().into_inner();
        heat.keys.iter().any(|key| key.key == "hot" && key.reads_per_day > 0.0)
    })
    .await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_was_sent_on_is_not_sent_on_again() {
    let cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "key", "value").await;
    let leader = cluster.leader(FIRST).await;
    let other = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    // As a node sends it that took this one for the leader.
    let header = v1::RequestHeader { forwarded: true, ..v1::RequestHeader::default() };
    let request = v1::GetRequest { header: Some(header), key: "key".into(), read: None };
    let refused = cluster.kv(other).await.get(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    assert!(misrouted(&refused).is_some(), "it says that nothing was done: {refused:?}");
    assert_eq!(cluster.get(other, "key").await.as_deref(), Some("value"), "a client's own call is sent on");
    cluster.stop();
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_let_go_while_its_node_was_away_goes_when_it_is_back() {
    let mut cluster = NodeGroup::grown(4, &[]).await;
    cluster.put(0, "key", "value").await;
    let leader = cluster.leader(FIRST).await;
    let data = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    // The witness is on the third node. It asks for votes where it hears nobody.
    for away in [data, 2] {
        cluster.kill(away);
        cluster.move_replica(FIRST, away, 3).await;
        cluster.restart(away);
        eventually("the old copy is gone", async || {
            let status = cluster.status(away).await;
            status.shards.iter().all(|shard| shard.shard != FIRST)
        })
        .await;
        // Its keys are free again: a replica can come back.
        cluster.move_replica(FIRST, 3, away).await;
        assert_eq!(cluster.get(away, "key").await.as_deref(), Some("value"));
    }
    cluster.stop();
}

/// Such a replica knows the members of before. When the one of them dies that leads, it knows nobody who has the shard now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_replica_was_let_go_while_it_was_away_finds_the_next_leader_before_that_replica_goes() {
    // It goes after ten seconds: a machine that takes longer until somebody leads has shown nothing, and tries again.
    for _ in 0..3 {
        let mut cluster = NodeGroup::grown(4, &[]).await;
        cluster.put(0, "key", "value").await;
        let leader = cluster.leader(FIRST).await;
        let away = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
        cluster.kill(away);
        cluster.move_replica(FIRST, away, 3).await;
        cluster.restart(away);
        cluster.kill(leader);
        cluster.put(away, "key", "another value").await;
        let is_there = cluster.status(away).await.shards.iter().any(|shard| shard.shard == FIRST);
        cluster.stop();
        if is_there {
            return;
        }
    }
    panic!("it answered only once the replica was gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disks_never_gets_the_replicas_that_went_with_them_but_new_ones() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "key", "value").await;
    let leader = cluster.leader(FIRST).await;
    let lost = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    cluster.kill(lost);
    // The next leader has never heard of the lost replica, and asks its node for it every 5 s.
    cluster.kill(leader);
    cluster.restart(leader);
    let gone = cluster.restart_without_disks(lost).await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let replicas: Vec<u64> = cluster.status(lost).await.shards.iter().map(|shard| shard.replica).collect();
    assert!(replicas.is_empty(), "replicas {replicas:?} are back, and what they promised is forgotten");
    cluster.replace(FIRST, gone, lost).await;
    assert_eq!(cluster.get(lost, "key").await.as_deref(), Some("value"));
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_asked_to_stop_has_another_one_lead_before_it_ends() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "key", "value").await;
    cluster.settled(FIRST).await;
    let leader = cluster.leader(FIRST).await;
    let other = cluster.data_nodes(FIRST).await.into_iter().find(|node| *node != leader).unwrap();
    cluster.stop_one(leader);
    // Looked at once: an election would begin only 600 ms after the last sign of life.
    let shards = cluster.status(other).await.shards;
    assert!(shards.iter().any(|shard| shard.shard == FIRST && shard.leads), "{shards:?}");
    assert_eq!(cluster.get(other, "key").await.as_deref(), Some("value"));
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_without_waiting_for_whoever_watches_it() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    let request = v1::StatusRequest { interval_ms: 100, once: false };
    let mut stream = cluster.admin(1).await.status(request).await.unwrap().into_inner();
    let watching = tokio::spawn(async move { while let Ok(Some(_)) = stream.message().await {} });
    let log = cluster.stop_one(1);
    assert!(!log.contains("the grace period expired"), "{log}");
    watching.await.unwrap();
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_own_keys_are_refused_to_users_and_a_foreign_cluster_is_not_joined() {
    let cluster = NodeGroup::grown(3, &[]).await;
    let put = v1::PutRequest { key: vec![0xff, 0xff, 1].into(), ..v1::PutRequest::default() };
    let refused = cluster.kv(0).await.put(put).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("the reserved key range"), "{refused:?}");
    let refused = cluster.admin(1).await.initialize(v1::InitializeRequest { cluster_id: "other".to_owned() }).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    // Begun on another node already.
    let refused = cluster.admin(1).await.initialize(v1::InitializeRequest { cluster_id: "test-1".to_owned() }).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    cluster.stop();
}
