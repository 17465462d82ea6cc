//! A consumer of the change feed and an edge cache. Both follow the cluster through all steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use thermocline_client::{Change, Client, Consistency, KeyRange, WatchBatch, WatchOptions};
use thermocline_harness::{Cluster, Edge, NODES, until};
use tokio::runtime::Handle;

use crate::contents::{Contents, Summary, ensure_same, is_live, summaries, text, unix_ms};
use crate::edge::{HITS, until_caught_up};
use crate::watch::catch_up;

/// Within a test, only the feed can refresh an entry that is read with this bound.
const CACHED: Consistency = Consistency::Stale(Duration::from_hours(1));

/// What a consumer holds.
#[derive(Default)]
pub(super) struct Mirror {
    pub(super) records: BTreeMap<String, Summary>,
    token: Bytes,
}

impl Mirror {
    fn apply(&mut self, batch: WatchBatch) -> Result<()> {
        batch.snapshot.iter().for_each(|range| self.remove(range));
        for change in batch.changes {
            match change {
                Change::Put { record, expires_at_ms, is_collection, .. } => {
                    self.records.insert(text(&record.key), Summary::new(&record.value, is_collection, expires_at_ms));
                }
                Change::Delete { key, .. } => drop(self.records.remove(&text(&key))),
                Change::DeleteRange { range, .. } => self.remove(&range),
                other => bail!("the model does not know {other:?}"),
            }
        }
        self.token = batch.resume_token;
        Ok(())
    }

    fn remove(&mut self, range: &KeyRange) {
        self.records.retain(|key, _| !range.contains(key.as_bytes()));
    }
}

pub(super) struct Followers {
    runtime: Handle,
    direct: Client,
    mirror: Mirror,
    edge: Edge,
    at_edge: Client,
    /// Every key that the edge was asked for. It must also forget the deleted ones.
    cached: BTreeSet<String>,
}

impl Followers {
    pub(super) fn start(cluster: &Cluster, runtime: &Handle) -> Result<Self> {
        let upstream = NODES.iter().map(|node| cluster.kv(node)).collect::<Result<Vec<_>>>()?;
        let edge = Edge::start(cluster, &upstream, "8Mi")?;
        let (direct, at_edge) = (runtime.block_on(cluster.client())?, runtime.block_on(cluster.client_of(edge.kv))?);
        Ok(Self { runtime: runtime.clone(), direct, mirror: Mirror::default(), edge, at_edge, cached: BTreeSet::new() })
    }

    /// Resumes a consumer, or starts it with a snapshot.
    pub(super) fn catch_up(&self, mirror: &mut Mirror, options: WatchOptions) -> Result<()> {
        let options = options.snapshot(true).resume(mirror.token.clone()).progress_interval(Duration::from_millis(20));
        let batches = self.runtime.block_on(async { catch_up(&mut self.direct.watch(options)?).await })?;
        batches.into_iter().try_for_each(|batch| mirror.apply(batch))
    }

    /// Loads a key into the edge's cache.
    pub(super) fn cache(&self, key: &str) -> Result<()> {
        self.inspect(&self.at_edge.with_consistency(CACHED), [key.to_owned()]).map(drop)
    }

    pub(super) fn read_through_edge(&self, contents: &Contents) -> Result<BTreeMap<String, Summary>> {
        self.inspect(&self.at_edge, self.cached.iter().chain(contents.keys()).cloned())
    }

    /// Compares the consumer and the edge's cache with the model.
    pub(super) fn check(&mut self, contents: &Contents) -> Result<()> {
        let (expected, mut mirror) = (summaries(contents), std::mem::take(&mut self.mirror));
        self.catch_up(&mut mirror, WatchOptions::default())?;
        // The feed has no event at the time of an expiry.
        mirror.records.retain(|_, summary| is_live(summary.expires_at_ms));
        ensure_same("a consumer of the feed", &mirror.records, &expected)?;
        self.mirror = mirror;

        until_caught_up(&self.edge)?;
        self.cached.extend(contents.keys().cloned());
        let client = self.at_edge.with_consistency(CACHED);
        until("the edge has cached every key", || {
            let hits = self.edge.metric(HITS)?;
            let compared = ensure_same("the edge", &self.inspect(&client, self.cached.iter().cloned())?, &expected);
            let hits = (self.edge.metric(HITS)? - hits) as usize;
            ensure!(compared.is_err() || hits >= self.cached.len(), "{hits} of {} reads hit", self.cached.len());
            Ok(compared)
        })?
    }

    fn inspect(&self, client: &Client, keys: impl IntoIterator<Item = String>) -> Result<BTreeMap<String, Summary>> {
        let keys: BTreeSet<String> = keys.into_iter().collect();
        let found = self.runtime.block_on(try_join_all(keys.into_iter().map(|key| client.inspect(key))))?;
        let summaries = found.into_iter().flatten().map(|found| {
            let summary = Summary::new(&found.record.value, found.is_collection, found.expires_at.map(unix_ms));
            (text(&found.record.key), summary)
        });
        Ok(summaries.collect())
    }
}
