//! A user has the same rights at an edge of a pool as at an Active node.

use serde_json::json;
use thermocline_client::Credentials;
use thermocline_harness::Spec;
use thermocline_proto::v1::edge_client::EdgeClient;
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::v1::write_outcome::Outcome;
use thermocline_proto::watch::WatchClient;

use super::*;

async fn reads(channel: &Authenticated, key: &'static str) -> [Code; 5] {
    let (mut kv, request, end) = (Kv::new(channel.clone()), stale(key, HOUR_MS), format!("{key}0"));
    let watch = v1::WatchRequest { start: key.into(), end: end.clone().into(), ..Default::default() };
    [
        code(kv.get(request.clone()).await),
        code(kv.batch_get(v1::BatchGetRequest { header: None, keys: vec![key.into()], read: request.read }).await),
        code(kv.scan(v1::ScanRequest { start: key.into(), end: end.into(), ..Default::default() }).await),
        code(RecordsClient::new(channel.clone()).inspect(request).await),
        code(WatchClient::new(channel.clone()).watch(watch).await),
    ]
}

async fn writes(channel: &Authenticated, key: &'static str) -> [Code; 7] {
    let (mut kv, mut records) = (Kv::new(channel.clone()), RecordsClient::new(channel.clone()));
    let many = v1::WriteManyRequest { writes: vec![v1::TimedWrite { write: Some(put(key, "1")), within_ms: 0 }] };
    let many = kv.write_many(many).await.unwrap().into_inner().message().await.unwrap().unwrap();
    let range = v1::DeleteRangeRequest { start: key.into(), end: format!("{key}0").into(), all: false };
    [
        match &many.outcomes[0].outcome {
            Some(Outcome::Refused(refusal)) => Code::from_i32(refusal.code.cast_signed()),
            _ => Code::Ok,
        },
        code(kv.put(v1::PutRequest { key: key.into(), ..Default::default() }).await),
        code(kv.delete(v1::DeleteRequest { key: key.into(), ..Default::default() }).await),
        code(kv.write(put(key, "1")).await),
        code(records.write_expiring(v1::WriteExpiringRequest { write: Some(put(key, "1")), expiry: None }).await),
        code(records.set_expiry(v1::SetExpiryRequest { key: key.into(), ..Default::default() }).await),
        code(records.delete_range(range).await),
    ]
}

async fn an_admin_does_not_get_the_rights_of_a_node(root: Authenticated) {
    let mut kv = Kv::new(root.clone());
    let own = v1::GetRequest { key: b"\xff\xffkey"[..].into(), ..stale("", HOUR_MS) };
    let header = Some(v1::RequestHeader { own_keys: true, ..Default::default() });
    assert_eq!(code(kv.get(own.clone()).await), Code::InvalidArgument);
    assert_eq!(code(kv.get(v1::GetRequest { header, ..own }).await), Code::PermissionDenied);
    assert_eq!(code(EdgeClient::new(root).get_status(v1::EdgeStatusRequest::default()).await), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_hold_for_cached_and_forwarded_requests() -> Result<()> {
    let pool = json!({"layer": "Edge", "region": "eu", "replicas": 1});
    let cluster = Cluster::start(Spec::default().secured().object("StoragePool", "edge", pool))?;
    let edge = cluster.kv("edge-3")?;
    let own = json!({"prefix": "alice/", "access": "ReadWrite"});
    let alice = cluster.add_user("alice", json!([own, {"prefix": "shared/", "access": "Read"}]))?;
    let (alice, root) = (cluster.channel_as(edge, &alice)?, cluster.channel(edge)?);
    for key in ["alice/key", "shared/key", "bob/key"] {
        cluster.client_of(edge).await?.put(key, "1").await?;
        until_cached(&Kv::new(root.clone()), key, Some("1")).await?;
    }
    until_cached(&Kv::new(alice.clone()), "shared/key", Some("1")).await?;

    assert_eq!(reads(&alice, "shared/key").await, [Code::Ok; 5]);
    assert_eq!(reads(&alice, "bob/key").await, [Code::PermissionDenied; 5]);
    assert_eq!(writes(&alice, "alice/key").await, [Code::Ok; 7]);
    assert_eq!(writes(&alice, "shared/key").await, [Code::PermissionDenied; 7]);
    let anonymous = Credentials::default().with_ca_file(cluster.ca_file()).with_server_name("localhost");
    for credentials in [Credentials::default(), anonymous] {
        assert_eq!(reads(&cluster.channel_as(edge, &credentials)?, "bob/key").await, [Code::Unauthenticated; 5]);
    }
    an_admin_does_not_get_the_rights_of_a_node(root).await;

    cluster.apply("StorageUser", "alice", json!({"permissions": [own]}))?;
    eventually("the edge enforces the revocation", async || {
        ensure!(reads(&alice, "shared/key").await == [Code::PermissionDenied; 5], "a read passes");
        Ok(())
    })
    .await?;
    cluster.finish()
}
