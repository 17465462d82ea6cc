//! A cluster with the default policy, several shards and breakable devices, and the checks that end each repair.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use thermocline_harness::{CLUSTER, Cluster, Spec, eventually, until};

use crate::sick_disk::fixture::{Fixture, SEEDS, SHARDS, seed};

pub struct Scene {
    pub fixture: Fixture,
    /// The nodes that it started with.
    pub nodes: Vec<String>,
}

impl Scene {
    pub async fn start(spec: Spec, nodes: usize) -> Result<Self> {
        let cluster = Cluster::start(spec.redis().pool(json!({"replicas": nodes})))?;
        let client = cluster.client().await?;
        for (key, value) in seeds() {
            client.put(key, value).await?;
        }
        SHARDS[1..].iter().try_for_each(|(start, _)| cluster.split(start))?;
        let nodes = (0..nodes).map(|number| format!("main-{number}")).collect();
        let first = cluster.shard_of("a")?;
        let breakable = [first.leader.as_str(), first.follower()?, first.witness()?];
        Ok(Self { fixture: Fixture::restart_breakable(cluster, breakable, &[])?, nodes })
    }

    pub const fn cluster(&self) -> &Cluster {
        &self.fixture.cluster
    }

    /// The output of `thermoctl shards`, with the meta shard first.
    pub fn shards(&self) -> Result<Vec<Value>> {
        let shards: Vec<Value> = serde_json::from_value(self.cluster().run(&["shards"])?["shards"].take())?;
        ensure!(shards.len() > SHARDS.len(), "some shards are not reported: {shards:?}");
        Ok(shards)
    }

    pub fn until_single_copies(&self, are_any: bool) -> Result<()> {
        until("the gauge of single copies is right", || {
            let counts = self.nodes.iter().map(|node| self.cluster().metric(node, "thermocline_shards_single_copy"));
            let count = counts.sum::<Result<f64>>()?;
            ensure!((count > 0.0) == are_any, "it is {count}");
            Ok(())
        })
    }

    /// Waits until a condition of the cluster is true, and its message contains `text`.
    pub fn until_condition(&self, kind: &str, text: &str) -> Result<()> {
        until(&format!("the cluster is {kind}"), || {
            let conditions = self.cluster().run(&["get", "tc", CLUSTER])?["status"]["conditions"].take();
            let holds = |condition: &Value| {
                condition["type"] == kind
                    && condition["status"] == "True"
                    && condition["message"].to_string().contains(text)
            };
            ensure!(conditions.as_array().into_iter().flatten().any(holds), "{conditions:#}");
            Ok(())
        })
    }

    /// Waits until the pool is Ready at its size, and has none of these nodes.
    pub fn until_replaced(&self, gone: &[&str]) -> Result<()> {
        until("the nodes are replaced", || {
            let nodes: Vec<Value> = serde_json::from_value(self.cluster().run(&["get", "tcn"])?)?;
            let names: Vec<_> = nodes.iter().filter_map(|node| node["metadata"]["name"].as_str()).collect();
            ensure!(
                names.len() == self.nodes.len() && !gone.iter().any(|node| names.contains(node)),
                "the nodes are {names:?}"
            );
            Ok(())
        })?;
        self.until_condition("Ready", "")?;
        self.cluster().settled_shards().map(drop)
    }

    /// Reads the seeded records, and the `acknowledged` ones, whose values are their keys.
    pub async fn check_and_finish(self, acknowledged: Vec<String>) -> Result<()> {
        let client = eventually("a client connects", async || self.cluster().client().await).await?;
        for (key, value) in seeds().chain(acknowledged.into_iter().map(|key| (key.clone(), key))) {
            let record = client.get(key.clone()).await?.with_context(|| format!("{key} is lost"))?;
            ensure!(record.value == value, "{key} has another value");
        }
        self.fixture.cluster.finish()
    }
}

/// Checks that a shard has no job, and two data replicas and so many witnesses on other nodes than `sick`.
pub fn check_voters(shard: &Value, sick: &str, witnesses: usize) -> Result<()> {
    let members = || shard["members"].as_array().into_iter().flatten().filter(|member| member["node"] != sick);
    let voters = ["data", "witness"].map(|role| members().filter(|member| member["role"] == role).count());
    ensure!(voters == [2, witnesses] && shard["job"].is_null(), "{sick} is not replaced in {shard:#}");
    Ok(())
}

fn seeds() -> impl Iterator<Item = (String, String)> {
    SHARDS.into_iter().flat_map(|(prefix, _)| (0..SEEDS).map(move |number| seed(prefix, number)))
}
