//! What each data replica holds, read from it alone: the same as the others, once nobody writes and everything is at rest.

use std::collections::BTreeSet;
use std::error::Error;

use thermocline_harness::{META, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;

use crate::hand::{Hand, Rest};

/// Key, version and value of each record.
type Held = BTreeSet<(String, u64, String)>;

/// Compares the users' shards, record by record.
pub async fn must_be_equal(hand: &Hand, rest: &Rest) {
    let mut records = 0;
    for shard in rest.leaders.iter().filter(|shard| shard.shard != META) {
        let nodes = shard.members.iter().filter(|member| !member.witness).map(|member| member.node);
        let mut first: Option<(u64, Held)> = None;
        for node in nodes {
            let place = rest.nodes.iter().find(|(_, status)| status.node_id == node).unwrap().0;
            let held = held(&hand.client.nodes()[place].kv, shard).await;
            let (one, same) = first.get_or_insert_with(|| (node, held.clone()));
            let differ: Vec<_> = same.symmetric_difference(&held).collect();
            assert!(differ.is_empty(), "shard {} differs on nodes {one} and {node}: {differ:?}", shard.shard);
            records += held.len();
        }
    }
    assert!(records > 0, "there is nothing to compare");
    println!("{records} records of all replicas were compared");
}

async fn held(kv: &str, shard: &v1::ShardStatus) -> Held {
    let scan = async || scanned(kv, shard).await.map_err(|error| anyhow::anyhow!("{kv}: {error}"));
    eventually("the replica is read", scan).await.unwrap()
}

/// A scan that names its shard is not forwarded: the replica there answers, with everything that was acknowledged.
async fn scanned(kv: &str, shard: &v1::ShardStatus) -> Result<Held, Box<dyn Error>> {
    let read = v1::ReadOptions { consistency: v1::Consistency::Follower.into(), max_staleness_ms: 0 };
    let (start, end) = (shard.start.clone(), shard.end.clone());
    let header = Some(v1::RequestHeader { shard: shard.shard, epoch: shard.epoch, ..v1::RequestHeader::default() });
    let request = v1::ScanRequest { header, start, end, read: Some(read), ..v1::ScanRequest::default() };
    let mut chunks = KvClient::connect(format!("http://{kv}")).await?.scan(request).await?.into_inner();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut held = Held::new();
    while let Some(chunk) = chunks.message().await? {
        held.extend(chunk.records.iter().map(|record| (text(&record.key), record.version, text(&record.value))));
    }
    Ok(held)
}
