//! Broken links. Each node advertises a proxy and connects from its own address, so every pair of nodes has a link of its own.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, ensure};
use thermocline_faults::{Crossing, Rule};
use thermocline_harness::{Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;

use super::{CALL_TIMEOUT, KEYS, connect, redis, spec, start, until_condition, until_read, until_written};
use crate::sick_disk::fixture::node_status;

/// A site has eight addresses: the nodes take the first half, and their proxies the second.
const PROXY_OFFSET: u32 = 4;

struct Network {
    cluster: Cluster,
    /// By the address of the node behind each.
    proxies: Vec<(IpAddr, Crossing)>,
}

impl Network {
    async fn start(spec: Spec) -> Result<Self> {
        let cluster = start(spec).await?;
        let (first, [kv, admin, _, peer]) = (cluster.site.address.to_bits(), cluster.site.ports);
        let address = |index: u32| IpAddr::V4(Ipv4Addr::from_bits(first + index));
        let mut proxies = Vec::new();
        for (node, port) in (0..PROXY_OFFSET).flat_map(|node| [kv, admin, peer].map(|port| (node, port))) {
            let (listen, target) = ((address(node + PROXY_OFFSET), port).into(), (address(node), port).into());
            proxies.push((address(node), Crossing::open(listen, target, (0..PROXY_OFFSET).map(address)).await?));
        }
        let script = format!(
            r#"own=$(sed -n 's/^ *kv: *\([0-9.]*\):.*/\1/p' "$2")
proxy=${{own%.*}}.$((${{own##*.}} + {PROXY_OFFSET}))
exec "$NODE" "$@" --set "shards.source=$own" --set "shards.advertise=$proxy" --set "shards.seeds=['{}:{peer}']""#,
            address(PROXY_OFFSET)
        );
        cluster.relaunch(&script)?;
        // Streams of the first restart may have used the former addresses.
        cluster.relaunch(&script)?;
        Ok(Self { cluster, proxies })
    }

    fn set(&self, one: &str, other: &str, rule: Rule) -> Result<()> {
        let (one, other) = (self.cluster.kv(one)?.ip(), self.cluster.kv(other)?.ip());
        for (from, to) in [(one, other), (other, one)] {
            self.proxies.iter().filter(|(node, _)| *node == to).for_each(|(_, proxy)| proxy.set(from, rule));
        }
        Ok(())
    }
}

fn until_readiness(cluster: &Cluster, node: &str, code: &str) -> Result<()> {
    until(&format!("/readyz of {node} is {code}"), || {
        let (status, body) = thermocline_harness::http_get(cluster.http(node)?, "/readyz")?;
        ensure!(status.to_string() == code, "{status}: {body}");
        Ok(())
    })
}

/// Waits until a node has served a large write and a scan of all shards to a gRPC client that does not route.
async fn until_grpc_is_served(cluster: &Cluster, node: &str) -> Result<()> {
    eventually("the node serves gRPC", async || {
        let mut client = KvClient::new(cluster.channel(cluster.kv(node)?)?);
        let calls = async {
            let value = vec![7; 3 << 20].into();
            client.put(v1::PutRequest { key: "big".into(), value, ..v1::PutRequest::default() }).await?;
            let (mut pages, mut records) = (client.scan(v1::ScanRequest::default()).await?.into_inner(), 0);
            while let Some(page) = pages.message().await? {
                records += page.records.len();
            }
            assert_eq!(records, KEYS.len() + 1);
            Ok(())
        };
        tokio::time::timeout(CALL_TIMEOUT, calls).await?
    })
    .await
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_across_a_broken_link_and_the_status_names_it() -> Result<()> {
    let network = Network::start(spec()).await?;
    let (cluster, shard) = (&network.cluster, network.cluster.shard_of("a")?);
    let (leader, follower, witness) = (shard.leader.as_str(), shard.follower()?, shard.witness()?);
    network.set(leader, witness, Rule::CUT)?;

    until_read(cluster, &NODES)?;
    until_written(cluster, &NODES)?;
    until_grpc_is_served(cluster, witness).await?;
    let mut connection = connect(cluster, leader)?;
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe("news")?;
    until("a message crosses the link", || {
        (redis::<u64>(cluster, witness, &["PUBLISH", "news", "hello"])? == 1).then_some(()).context("no receiver")
    })?;
    assert_eq!(subscriber.get_message()?.get_payload::<String>()?, "hello");
    drop(subscriber);
    let link = format!("{witness}: the network link to {leader} is broken (relayed by {follower})");
    until_condition(cluster, "Degraded", "True", &link)?;
    cluster.shards_within(0)?;
    NODES.into_iter().try_for_each(|node| until_readiness(cluster, node, "200"))?;

    network.set(leader, witness, Rule::PASS)?;
    until_condition(cluster, "Degraded", "False", "")?;
    cluster.pause(follower)?;
    until_written(cluster, &[leader, witness])?;
    network.cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_relay_carries_tls_and_a_snapshot() -> Result<()> {
    let network = Network::start(spec().secured()).await?;
    let (cluster, shard) = (&network.cluster, network.cluster.shard_of("a")?);
    network.set(&shard.leader, shard.witness()?, Rule::Refuse)?;
    until_grpc_is_served(cluster, shard.witness()?).await?;
    until_condition(cluster, "Degraded", "True", "relayed by")?;
    cluster.move_shard("a")?;
    network.cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_is_ready_only_while_no_other_node_can_serve() -> Result<()> {
    let network = Network::start(spec()).await?;
    let (cluster, shard) = (&network.cluster, network.cluster.shard_of("a")?);
    let (isolated, others) = (shard.leader.as_str(), [shard.follower()?, shard.witness()?]);
    let stale = v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms: 3_600_000 };
    let read = v1::GetRequest { key: "a".into(), read: Some(stale), header: None };
    let mut client = KvClient::new(cluster.channel(cluster.kv(isolated)?)?);
    client.get(read.clone()).await?;

    others.into_iter().try_for_each(|other| network.set(isolated, other, Rule::CUT))?;
    until_readiness(cluster, isolated, "503")?;
    until_condition(cluster, "Degraded", "True", &format!("{isolated}: the node has no quorum"))?;
    until_written(cluster, &others)?;
    assert_eq!(client.get(read).await?.into_inner().record.context("no record")?.value, "a");

    network.set(others[0], others[1], Rule::CUT)?;
    until_condition(cluster, "Available", "False", "")?;
    until_readiness(cluster, isolated, "200")?;

    for (one, other) in [(isolated, others[0]), (isolated, others[1]), (others[0], others[1])] {
        network.set(one, other, Rule::PASS)?;
    }
    until_written(cluster, &NODES)?;
    eventually("the isolation has ended", async || {
        ensure!(!node_status(cluster, isolated).await?.isolated);
        Ok(())
    })
    .await?;
    network.cluster.finish()
}
