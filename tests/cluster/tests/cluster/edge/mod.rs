//! Edge nodes in front of a real cluster.

mod api;
mod latency;
mod permissions;
mod redis_port;
mod staleness;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use thermocline_client::Authenticated;
use thermocline_faults::{Link, Rule};
use thermocline_harness::{Cluster, Edge, NODES, eventually};
use thermocline_proto::v1;
use tonic::{Code, Request, Status};

type Kv = v1::kv_client::KvClient<Authenticated>;

/// The loosest bound. Within a test, only the feed can refresh an entry that is read with it.
const HOUR_MS: u64 = 3_600_000;
pub(crate) const HITS: &str = r#"thermocline_edge_reads_total{result="hit"}"#;

/// Proxies in front of the Active nodes.
struct Network(Vec<Link>);

impl Network {
    async fn to(cluster: &Cluster) -> Result<Self> {
        let mut links = Vec::new();
        for node in NODES {
            let target = cluster.kv(node)?;
            links.push(Link::open((target.ip(), 0).into(), target).await?);
        }
        Ok(Self(links))
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().map(Link::address).collect()
    }

    fn set(&self, rule: Rule) {
        self.0.iter().for_each(|link| link.set(rule));
    }
}

fn stale(key: &str, max_staleness_ms: u64) -> v1::GetRequest {
    let read = v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms };
    v1::GetRequest { header: None, key: key.to_owned().into(), read: Some(read) }
}

async fn get_within(kv: &Kv, message: v1::GetRequest, timeout: Duration) -> Result<v1::GetResponse, Status> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    Ok(kv.clone().get(request).await?.into_inner())
}

async fn get(kv: &Kv, key: &str, bound_ms: u64) -> Result<v1::GetResponse, Status> {
    get_within(kv, stale(key, bound_ms), Duration::from_secs(60)).await
}

/// Waits until the cache itself serves this state of a key.
async fn until_cached(kv: &Kv, key: &str, value: Option<&str>) -> Result<()> {
    eventually("the cache has the value", async || {
        let response = get(kv, key, HOUR_MS).await?;
        let found = response.record.as_ref().map(|record| &record.value[..]);
        ensure!(response.staleness_ms > 0 && found == value.map(str::as_bytes), "{key}: {response:?}");
        Ok(())
    })
    .await
}

/// Waits until the feed has delivered all earlier writes.
pub(crate) fn until_caught_up(edge: &Edge) -> Result<()> {
    let start = std::time::Instant::now();
    thermocline_harness::until("the edge has caught up", || {
        ensure!(start.elapsed().as_secs_f64() > edge.metric("thermocline_edge_staleness_seconds")?, "it lags");
        Ok(())
    })
}

fn code<T>(outcome: Result<T, Status>) -> Code {
    outcome.map_or_else(|status| status.code(), |_| Code::Ok)
}

fn put(key: &str, value: &str) -> v1::WriteRequest {
    let put = v1::mutation::Put { key: key.to_owned().into(), value: value.to_owned().into() };
    v1::WriteRequest {
        mutations: vec![v1::Mutation { kind: Some(v1::mutation::Kind::Put(put)) }],
        ..Default::default()
    }
}
