//! Calls that nodes make to each other, and the admin API. They show the stored form of records, and let a test coordinate a
//! transaction itself, so that it stays open for as long as the test needs. Every call blocks.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use thermocline_authority_client::{self as authority, KeyVersion};
use thermocline_client::{Authenticated, Dialer};
use thermocline_harness::{Cluster, NODES, until};
use thermocline_proto::CLUSTER_METADATA;
use thermocline_proto::replica::v1::operation::Kind as Operation;
use thermocline_proto::replica::v1::outcome::Kind as Outcome;
use thermocline_proto::replica::v1::shard_call::Kind as Call;
use thermocline_proto::replica::v1::{self as wire, shard_calls_client::ShardCallsClient};
use thermocline_proto::v1::{self, DetailedRecord, RecordType, admin_client::AdminClient};
use thermocline_structures::string;
use tokio::runtime::Handle;

use super::{Contents, Entry, Summary, UNMODELLED, bytes, ensure_same, is_live, summaries};
use crate::archive;

/// Catches hangs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The data replicas of a shard.
const REPLICAS: usize = 2;
/// The values that one call fetches from the archive.
const FETCHED_AT_ONCE: usize = 256;

pub(crate) struct Peers<'a> {
    cluster: &'a Cluster,
    cluster_id: String,
    runtime: Handle,
    /// The peer port and the admin port of each node.
    nodes: Vec<(ShardCallsClient<Authenticated>, AdminClient<Authenticated>)>,
    transactions: AtomicU64,
}

/// A batch across shards whose keys are locked.
pub(crate) struct Transaction {
    /// The new strings by key. `None` deletes a key.
    pub(crate) changes: BTreeMap<String, Option<String>>,
    decision: wire::Decision,
}

impl Transaction {
    /// The version that its records get.
    pub(crate) const fn version(&self) -> u64 {
        self.decision.version
    }

    pub(crate) fn apply(&self, contents: &mut Contents) {
        for (key, string) in &self.changes {
            match string {
                Some(string) => contents.insert(key.clone(), Entry::string(string)),
                None => contents.remove(key),
            };
        }
    }
}

impl<'a> Peers<'a> {
    pub(crate) fn of(cluster: &'a Cluster, runtime: &Handle) -> Result<Self> {
        let book = std::fs::read(cluster.node_directory(NODES[0]).join("root/cluster.json"))?;
        let book: serde_json::Value = serde_json::from_slice(&book)?;
        let cluster_id = book["cluster"].as_str().context("cluster.json has no cluster id")?.to_owned();
        let ([.., peer_port], _runtime) = (cluster.site.ports, runtime.enter());
        let connect = |node: &&str| {
            let admin = cluster.admin(node)?;
            let peer = cluster.channel(SocketAddr::new(admin.ip(), peer_port))?;
            Ok((ShardCallsClient::new(peer), AdminClient::new(cluster.channel(admin)?)))
        };
        let nodes = NODES.iter().map(connect).collect::<Result<_>>()?;
        Ok(Self { cluster, cluster_id, runtime: runtime.clone(), nodes, transactions: AtomicU64::new(1) })
    }

    /// All unexpired records in key order, with elements and stubs. `splits` are the keys at which shards start.
    pub(crate) fn stored(&self, splits: &[&str]) -> Result<Vec<DetailedRecord>> {
        let bounds = [&["!"][..], splits, &["~"][..]].concat();
        let shards = bounds.windows(2).map(|pair| self.stored_in(pair[0], pair[1])).collect::<Result<Vec<_>>>()?;
        Ok(shards.into_iter().flatten().filter(|record| !record.key.starts_with(UNMODELLED.as_bytes())).collect())
    }

    /// As [`Self::stored`], for a range within one shard that has no locked key.
    pub(crate) fn stored_in(&self, start: &str, end: &str) -> Result<Vec<DetailedRecord>> {
        let (mut records, mut rest) = (Vec::new(), Some(span(start, end)));
        while let Some(span) = rest {
            let scan = wire::ReadPage { span: Some(span), limit: u64::MAX, ..wire::ReadPage::default() };
            let Outcome::Page(page) = self.call(&Call::Scan(scan))? else { bail!("a scan has no page") };
            records.extend(page.records);
            rest = page.rest;
        }
        Ok(records)
    }

    /// For each data replica that stores a value under the key, the slowest tier with its newest version. It may have expired.
    pub(crate) fn tiers(&self, key: &[u8]) -> Result<Vec<String>> {
        let explain = async |mut admin: AdminClient<Authenticated>| {
            let copies = match admin.explain(v1::ExplainRequest { key: key.to_vec().into() }).await {
                Ok(response) => response.into_inner().copies,
                // A node without a data replica of the key refuses.
                Err(status) if status.source().is_none() => Vec::new(),
                Err(status) => bail!(status),
            };
            let newest = copies.into_iter().max_by_key(|copy| copy.version);
            Ok(newest.filter(|copy| copy.kind != "tombstone").map(|copy| copy.tier))
        };
        let tiers = until("every node answers", || {
            self.runtime.block_on(try_join_all(self.nodes.iter().map(|(_, admin)| explain(admin.clone()))))
        })?;
        Ok(tiers.into_iter().flatten().collect())
    }

    /// Locks the keys, and stages the changes. The shards abort the transaction after `timeout`.
    pub(crate) fn prepare(&self, changes: BTreeMap<String, Option<String>>, timeout: Duration) -> Result<Transaction> {
        // With an id from the start, even the first prepare can be repeated.
        let anchor = changes.keys().next().context("the transaction is empty")?.clone().into();
        let id = wire::TransactionId { anchor, version: self.transactions.fetch_add(1, Ordering::Relaxed) };
        let mut decision = wire::Decision { transaction: Some(id), ..wire::Decision::default() };
        for (key, string) in &changes {
            let value = string.as_deref().map(|string| bytes(string).into());
            let change = wire::Change { key: key.clone().into(), value, ..wire::Change::default() };
            let outcome = self.execute(Operation::Prepare(wire::Prepare {
                transaction: decision.transaction.clone(),
                update: Some(wire::Update { changes: vec![change], ..wire::Update::default() }),
                timeout_ms: timeout.as_millis().try_into()?,
                ..wire::Prepare::default()
            }))?;
            let Outcome::Prepared(version) = outcome else { bail!("cannot lock {key}: {outcome:?}") };
            decision.version = decision.version.max(version);
            decision.spans.push(span(key, &format!("{key}\0")));
        }
        Ok(Transaction { changes, decision })
    }

    /// Waits until each data replica has the locks of this many keys, and no others.
    pub(crate) fn until_locked(&self, keys: usize) -> Result<()> {
        until("the replicas have the expected locks", || {
            let locks = NODES.iter().map(|node| self.cluster.metric(node, "thermocline_transaction_locks"));
            let (found, expected) = (locks.sum::<Result<f64>>()? as usize, keys * REPLICAS);
            ensure!(found == expected, "they have {found}, not {expected}");
            Ok(())
        })
    }

    /// Records the decision, and leaves the keys locked.
    pub(crate) fn decide(&self, transaction: &Transaction) -> Result<()> {
        let outcome = self.execute(Operation::Commit(transaction.decision.clone()))?;
        ensure!(outcome == Outcome::Done(transaction.version()), "the transaction cannot commit: {outcome:?}");
        Ok(())
    }

    /// Commits or aborts, and releases the locks.
    pub(crate) fn end(&self, transaction: &Transaction, commits: bool) -> Result<()> {
        let (id, version) = (&transaction.decision.transaction, if commits { transaction.version() } else { 0 });
        if commits {
            self.decide(transaction)?;
        }
        for span in &transaction.decision.spans {
            let finish = wire::Finish { transaction: id.clone(), span: Some(span.clone()), version };
            let outcome = self.execute(Operation::Finish(finish))?;
            ensure!(matches!(outcome, Outcome::Done(_)), "cannot release {span:?}: {outcome:?}");
        }
        self.execute(Operation::Forget(id.clone().unwrap_or_default())).map(drop)
    }

    /// Replaces the shipped strings of a range with stubs.
    pub(crate) fn archive(&self, start: &str, end: &str) -> Result<()> {
        let _runtime = self.runtime.enter();
        let request = v1::ArchiveRangeRequest { start: start.to_owned().into(), end: end.to_owned().into() };
        until("the range is archived", || {
            for mut node in archive::archivers(self.cluster)? {
                self.runtime.block_on(node.archive_range(request.clone()))?;
            }
            Ok(())
        })
    }

    /// Replaces the strings of a range within one shard with stubs, whether or not an archive has them.
    pub(crate) fn make_stubs(&self, start: &str, end: &str) -> Result<()> {
        let stub =
            |record: DetailedRecord| v1::Record { key: record.key, value: Bytes::new(), version: record.version };
        let records = self.stored_in(start, end)?.into_iter().map(stub).collect();
        self.execute(Operation::Archive(wire::RecordList { records, orphans: false })).map(drop)
    }

    pub(crate) fn until_shipped(&self) -> Result<()> {
        self.runtime.block_on(archive::all_is_shipped(self.cluster))
    }

    pub(crate) fn authority(&self) -> Result<authority::Client> {
        let _runtime = self.runtime.enter();
        let addresses = archive::VALIDATORS.iter().map(|node| Ok(self.cluster.kv(node)?.to_string()));
        let addresses = addresses.collect::<Result<Vec<_>>>()?;
        Ok(authority::Client::new("", &addresses, &Dialer::default())?.with_timeout(TIMEOUT))
    }

    /// Checks that the Authority layer has the current state of every key, and the value of every stored record.
    pub(crate) fn check_archive(&self, contents: &Contents, splits: &[&str]) -> Result<()> {
        self.until_shipped()?;
        let authority = self.authority()?;
        let reads = contents.keys().map(|key| authority.get(key.clone().into(), None));
        let changes = self.runtime.block_on(try_join_all(reads))?;
        let found = contents.keys().zip(changes).filter_map(|(key, change)| {
            let change = change?;
            let expiry = Some(change.expires_at_ms).filter(|expiry| *expiry != 0);
            let summary = Summary::new(&change.value, change.r#type() == RecordType::Collection, expiry);
            is_live(expiry).then(|| (key.clone(), summary))
        });
        ensure_same("the Authority layer", &found.collect(), &summaries(contents))?;

        let mut stored = self.stored(splits)?;
        // The archive has the values of sparse strings, not their heads.
        stored.retain(|record| record.r#type() != RecordType::Archived && !string::is_head(&record.value));
        for records in stored.chunks(FETCHED_AT_ONCE) {
            let versions = records.iter().map(|record| KeyVersion { key: record.key.clone(), version: record.version });
            let values = self.runtime.block_on(authority.fetch(versions.collect()))?;
            ensure!(values.len() == records.len(), "a fetch returned {} of {} values", values.len(), records.len());
            for (record, value) in records.iter().zip(values) {
                ensure!(value.as_ref() == Some(&record.value), "the Authority layer has {value:?} for {record:?}");
            }
        }
        Ok(())
    }

    fn execute(&self, kind: Operation) -> Result<Outcome> {
        self.call(&Call::Operation(wire::Operation { kind: Some(kind), ..wire::Operation::default() }))
    }

    /// Only the leader of the call's shard answers.
    fn call(&self, call: &Call) -> Result<Outcome> {
        until("the shard's leader answers", || {
            let mut refusals = Vec::new();
            for (node, (peer, _)) in NODES.iter().zip(&self.nodes) {
                let answered = async { tokio::time::timeout(TIMEOUT, self.call_on(peer.clone(), call.clone())).await? };
                match self.runtime.block_on(answered) {
                    Ok(outcome) => return Ok(outcome),
                    Err(error) => refusals.push(format!("{node}: {error:#}")),
                }
            }
            bail!("{refusals:#?}")
        })
    }

    async fn call_on(&self, mut peer: ShardCallsClient<Authenticated>, call: Call) -> Result<Outcome> {
        let call = wire::ShardCall { kind: Some(call), ..wire::ShardCall::default() };
        let mut request = tonic::Request::new(futures::stream::iter([call]));
        request.metadata_mut().insert(CLUSTER_METADATA, self.cluster_id.parse()?);
        let mut answers = peer.exchange(request).await?.into_inner();
        let answer = answers.message().await?.context("the stream ended without an answer")?;
        let refusal = answer.refusal.map(|refusal| refusal.message).unwrap_or_default();
        answer.outcome.and_then(|outcome| outcome.kind).context(refusal)
    }
}

fn span(start: &str, end: &str) -> wire::Span {
    wire::Span { start: Bytes::from(start.to_owned()), end: Bytes::from(end.to_owned()) }
}
