//! A generated client that has raised its own message limit gets large BatchGet responses, as it did from the first release.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::join_all;
use serde_json::json;
use thermocline_client::Authenticated;
use thermocline_harness::{Cluster, Edge, NODES, Spec};
use thermocline_proto::{MAX_RESPONSE_METADATA, v1};
use tonic::{Code, Request, Status};

type Kv = v1::kv_client::KvClient<Authenticated>;

/// Small enough for an edge to cache.
const VALUE_BYTES: usize = 1 << 17;
const KEYS_PER_MIB: usize = (1 << 20) / VALUE_BYTES;
/// The first two are in one shard.
const KEYS: [&str; 3] = ["a", "b", "k"];

fn value(key: &[u8]) -> Vec<u8> {
    vec![key[0]; VALUE_BYTES]
}

/// Repeats `keys` until their values have this size.
fn request(keys: &[&'static str], mebibytes: usize) -> v1::BatchGetRequest {
    let keys = keys.iter().cycle().take(mebibytes * KEYS_PER_MIB).map(|key| Bytes::from(*key));
    v1::BatchGetRequest { keys: keys.collect(), ..v1::BatchGetRequest::default() }
}

async fn read(kv: &Kv, request: impl tonic::IntoRequest<v1::BatchGetRequest>) -> Result<(), Status> {
    let request = request.into_request();
    let keys = request.get_ref().keys.clone();
    let results = kv.clone().batch_get(request).await?.into_inner().results;
    let records = results.iter().map(|result| result.record.as_ref().unwrap());
    assert_eq!(results.len(), keys.len());
    assert!(records.zip(keys).all(|(record, key)| record.key == key && record.value == value(&key)));
    Ok(())
}

pub(crate) fn peak_mebibytes(pid: u32) -> Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    Ok(peak.context("the process has no peak size")?.parse::<usize>()? >> 10)
}

/// Together, the responses are larger than the memory limit.
async fn concurrent_responses_take_turns(kv: &Kv, pid: u32) -> Result<()> {
    let before = peak_mebibytes(pid)?;
    let outcomes = join_all((0..16).map(|_| read(kv, request(&KEYS[..2], 20)))).await;
    let refusals: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    ensure!(refusals.iter().all(|status| status.code() == Code::ResourceExhausted), "{refusals:?}");
    ensure!(refusals.len() < outcomes.len(), "{refusals:?}");
    let growth = peak_mebibytes(pid)? - before;
    ensure!(growth < 160, "the process has grown by {growth} MiB");
    Ok(())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn large_responses_pass_every_node_and_an_edge_in_bounded_memory() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    cluster.split(KEYS[2])?;
    let client = cluster.client().await?;
    for key in KEYS {
        client.put(key, value(key.as_bytes())).await?;
    }
    let shard = cluster.shard_of(KEYS[0])?;
    let edge = Edge::start(&cluster, &[cluster.kv(&shard.leader)?], "8Mi")?;
    let connect = |address| anyhow::Ok(Kv::new(cluster.channel(address)?).max_decoding_message_size(usize::MAX));
    let (witness, at_edge) = (connect(cluster.kv(shard.witness()?)?)?, connect(edge.kv)?);

    let addresses = NODES.iter().map(|node| cluster.kv(node)).collect::<Result<Vec<_>>>()?;
    for address in addresses.into_iter().chain([edge.kv]) {
        let kv = connect(address)?;
        read(&kv, request(&KEYS[..2], 5)).await.with_context(|| format!("one shard at {address}"))?;
        // More than the node's share for responses.
        read(&kv, request(&KEYS, 18)).await.with_context(|| format!("two shards at {address}"))?;
        for keys in [&KEYS[..2], &KEYS[..]] {
            let mut limited = Request::new(request(keys, 6));
            limited.metadata_mut().insert(MAX_RESPONSE_METADATA, (5 << 20).into());
            let refusal = read(&kv, limited).await.unwrap_err();
            assert!(refusal.code() == Code::OutOfRange && refusal.message().contains("5242880"), "{refusal}");
        }
    }
    let stale = v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms: 60_000 };
    for _miss_then_hit in 0..2 {
        read(&at_edge, v1::BatchGetRequest { read: Some(stale), ..request(&KEYS, 5) }).await?;
    }

    concurrent_responses_take_turns(&witness, cluster.pid(shard.witness()?)?).await?;
    concurrent_responses_take_turns(&at_edge, edge.pid()).await?;
    assert_eq!(read(&witness, request(&KEYS, 65)).await.unwrap_err().code(), Code::OutOfRange);
    drop(edge);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clusters_limit_applies_to_calls_that_state_none() -> Result<()> {
    let edges = json!({"layer": "Edge", "replicas": 1, "region": "eu", "resources": {"limits": {"memory": "256Mi"}}});
    let spec = Spec::default().cluster(json!({"batchGetLimit": "4Mi"})).object("StoragePool", "edge", edges);
    let cluster = Cluster::start(spec)?;
    cluster.split(KEYS[2])?;
    let client = cluster.client().await?;
    for key in KEYS {
        client.put(key, value(key.as_bytes())).await?;
    }
    for node in NODES.into_iter().chain(["edge-3"]) {
        let kv = Kv::new(cluster.channel(cluster.kv(node)?)?).max_decoding_message_size(usize::MAX);
        for keys in [&KEYS[..2], &KEYS[..]] {
            read(&kv, request(keys, 3)).await.context(node)?;
            let refusal = read(&kv, request(keys, 5)).await.unwrap_err();
            assert!(refusal.code() == Code::OutOfRange && refusal.message().contains("4194304"), "{node}: {refusal}");
            let mut raised = Request::new(request(keys, 5));
            raised.metadata_mut().insert(MAX_RESPONSE_METADATA, (6 << 20).into());
            read(&kv, raised).await.context(node)?;
        }
    }
    cluster.finish()
}
