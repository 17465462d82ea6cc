//! A batch near the size limit, on a replicated cluster.

use thermocline_harness::requests::{batch, put_mutation};
use thermocline_harness::{FIRST, NodeGroup};
use thermocline_proto::MAX_VALUE_BYTES;

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_56_mebibytes_reaches_every_replica_in_one_term_and_still_works_after_a_split() {
    let arguments = ["--set", "memoryLimit=2Gi", "--set", "tiers[0].size=2Gi"];
    let cluster = NodeGroup::grown(3, &arguments).await;
    let leader = cluster.leader(FIRST).await;
    let term = async || cluster.status(leader).await.shards.iter().find(|shard| shard.shard == FIRST).unwrap().term;
    let request = batch((0..7_u8).map(|number| put_mutation([b'a' + number], vec![number; MAX_VALUE_BYTES])).collect());

    let before = term().await;
    cluster.kv(leader).await.write(request.clone()).await.unwrap();
    cluster.settled(FIRST).await;
    assert_eq!(term().await, before);
    cluster.split(FIRST, "d").await;
    cluster.kv(leader).await.write(request).await.unwrap();
    cluster.stop();
}
