//! A batch near the size limit, on a replicated cluster.

use thermocline_proto::{MAX_VALUE_BYTES, v1};

use super::FIRST;
use super::cluster::TestCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_56_mebibytes_reaches_every_replica_in_one_term_and_still_works_after_a_split() {
    let arguments = ["--set", "memoryLimit=2Gi", "--set", "tiers[0].size=2Gi"];
    let cluster = TestCluster::grown_with(&["a", "b", "c"], &arguments).await;
    let leader = cluster.leader(FIRST).await;
    let term = async || cluster.status(leader).await.shards.iter().find(|shard| shard.shard == FIRST).unwrap().term;
    let put = |number: u8| {
        let put = v1::mutation::Put { key: vec![b'a' + number].into(), value: vec![number; MAX_VALUE_BYTES].into() };
        v1::Mutation { kind: Some(v1::mutation::Kind::Put(put)) }
    };
    let request = v1::WriteRequest { mutations: (0..7).map(put).collect(), ..v1::WriteRequest::default() };

    let before = term().await;
    cluster.kv(leader).await.write(request.clone()).await.unwrap();
    cluster.settled(FIRST).await;
    assert_eq!(term().await, before);
    cluster.split(FIRST, "d").await;
    cluster.kv(leader).await.write(request).await.unwrap();
    cluster.stop();
}
