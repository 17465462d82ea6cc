//! The history that a follower supplies for a restarted leader. An empty page makes the watch resync.

use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::CLUSTER_METADATA;
use thermocline_proto::replica::v1::{FeedPoll, FeedStep, feed_client::FeedClient};
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use tonic::{Code, Request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_no_history_only_after_it_has_caught_up() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "key", "old").await;
    let leader = cluster.leader(FIRST).await;
    let follower = FeedClient::new(cluster.peer(1 - leader).await);
    let poll = |step: FeedStep, cursor: &Cursor| {
        let poll = FeedPoll { cursor: Some(cursor.encode()), step: step.into(), bulk: true, ..FeedPoll::default() };
        let (mut follower, mut request) = (follower.clone(), Request::new(poll));
        request.metadata_mut().insert(CLUSTER_METADATA, "test-1".parse().unwrap());
        async move { follower.poll(request).await.map(tonic::Response::into_inner) }
    };
    let unsynced = Cursor::new(Span::ALL, UNSYNCED);
    let start = eventually("the follower has a position", async || poll(FeedStep::Start, &unsynced).await.ok()).await;
    let start = Cursor::decode(&start.cursor.unwrap()).unwrap();

    cluster.put(leader, "key", "new").await;
    let page = eventually("the follower responds", async || poll(FeedStep::History, &start).await.ok()).await;
    assert_ne!(page.cursor, Some(start.encode()));

    // Without a quorum it serves what it has, but cannot rule out later changes.
    cluster.kill(2);
    cluster.kill(leader);
    assert_ne!(poll(FeedStep::History, &start).await.unwrap().cursor, Some(start.encode()));
    let later = Cursor::new(Span::ALL, 1 << 40);
    assert_eq!(poll(FeedStep::History, &later).await.unwrap_err().code(), Code::Unavailable);
    cluster.kill(1 - leader);
}
