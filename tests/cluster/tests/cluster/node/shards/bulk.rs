//! Writes of a bulk load differ from others only in their tier.

use thermocline_harness::requests::{batch, get, put_mutation};
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::v1::transfer_client::TransferClient;
use thermocline_proto::watch::WatchClient;
use thermocline_proto::{BULK_METADATA, v1};
use tonic::Request;

fn bulk<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(BULK_METADATA, "1".parse().unwrap());
    request
}

/// Whether both data replicas have a key in their slowest tier only.
async fn has_bypassed(cluster: &NodeGroup, key: &str) -> bool {
    cluster.settled(FIRST).await;
    let mut tiers = Vec::new();
    for node in [0, 1] {
        let explained = cluster.admin(node).await.explain(v1::ExplainRequest { key: key.to_owned().into() }).await;
        tiers.extend(explained.unwrap().into_inner().copies.into_iter().map(|copy| copy.tier));
    }
    tiers == ["cold", "cold"]
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_writes_reach_the_slowest_tier_and_watches_and_survive_a_crash() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.put(0, "existing", "old").await;
    // The witness forwards every call.
    let [channel, _] = cluster.process(2).channels().await;
    let start = async || WatchClient::new(channel.clone()).watch(v1::WatchRequest::default()).await.ok();
    let mut watch = eventually("the watch starts", start).await.into_inner();
    watch.message().await.unwrap();

    // A background pass may hold the range at any moment, so each attempt takes a new key.
    let mut keys = (0..u32::MAX).map(|number| format!("new{number}"));
    let (key, version) = eventually("a write bypasses the faster tiers", async || {
        let key = keys.next()?;
        let puts = vec![put_mutation(&key, "first"), put_mutation("existing", "last"), put_mutation(&key, "last")];
        let version = cluster.kv(2).await.write(bulk(batch(puts))).await.ok()?.into_inner().version;
        has_bypassed(&cluster, &key).await.then_some((key, version))
    })
    .await;
    let event = eventually("the watch reports it", async || {
        watch.message().await.unwrap()?.events.into_iter().find(|event| event.key == key)
    })
    .await;
    assert_eq!((&event.value[..], event.version), (&b"last"[..], version));
    drop(watch);

    let expires_at_ms = 4_000_000_000_000;
    let expiring = eventually("a typed record bypasses them", async || {
        let (key, r#type) = (keys.next()?, v1::ValueType::String.into());
        let record = v1::TypedRecord { key: key.clone().into(), r#type, expires_at_ms, ..Default::default() };
        let request = v1::ImportRequest { header: None, records: vec![record] };
        TransferClient::new(channel.clone()).import(bulk(request)).await.ok()?;
        has_bypassed(&cluster, &key).await.then_some(key)
    })
    .await;

    for node in [0, 1] {
        cluster.kill(node);
        cluster.restart(node);
    }
    let stored = async |key: &str| {
        let inspect = async || RecordsClient::new(channel.clone()).inspect(get(key)).await.ok();
        eventually("the record is read", inspect).await.into_inner().record.unwrap()
    };
    for key in [key.as_str(), "existing"] {
        let record = stored(key).await;
        assert_eq!((&record.value[..], record.version), (&b"last"[..], version), "{key}");
    }
    assert_eq!(stored(&expiring).await.expires_at_ms, expires_at_ms);
    cluster.stop();
}
