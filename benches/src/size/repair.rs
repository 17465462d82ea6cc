//! The loss of a node with its disks, and clients of hot keys during the repair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use thermocline_client::Client;
use thermocline_proto::v1;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::dataset::Dataset;
use super::nodes::{LOST_AFTER, Nodes, POLL, TIMEOUT, data_nodes};

const HOT_KEYS: u64 = 1000;
const READERS: u64 = 8;
const WRITERS: u64 = 2;

/// Destroys the node with the most data. Returns its id at the first repair job, or when `nodeLostAfter` has passed.
pub async fn lose_node(nodes: &Nodes) -> Result<u64> {
    let stored = |status: &v1::NodeStatus| status.tiers.iter().map(|tier| tier.used_bytes).sum::<u64>();
    let lost = nodes.statuses().await.into_iter().max_by_key(stored).context("no node responds")?;
    eprintln!("destroying {}, which stores {} MiB", lost.node, stored(&lost) >> 20);
    // Renamed first, so that the supervisor cannot restart the node from it.
    let directory = nodes.fleet.node_directory(&lost.node);
    let gone = directory.with_extension("gone");
    std::fs::rename(directory, &gone).context("take the disks away")?;
    nodes.fleet.kill(&lost.node)?;
    let killed = Instant::now();
    std::fs::remove_dir_all(gone).context("delete the disks")?;
    let has_job = |status: &v1::NodeStatus| status.shards.iter().any(|shard| shard.job.is_some());
    while killed.elapsed() < LOST_AFTER && !nodes.statuses().await.iter().any(has_job) {
        sleep(POLL).await;
    }
    eprintln!("the repair counts from {:.1?} after the kill", killed.elapsed());
    Ok(lost.node_id)
}

/// Waits until every shard has three voters on other nodes, two of them with data.
pub async fn await_repair(nodes: &mut Nodes, lost: u64) -> Result<()> {
    let (start, mut reported) = (Instant::now(), None);
    loop {
        nodes.refresh().await?;
        let replicas: Vec<_> = nodes.statuses().await.into_iter().flat_map(|status| status.shards).collect();
        let mut lack_data: BTreeSet<u64> = replicas.iter().map(|shard| shard.shard).collect();
        let mut lack_voter = lack_data.clone();
        for shard in replicas.iter().filter(|shard| shard.leads) {
            if data_nodes(shard).filter(|node| *node != lost).count() >= 2 {
                lack_data.remove(&shard.shard);
            }
            if shard.members.iter().filter(|member| member.votes && member.node != lost).count() >= 3 {
                lack_voter.remove(&shard.shard);
            }
        }
        let (data, voter) = (lack_data.len(), lack_voter.len());
        if !replicas.is_empty() && data + voter == 0 {
            return Ok(());
        }
        if reported.replace((data, voter)) != Some((data, voter)) {
            eprintln!("  {:.1?}: {data} shards lack a data replica, {voter} a voter", start.elapsed());
        }
        ensure!(start.elapsed() < TIMEOUT, "the repair has not ended after {TIMEOUT:?}");
        sleep(POLL).await;
    }
}

/// Closed-loop readers and writers of a few keys, until it is dropped. The writers leave the values as they are.
pub struct HotClients {
    /// Successful reads and writes.
    done: Arc<[AtomicU64; 2]>,
    since: Instant,
    _tasks: JoinSet<()>,
}

impl HotClients {
    pub fn start(client: &Client, dataset: Dataset) -> Self {
        let (done, mut tasks) = (Arc::<[AtomicU64; 2]>::default(), JoinSet::new());
        for index in 0..READERS + WRITERS {
            let (client, done, writes) = (client.clone(), Arc::clone(&done), index >= READERS);
            tasks.spawn(async move {
                for number in (0..HOT_KEYS.min(dataset.records)).cycle().skip(100 * index as usize) {
                    let (key, value) = dataset.record(number);
                    let succeeded = if writes {
                        client.put(key, value).await.is_ok()
                    } else {
                        matches!(client.get(key).await, Ok(Some(record)) if record.value == value)
                    };
                    done[usize::from(writes)].fetch_add(u64::from(succeeded), Ordering::Relaxed);
                }
            });
        }
        Self { done, since: Instant::now(), _tasks: tasks }
    }

    /// Reads and writes per second since the previous call.
    pub fn take_rates(&mut self) -> [f64; 2] {
        let seconds = std::mem::replace(&mut self.since, Instant::now()).elapsed().as_secs_f64();
        self.done.each_ref().map(|done| done.swap(0, Ordering::Relaxed) as f64 / seconds)
    }
}
