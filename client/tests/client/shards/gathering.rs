//! Writes that are made at the same time: they share calls, and nothing else.

use std::{collections::BTreeSet, time::Duration};

use futures::{FutureExt, future::join_all};
use thermocline_client::{Batch, Client, Error, Options};
use tonic::Code;

use crate::shards::{
    cluster::{Cluster, options},
    node::Fault,
    world::Shard,
};

/// Two shards, "" to "m" and from "m" on, both led by the first node, and a client that they know.
async fn neighbours() -> (Cluster, Client) {
    let cluster = Cluster::of([Shard::new(1, "", "m", 1), Shard::new(2, "m", "", 1)]).await;
    // A write that is not answered is not sent again for as long as anything here takes.
    let client = cluster.client_with(Options { attempt_timeout: Duration::from_secs(30), ..options() }).await;
    client.put("a", "0").await.unwrap();
    client.put("z", "0").await.unwrap();
    cluster.node(1).state.lock().unwrap().calls.clear();
    (cluster, client)
}

/// Puts keys of both shards in turn, all at the same time; their versions.
async fn put_many(client: &Client, count: usize) -> BTreeSet<u64> {
    let key = |number| format!("{}{number:03}", if number % 2 == 0 { "b" } else { "y" });
    let written = join_all((0..count).map(|number| client.put(key(number), "1"))).await;
    written.into_iter().map(Result::unwrap).collect()
}

fn calls(cluster: &Cluster, node: u64) -> Vec<usize> {
    cluster.node(node).state.lock().unwrap().calls.clone()
}

#[tokio::test]
async fn writes_made_at_the_same_time_go_to_their_node_in_one_call_whatever_their_shard() {
    let (cluster, client) = neighbours().await;
    assert_eq!(put_many(&client, 20).await.len(), 20, "each was told its own version");
    assert_eq!(calls(&cluster, 1), [20]);
}

#[tokio::test]
async fn a_condition_that_fails_fails_its_own_write_alone() {
    let (_cluster, client) = neighbours().await;
    let write =
        |key: &str, absent: &str| client.write(Batch::new().put(key.to_owned(), "1").when_absent(absent.to_owned()));
    let (first, second, third) = tokio::join!(write("b", "b"), write("c", "a"), write("y", "y"));
    assert!(matches!(second, Err(Error::ConditionFailed { index: 0, actual_version: Some(1) })), "{second:?}");
    first.and(third).unwrap();
}

#[tokio::test]
async fn a_write_that_belongs_elsewhere_is_sent_there_and_its_neighbours_are_not() {
    let (cluster, client) = neighbours().await;
    cluster.change(|world| world.shard(2).leader = Some(2));
    put_many(&client, 20).await;
    assert_eq!(calls(&cluster, 1), [20]);
    assert_eq!(cluster.applied(), 2 + 20);
    let sent_on = cluster.node(2).arrived();
    assert_eq!(sent_on.len(), 10);
    assert!(sent_on.iter().all(|arrived| !arrived.header.retry), "nothing was done by the first sending");
}

#[tokio::test]
async fn a_write_that_is_not_answered_holds_up_no_others() {
    let (cluster, client) = neighbours().await;
    cluster.node(1).fault(Fault::Hang);
    let hangs = client.put("b", "hangs");
    tokio::pin!(hangs);
    let others = async {
        for _ in 0..20 {
            put_many(&client, 4).await;
        }
    };
    tokio::select! {
        biased;
        hung = &mut hangs => panic!("it hangs: {hung:?}"),
        () = others => {}
    }
    assert_eq!(cluster.applied(), 2 + 20 * 4);
}

#[tokio::test]
async fn all_writes_of_a_call_that_broke_are_applied_once() {
    for fault in [Fault::DoAndBreak, Fault::Break] {
        let (cluster, client) = neighbours().await;
        // Some were answered before.
        for _ in 0..5 {
            cluster.node(1).fault(Fault::DoAndFail(Code::Unavailable));
        }
        cluster.node(1).fault(fault.clone());
        assert_eq!(put_many(&client, 12).await.len(), 12, "{fault:?}");
        assert_eq!(cluster.applied(), 2 + 12, "{fault:?}");
    }
}

#[tokio::test]
async fn a_call_has_a_bounded_number_of_bytes_and_a_larger_write_goes_alone() {
    let (cluster, client) = neighbours().await;
    let puts = [400, 500, 300, 3000, 1].map(|kibibytes| client.put("b", vec![b'x'; kibibytes << 10]));
    assert!(join_all(puts).await.iter().all(Result::is_ok));
    assert_eq!(calls(&cluster, 1), [2, 1, 1, 1]);
}

#[tokio::test]
async fn a_write_that_nobody_waits_for_any_more_is_not_sent() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with(Options { lanes: 1, ..options() }).await;
    client.put("a", "0").await.unwrap();
    {
        let abandoned = client.put("b", "1");
        tokio::pin!(abandoned);
        // Once: it has asked to be sent.
        assert!(futures::poll!(&mut abandoned).is_pending());
    }
    client.put("c", "1").await.unwrap();
    assert_eq!(cluster.applied(), 2);
}

#[tokio::test]
async fn a_small_message_limit_does_not_hide_the_outcomes_of_writes() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with(Options { max_message_bytes: 256, ..options() }).await;
    assert_eq!(put_many(&client, 200).await.len(), 200);
}

#[tokio::test]
async fn a_client_outlives_a_runtime_that_ended_with_queued_requests() {
    let (_cluster, client) = neighbours().await;
    let requests = async |client: &Client| tokio::try_join!(client.put("b", "1"), client.get("a"), client.get("z"));
    let shared = client.clone();
    let abandon = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _context = runtime.enter();
        assert!(requests(&shared).now_or_never().is_none());
    };
    std::thread::spawn(abandon).join().unwrap();
    let (_, first, second) = requests(&client).await.unwrap();
    assert!(first.is_some() && second.is_some());
}
