//! Reads of nodes that do not lead, and of such that were paused.

use std::time::Duration;

use rustix::process::Signal;
use thermocline_harness::requests::misrouted;
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1::Consistency::{Follower, Leader, Stale};
use thermocline_proto::v1::{self, kv_client::KvClient};
use tonic::{Code, Status, transport::Channel};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const WITNESS: usize = 2;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

/// A cluster whose shard is led by the first node and followed by the second.
async fn led() -> NodeGroup {
    let cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(LEADER, "key", "before").await;
    if cluster.leader(FIRST).await != LEADER {
        cluster.transfer(FIRST, LEADER).await;
    }
    cluster.settled(FIRST).await;
    cluster
}

/// Reads of one node, which says itself how old what it answers is.
async fn read_at(
    cluster: &NodeGroup,
    node: usize,
    key: &str,
    consistency: v1::Consistency,
    max_staleness_ms: u64,
) -> Result<v1::GetResponse, Status> {
    read_of(&mut cluster.kv(node).await, key, consistency, max_staleness_ms).await
}

async fn read_of(
    kv: &mut KvClient<Channel>,
    key: &str,
    consistency: v1::Consistency,
    max_staleness_ms: u64,
) -> Result<v1::GetResponse, Status> {
    let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms });
    let mut request = tonic::Request::new(v1::GetRequest { header: None, key: key.to_owned().into(), read });
    request.set_timeout(Duration::from_secs(90));
    Ok(kv.get(request).await?.into_inner())
}

fn value(answer: v1::GetResponse) -> Option<String> {
    answer.record.map(|record| String::from_utf8(record.value.to_vec()).unwrap())
}

/// Refused, and the client is told where else to ask.
fn refuses(answer: Result<v1::GetResponse, Status>) {
    let refused = answer.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    assert!(misrouted(&refused).is_some_and(|misrouted| misrouted.shards[0].shard == FIRST), "{refused:?}");
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_answers_reads_that_let_it_and_refuses_what_it_is_too_old_for() {
    let cluster = led().await;
    cluster.put(LEADER, "key", "after").await;
    let follower = async |consistency, most| read_at(&cluster, FOLLOWER, "key", consistency, most).await;
    let exact = eventually("the follower answers", async || follower(Follower, 0).await.ok()).await;
    assert_eq!(exact.staleness_ms, 0);
    assert_eq!(value(exact).as_deref(), Some("after"));
    let stale = eventually("the follower answers", async || follower(Stale, MINUTE).await.ok()).await;
    assert!((1..=MINUTE).contains(&stale.staleness_ms), "{stale:?}");
    assert_eq!(value(stale).as_deref(), Some("after"));

    // A request that names its shard is refused at once. For any other, the node would look for another replica.
    let route = cluster.routes(FOLLOWER).await.swap_remove(0);
    let routed = async |consistency: v1::Consistency, max_staleness_ms| {
        let header = Some(v1::RequestHeader { shard: route.shard, epoch: route.epoch, ..v1::RequestHeader::default() });
        let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms });
        let request = v1::GetRequest { header, key: "key".into(), read };
        cluster.kv(FOLLOWER).await.get(request).await.map(tonic::Response::into_inner)
    };

    // It hears nobody: neither who leads nor whoever could vote for it.
    for node in [LEADER, WITNESS] {
        cluster.signal(node, Signal::STOP);
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let old = follower(Stale, HOUR).await.unwrap();
    assert!(old.staleness_ms >= 3000, "{old:?}");
    assert_eq!(value(old).as_deref(), Some("after"));
    refuses(routed(Stale, 2000).await);
    refuses(routed(Follower, 0).await);
    for node in [LEADER, WITNESS] {
        cluster.signal(node, Signal::CONT);
    }
    eventually("the follower hears of a leader again", async || follower(Stale, 2000).await.ok()).await;
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_was_paused_does_not_take_its_state_for_a_new_one() {
    let cluster = led().await;
    for round in 0..3 {
        let (before, after) = (format!("before {round}"), format!("after {round}"));
        cluster.put(LEADER, "key", &before).await;
        let fresh = async || read_at(&cluster, FOLLOWER, "key", Stale, 1).await.ok();
        let fresh = eventually("the follower has the newest", fresh).await;
        assert_eq!(value(fresh).as_deref(), Some(before.as_str()));
        let mut kv = cluster.kv(FOLLOWER).await;
        cluster.signal(FOLLOWER, Signal::STOP);
        cluster.put(LEADER, "key", &after).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        // Waits for it in its socket, before anything that the leader says arrives.
        let asked = tokio::spawn(async move { read_of(&mut kv, "key", Stale, 2000).await });
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.signal(FOLLOWER, Signal::CONT);
        match asked.await.unwrap() {
            Ok(answer) => assert_eq!(value(answer).as_deref(), Some(after.as_str()), "it was written 3 s before"),
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status:?}"),
        }
    }
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_data_sends_such_a_read_on_and_what_says_two_things_at_once_is_refused() {
    let cluster = led().await;
    for (consistency, most) in [(Leader, 0), (Follower, 0), (Stale, MINUTE)] {
        let read = async || read_at(&cluster, WITNESS, "key", consistency, most).await.ok();
        let answer = eventually("it is answered", read).await;
        assert_eq!(value(answer).as_deref(), Some("before"), "{consistency:?}");
    }
    for (consistency, most, why) in [
        (Stale, 0, "with STALE it must be from 1 to 3600000"),
        (Stale, HOUR + 1, "with STALE it must be from 1 to 3600000"),
        (Leader, 5, "it can be set only with STALE"),
        (Follower, 5, "it can be set only with STALE"),
    ] {
        let refused = read_at(&cluster, FOLLOWER, "key", consistency, most).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(why), "{refused:?}");
    }
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_routes_stale_reads_while_the_meta_shard_has_no_quorum() {
    const SPARE: usize = 3;
    let mut cluster = NodeGroup::grown(4, &[]).await;
    for key in ["a", "z"] {
        cluster.put(LEADER, key, key).await;
    }
    cluster.split(FIRST, "m").await;
    cluster.move_replica(FIRST, FOLLOWER, SPARE).await;
    // Greetings bring staleness bounds, and cached routes expire. Polling would renew both.
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.kill(LEADER);
    cluster.kill(WITNESS);
    let read =
        eventually("a stale index locates the shard", async || read_at(&cluster, SPARE, "z", Stale, HOUR).await.ok())
            .await;
    assert_eq!(value(read).as_deref(), Some("z"));

    cluster.kill(FOLLOWER);
    assert_eq!(cluster.until_routes(SPARE, 1).await[0].end, "m", "the node still lists its own shard");
    assert_eq!(value(read_at(&cluster, SPARE, "a", Stale, HOUR).await.unwrap()).as_deref(), Some("a"));
    cluster.kill(SPARE);
}
