//! Concurrent writers that record every acknowledged change, and the faults that they run under.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use rand::seq::IndexedRandom;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use thermocline_client::{Batch, Client, Error};
use thermocline_harness::Cluster;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const WRITERS: u64 = 4;
const KEYS: [&str; 6] = ["a/0", "a/1", "k/0", "k/1", "t/0", "t/1"];

#[derive(Debug, Clone)]
pub(crate) struct Written {
    pub(crate) version: u64,
    /// `None`: a delete.
    pub(crate) value: Option<Bytes>,
    pub(crate) acknowledged: Instant,
}

/// Each key's changes in order. A key has one writer.
pub(crate) type History = BTreeMap<Bytes, Vec<Written>>;

pub(crate) struct Writers {
    tasks: JoinSet<Result<History>>,
    stop: CancellationToken,
}

impl Writers {
    pub(crate) fn start(client: &Client) -> Self {
        let stop = CancellationToken::new();
        Self { tasks: (0..WRITERS).map(|writer| write(client.clone(), writer, stop.clone())).collect(), stop }
    }

    pub(crate) async fn finish(self) -> Result<History> {
        self.stop.cancel();
        let histories = self.tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
        Ok(histories.into_iter().flatten().collect())
    }
}

/// Puts, deletes, batches across shards, and writes whose condition fails.
async fn write(client: Client, writer: u64, stop: CancellationToken) -> Result<History> {
    let (mut random, mut history) = (ChaCha8Rng::seed_from_u64(writer), History::new());
    let keys = KEYS.map(|key| Bytes::from(format!("{key}/{writer}")));
    for step in (0..u64::MAX).take_while(|_| !stop.is_cancelled()) {
        let value = (step % 5 != 4).then(|| Bytes::from(step.to_string()));
        let chosen =
            (0..if step % 7 == 6 { 3 } else { 1 }).map(|_| (keys.choose(&mut random).unwrap().clone(), value.clone()));
        let changes: BTreeMap<_, _> = chosen.collect();
        let batch = changes.clone().into_iter().fold(Batch::new(), |batch, (key, value)| match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        });
        if step % 11 == 10 {
            let refused = client.write(batch.when_version(keys[0].clone(), 1)).await;
            ensure!(matches!(refused, Err(Error::ConditionFailed { .. })), "{refused:?}");
            continue;
        }
        let (version, acknowledged) = (client.write(batch).await?, Instant::now());
        for (key, value) in changes {
            history.entry(key).or_default().push(Written { version, value, acknowledged });
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(history)
}

/// `FEED_ROUNDS` repeats the faults.
pub(crate) fn rounds() -> usize {
    std::env::var("FEED_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap())
}

/// Two splits, two merges, a leader transfer and a shard move.
pub(crate) fn reshape(cluster: &Cluster) -> Result<()> {
    cluster.split("g")?;
    cluster.split("p")?;
    cluster.move_leader("k")?;
    cluster.merge("p")?;
    cluster.merge("g")?;
    cluster.move_shard("k")
}

/// Kills nodes at the same time, and waits until they run again.
pub(crate) fn crash(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    let before = nodes.iter().map(|node| cluster.pid(node)).collect::<Result<Vec<_>>>()?;
    before.iter().try_for_each(|pid| thermocline_faults::signal(*pid, thermocline_faults::Signal::KILL))?;
    for (node, pid) in nodes.iter().zip(before) {
        thermocline_harness::until("the node has restarted", || {
            ensure!(cluster.pid(node)? != pid);
            cluster.metric(node, "thermocline_uptime_seconds")
        })?;
    }
    cluster.settled_shards().map(drop)
}
