//! Events, limits and resyncs.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use thermocline_client::{Batch, Client, Error, Expiry, KeyRange, WatchOptions};
use thermocline_harness::{Cluster, NODES, Spec};
use thermocline_proto::{v1, watch::WatchClient};
use tonic::Code;

use super::{catch_up, mirror};

/// For the memory limit of [`Spec::default`].
const BUFFER_BYTES: f64 = 4.0 * 1024.0 * 1024.0;
const MAX_WATCHES: usize = 32;

#[tokio::test(flavor = "multi_thread")]
async fn watches_deliver_every_kind_of_change_within_bounds() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let client = cluster.client().await?;
    bad_and_excess_calls_are_refused(&cluster).await?;
    the_command_prints_each_kind_of_change(&cluster, &client).await?;
    writes_larger_than_a_page_or_the_buffer_arrive(&client).await?;
    a_stalled_consumer_blocks_no_writer_and_resyncs(&cluster, &client).await?;
    cluster.finish()
}

fn prefix(prefix: &'static str) -> WatchOptions {
    WatchOptions::prefix(prefix).progress_interval(Duration::from_millis(50))
}

fn no_watch_is_left(cluster: &Cluster) -> Result<()> {
    thermocline_harness::until("the watches have ended", || {
        ensure!(cluster.metric(NODES[0], "thermocline_watch_streams")? < 1.0);
        Ok(())
    })
}

async fn bad_and_excess_calls_are_refused(cluster: &Cluster) -> Result<()> {
    let (mut node, all) = (WatchClient::new(cluster.channel(cluster.kv(NODES[0])?)?), v1::WatchRequest::default);
    for (request, cause) in [
        (v1::WatchRequest { start: "b".into(), end: "a".into(), ..all() }, "range is empty"),
        (v1::WatchRequest { start: Bytes::from_static(b"\xff\xffshards"), ..all() }, "reserved"),
        (v1::WatchRequest { resume_token: "not a token at all".into(), ..all() }, "resume_token"),
        (v1::WatchRequest { progress_interval_ms: 1, ..all() }, "progress_interval_ms"),
    ] {
        let refusal = node.watch(request).await.unwrap_err();
        assert!(refusal.code() == Code::InvalidArgument && refusal.message().contains(cause), "{refusal}");
    }
    let mut open = Vec::new();
    while open.len() < MAX_WATCHES {
        open.push(node.watch(all()).await?);
    }
    assert_eq!(node.watch(all()).await.unwrap_err().code(), Code::ResourceExhausted);
    drop(open);
    no_watch_is_left(cluster)
}

async fn the_command_prints_each_kind_of_change(cluster: &Cluster, client: &Client) -> Result<()> {
    let watch = |arguments: &[&str]| -> Result<Vec<Value>> {
        let output = cluster.thermoctl(&["watch", "--prefix", "c/", "--once"]).args(arguments).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    };
    client.put("c/old", "1").await?;
    let first = watch(&["--snapshot"])?;
    assert!(first[0]["event"] == "snapshot" && first[1]["key"] == "c/old", "{first:?}");

    let version = client.put_expiring("c/new", "2", Expiry::After(Duration::from_hours(1))).await?;
    client.put("d/other", "3").await?;
    client.delete("c/old").await?;
    client.delete_range(&KeyRange::new("a", "c/x")?).await?;
    let mut events = watch(&["--resume", first.last().unwrap()["resumeToken"].as_str().unwrap()])?;
    events.retain(|event| event["event"] != "checkpoint");
    let [put, delete, range] = &events[..] else { panic!("{events:?}") };
    assert!(put["value"] == "2" && put["version"] == version && put["expiresAtMs"].is_u64(), "{put}");
    assert!(delete["event"] == "delete" && delete["key"] == "c/old", "{delete}");
    assert!(range["event"] == "deleteRange" && range["start"] == "c/" && range["end"] == "c/x", "{range}");
    Ok(())
}

async fn writes_larger_than_a_page_or_the_buffer_arrive(client: &Client) -> Result<()> {
    let mut watch = client.watch(prefix("large/"))?;
    watch.next_batch().await?;
    client.put("large/value", vec![1; 6 << 20]).await?;
    client.write((0..1000).fold(Batch::new(), |batch, key| batch.put(format!("large/{key}"), vec![2; 1000]))).await?;
    let batches = catch_up(&mut watch).await?;
    assert_eq!(batches.iter().map(|batch| batch.changes.len()).sum::<usize>(), 1001);
    assert!(mirror(&batches) == mirror(&catch_up(&mut client.watch(prefix("large/").snapshot(true))?).await?));
    Ok(())
}

async fn a_stalled_consumer_blocks_no_writer_and_resyncs(cluster: &Cluster, client: &Client) -> Result<()> {
    client.put("slow/deleted", "").await?;
    let (mut failing, mut resyncing) = (client.watch(prefix("slow/"))?, client.watch(prefix("slow/").snapshot(true))?);
    failing.next_batch().await?;
    let mut batches = catch_up(&mut resyncing).await?;
    let (sent, mut versions) = (cluster.metric(NODES[0], "thermocline_watch_events_total")?, [0; 10]);
    // 30 MiB, which is several times the buffer and the connection's window.
    for write in 0..240 {
        versions[write % 10] = client.put(format!("slow/{}", write % 10), vec![3; 128 << 10]).await?;
        if write == 120 {
            client.delete("slow/deleted").await?;
        }
    }
    for node in NODES {
        assert!(cluster.metric(node, "thermocline_feed_buffer_bytes")? < 2.0 * BUFFER_BYTES);
    }
    let queued = cluster.metric(NODES[0], "thermocline_watch_events_total")? - sent;
    assert!(queued <= 2.0 * 48.0, "{queued} events were queued for two consumers whose windows hold 32 each");

    let error = catch_up(&mut failing).await.err().unwrap();
    assert!(matches!(error.downcast_ref(), Some(Error::ResyncRequired(_))), "{error}");
    batches.extend(catch_up(&mut resyncing).await?);
    assert_eq!(mirror(&batches).values().map(|record| record.version).collect::<Vec<_>>(), versions);
    drop((failing, resyncing));
    no_watch_is_left(cluster)
}
