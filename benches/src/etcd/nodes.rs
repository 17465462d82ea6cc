//! Calls to Thermocline's leaders through a generated client. The Rust client would batch concurrent writes, and etcd's does not.

use anyhow::Context;
use bytes::Bytes;
use thermocline_client::Options;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::{Mutation, PutRequest, WriteRequest, mutation};

use super::load::{Connections, Pair, Target};
use crate::cluster::Cluster;
use crate::fleet::Fleet;

/// A client of the shards' leaders.
pub struct Thermocline {
    nodes: Vec<Connections>,
    prefixes: Vec<Bytes>,
    /// For each prefix, the index of its leader in `nodes`.
    leaders: Vec<usize>,
}

impl Thermocline {
    pub async fn of(fleet: &Fleet) -> anyhow::Result<Self> {
        let client = fleet.client_with(Options::default()).await?;
        let cluster = Cluster::new(client.clone());
        client.route(b"").await.context("ask for the first shard")?;
        let mut target = Self { nodes: Vec::new(), prefixes: Vec::new(), leaders: Vec::new() };
        for node in client.nodes() {
            target.nodes.push(Connections::open(format!("http://{}", node.kv)).await?);
        }
        for route in client.routes() {
            let start: &[u8] = route.range.start().as_ref();
            // From there on the keys are the cluster's own.
            if start < FIRST_OWN_KEY {
                // A batch belongs to one shard: each prefix lies within one, right at its start.
                target.prefixes.push([start, b"\0bench/"].concat().into());
                target.leaders.push(cluster.led(route.shard).await?.place);
            }
        }
        Ok(target)
    }
}

impl Target for Thermocline {
    const NAME: &'static str = "Thermocline";

    fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    async fn write(&self, mut pairs: Vec<Pair>) -> anyhow::Result<()> {
        let shard = self.prefixes.iter().position(|prefix| pairs[0].0.starts_with(prefix));
        let mut kv = KvClient::new(self.nodes[self.leaders[shard.context("a key has no prefix")?]].channel());
        if pairs.len() == 1
            && let Some((key, value)) = pairs.pop()
        {
            kv.put(PutRequest { key, value, ..PutRequest::default() }).await?;
            return Ok(());
        }
        let put = |(key, value)| Mutation { kind: Some(mutation::Kind::Put(mutation::Put { key, value })) };
        kv.write(WriteRequest { mutations: pairs.into_iter().map(put).collect(), ..WriteRequest::default() }).await?;
        Ok(())
    }
}
