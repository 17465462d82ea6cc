//! The data API through an edge.

use anyhow::Context;
use bytes::Bytes;
use futures::future::try_join_all;
use thermocline_client::{Client, Consistency, Endpoints, Options};
use thermocline_faults::{Signal, signal};
use thermocline_harness::Spec;
use thermocline_proto::v1::edge_client::EdgeClient;
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::watch::WatchClient;

use super::*;

const STALE: Consistency = Consistency::Stale(Duration::from_millis(HOUR_MS));

struct Setup {
    edge: Edge,
    network: Network,
    kv: Kv,
    /// Clients of the Active layer.
    direct: Client,
    records: RecordsClient<Authenticated>,
    cluster: Cluster,
}

impl Setup {
    async fn the_feed_updates_and_removes_entries(&mut self) -> Result<()> {
        until_cached(&self.kv, "a/1", None).await?;
        for (key, value) in [("a/1", "1"), ("a/1", "2"), ("a/2", "3"), ("b", "4")] {
            self.direct.put(key, value).await?;
            until_cached(&self.kv, key, Some(value)).await?;
        }
        self.direct.delete("a/1").await?;
        until_cached(&self.kv, "a/1", None).await?;
        self.records.delete_range(v1::DeleteRangeRequest { start: "a/".into(), end: "b".into(), all: false }).await?;
        until_cached(&self.kv, "a/2", None).await?;
        assert!(get(&self.kv, "b", HOUR_MS).await?.staleness_ms > 0);
        Ok(())
    }

    async fn a_cut_off_edge_serves_until_the_bound_or_the_expiry(&mut self) -> Result<()> {
        for (key, ttl_ms) in [("lasting", HOUR_MS), ("expiring", 1000)] {
            let expiry = Some(v1::Expiry { ttl_ms, at_ms: 0 });
            self.records.write_expiring(v1::WriteExpiringRequest { write: Some(put(key, "1")), expiry }).await?;
            get(&self.kv, key, HOUR_MS).await?;
        }
        self.network.set(Rule::Refuse);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        self.direct.put("lasting", "2").await?;
        let old = get(&self.kv, "lasting", HOUR_MS).await?;
        assert!(old.staleness_ms > 500 && old.record.unwrap().value == "1");
        let refusal = get(&self.kv, "lasting", 500).await.unwrap_err();
        assert!(refusal.code() == Code::Unavailable && refusal.message().contains("bound of 500 ms"), "{refusal}");
        assert_eq!(get(&self.kv, "expiring", HOUR_MS).await.ok().and_then(|response| response.record), None);
        assert_eq!(code(self.kv.get(v1::GetRequest { read: None, ..stale("lasting", 0) }).await), Code::Unavailable);
        assert_eq!(code(self.kv.write(put("lasting", "3")).await), Code::Unavailable);
        self.network.set(Rule::PASS);
        until_cached(&self.kv, "lasting", Some("2")).await?;
        until_cached(&self.kv, "expiring", None).await
    }

    async fn the_rust_client_stays_with_the_edge_beyond_its_cache(&self) -> Result<()> {
        let client = self.cluster.client_of(self.edge.kv).await?.with_consistency(STALE);
        for value in ["1", "2", "3"] {
            client.put("own", value).await?;
            assert_eq!(client.get("own").await?.unwrap().value, value);
        }
        let keys: Vec<Bytes> = (0..300).map(|number| format!("m{number:03}").into()).collect();
        let value = |key: &Bytes| key.repeat(if key == "m007" { 100_000 } else { 2000 });
        try_join_all(keys.iter().map(|key| client.put(key.clone(), value(key)))).await?;
        let hits = self.edge.metric(HITS)?;
        for batch in keys.chunks(30).flat_map(|batch| [batch, batch]).chain([&keys[..]]) {
            let found = client.batch_get(batch).await?;
            assert!(found.into_iter().map(|record| record.unwrap().value).eq(batch.iter().map(value)));
        }
        assert!(self.edge.metric(HITS)? >= hits + 270.0);
        assert!(self.edge.metric("thermocline_edge_evictions_total")? > 100.0);
        assert!(self.edge.metric("thermocline_edge_cache_bytes")? <= f64::from(1 << 20));
        Ok(())
    }

    async fn an_edge_that_falls_behind_the_feed_drops_its_entries(&self) -> Result<()> {
        until_cached(&self.kv, "b", Some("4")).await?;
        self.network.set(Rule::Refuse);
        eventually("the feed is cut", async || get(&self.kv, "b", 100).await.err().context("the edge is fresh"))
            .await?;
        self.direct.put("b", "5").await?;
        // More than a node of this size keeps for the feed.
        for _ in 0..10 {
            self.direct.put("bulk", vec![0; 1 << 20]).await?;
        }
        self.network.set(Rule::PASS);
        until_caught_up(&self.edge)?;
        assert_eq!(get(&self.kv, "b", HOUR_MS).await?.record.unwrap().value, "5");
        assert!(self.edge.metric("thermocline_edge_resyncs_total")? >= 1.0);
        Ok(())
    }

    async fn watches_fill_every_node_but_leave_room_for_the_feed(&self) -> Result<()> {
        let (mut feed, mut open) = (WatchClient::new(self.cluster.channel(self.edge.kv)?), Vec::new());
        let request = v1::WatchRequest { start: "z".into(), progress_interval_ms: 5000, ..Default::default() };
        let refusal = loop {
            // A connection carries a limited number of streams.
            if open.len() % 128 == 127 {
                feed = WatchClient::new(self.cluster.channel(self.edge.kv)?);
            }
            match feed.watch(request.clone()).await {
                Ok(responses) => open.push(responses),
                Err(status) => break status,
            }
        };
        assert_eq!(refusal.code(), Code::ResourceExhausted);
        for node in NODES {
            assert!(self.cluster.metric(node, "thermocline_watch_streams")? > 16.0, "{node}");
        }
        until_caught_up(&Edge::start(&self.cluster, &self.network.addresses(), "1Mi")?)
    }

    fn thermoctl_works(&self) -> Result<()> {
        let endpoint = format!("{}:{}", self.edge.kv, self.edge.admin.port());
        let bypassed = || self.edge.metric(r#"thermocline_edge_reads_total{result="bypass"}"#);
        let before = bypassed()?;
        self.cluster.run(&["--endpoints", &endpoint, "put", "cli", "1"])?;
        assert_eq!(self.cluster.run(&["--endpoints", &endpoint, "get", "cli"])?["value"], "1");
        assert!(bypassed()? > before);
        let hits = self.edge.metric(HITS)?;
        for _ in 0..2 {
            assert_eq!(
                self.cluster.run(&["--endpoints", &endpoint, "get", "cli", "--max-staleness", "1h"])?["value"],
                "1"
            );
        }
        assert!(self.edge.metric(HITS)? > hits);
        let scan = self.cluster.thermoctl(&["--endpoints", &endpoint, "scan", "--prefix", "m1"]).output()?;
        assert_eq!(String::from_utf8(scan.stdout)?.lines().count(), 100);
        Ok(())
    }

    async fn invalid_reads_are_refused(&self) {
        for (key, bound) in [("", 1), (&"k".repeat(5000), 1), ("b", 0), ("b", HOUR_MS + 1)] {
            assert_eq!(code(get(&self.kv, key, bound).await), Code::InvalidArgument);
        }
    }

    async fn hot_keys_preload_another_edge(&self, other: &Edge) -> Result<()> {
        try_join_all((0..200).map(|_| get(&self.kv, "b", HOUR_MS))).await?;
        let status = EdgeClient::new(self.cluster.channel(self.edge.admin)?)
            .get_status(v1::EdgeStatusRequest { hot_keys: 1 })
            .await?;
        let keys: Vec<_> = status.into_inner().hot_keys.into_iter().map(|hot| hot.key).collect();
        let mut admin = EdgeClient::new(self.cluster.channel(other.admin)?);
        for loaded in [1, 0] {
            assert_eq!(admin.preload(v1::PreloadRequest { keys: keys.clone() }).await?.into_inner().loaded, loaded);
        }
        assert!(get(&Kv::new(self.cluster.channel(other.kv)?), "b", HOUR_MS).await?.staleness_ms > 0);
        Ok(())
    }

    async fn clients_and_watches_outlive_an_edge(&self, other: &Edge) -> Result<()> {
        // The paused edge cannot respond first, so the client starts with the other one.
        signal(self.edge.pid(), Signal::STOP)?;
        let endpoints = Endpoints::parse_list(&format!("{}:1,{}:1", other.kv, self.edge.kv))?;
        let client =
            Client::connect(endpoints, Options { timeout: Duration::from_secs(60), ..Options::default() }).await?;
        signal(self.edge.pid(), Signal::CONT)?;
        let mut request = v1::WatchRequest { start: "w".into(), ..Default::default() };
        let mut responses =
            WatchClient::new(self.cluster.channel(other.kv)?).watch(request.clone()).await?.into_inner();
        request.resume_token = responses.message().await?.unwrap().resume_token;
        signal(other.pid(), Signal::TERM)?;
        let ended = loop {
            if let Err(status) = responses.message().await.transpose().unwrap() {
                break status;
            }
        };
        assert!(ended.message().contains("shutting down"), "{ended}");
        thermocline_harness::until("the edge has stopped", || other.metric(HITS).err().context("it still responds"))?;
        assert_eq!(client.get("watched").await?, None);
        let version = client.put("watched", "1").await?;
        let mut responses = WatchClient::new(self.cluster.channel(self.edge.kv)?).watch(request).await?.into_inner();
        loop {
            if let Some(event) = responses.message().await?.unwrap().events.pop() {
                assert_eq!((event.key, event.version), ("watched".into(), version));
                return Ok(());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_serves_the_data_api() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    cluster.split("m150")?;
    let network = Network::to(&cluster).await?;
    let edge = Edge::start(&cluster, &network.addresses(), "1Mi")?;
    let (kv, direct) = (Kv::new(cluster.channel(edge.kv)?), cluster.client().await?);
    let records = RecordsClient::new(cluster.channel(cluster.kv(NODES[0])?)?);
    let mut setup = Setup { edge, network, kv, direct, records, cluster };
    setup.the_feed_updates_and_removes_entries().await?;
    setup.a_cut_off_edge_serves_until_the_bound_or_the_expiry().await?;
    setup.the_rust_client_stays_with_the_edge_beyond_its_cache().await?;
    setup.thermoctl_works()?;
    setup.invalid_reads_are_refused().await;
    let other = Edge::start(&setup.cluster, &setup.network.addresses(), "1Mi")?;
    setup.hot_keys_preload_another_edge(&other).await?;
    setup.clients_and_watches_outlive_an_edge(&other).await?;
    setup.an_edge_that_falls_behind_the_feed_drops_its_entries().await?;
    setup.watches_fill_every_node_but_leave_room_for_the_feed().await?;
    setup.cluster.finish()
}
