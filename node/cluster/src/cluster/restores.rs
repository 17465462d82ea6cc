//! The meta shard's records of restores, and how the unfinished ones reach every node.
//!
//! A change of the fenced keys is announced to all nodes at once. Greetings and votes carry it to those that missed it, and each node
//! stores it in its book. The fence thus needs no meta shard after a restart, and outlasts the loss of that shard.

use std::time::Duration;

use futures::future::{join_all, try_join3};
use futures::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use thermocline_proto::v1;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::{RestoreState, UnfinishedRestores};
use thermocline_shard::NodeId;
use thermocline_shard::raft::GroupView;

use super::Cluster;
use crate::membership::Feature;
use crate::meta::{DirectoryError, own_key};

const WHOLE: &[u8] = b"restore";
const PARTIAL: &[u8] = b"restore-prefix";
const UNFINISHED: &[u8] = b"restores-unfinished";
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The record that has the latest state of a kind of restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// Of all keys.
    Whole,
    /// Of a prefix, or of ranges.
    Partial,
}

/// The records, as they were read.
pub struct RestoreRecords {
    /// The record of [`Slot::Whole`].
    pub whole: Option<RestoreState>,
    /// The record of [`Slot::Partial`].
    pub partial: Option<RestoreState>,
    /// The restores whose keys are fenced.
    pub unfinished: UnfinishedRestores,
    /// In the order of the fields. 0: the record is absent.
    versions: [u64; 3],
}

impl RestoreRecords {
    /// Grows with every write of a slot, and is never 0.
    pub const fn fencing_token(&self) -> u64 {
        1 + self.versions[0] + self.versions[1]
    }

    fn unchanged(&self) -> Vec<v1::Condition> {
        let condition = |(name, version)| v1::Condition {
            key: own_key(name),
            expected: Some(if version == 0 { Expected::Absent(true) } else { Expected::VersionEquals(version) }),
        };
        [WHOLE, PARTIAL, UNFINISHED].into_iter().zip(self.versions).map(condition).collect()
    }
}

#[doc(hidden)]
impl Cluster {
    /// Also brings this node's fence up to date.
    pub async fn restore_records(&self) -> Result<RestoreRecords, DirectoryError> {
        let get = |name| Box::pin(self.directory.get(own_key(name)));
        let (whole, partial, unfinished) = try_join3(get(WHOLE), get(PARTIAL), get(UNFINISHED)).await?;
        let versions = [&whole, &partial, &unfinished].map(|record| record.as_ref().map_or(0, |record| record.version));
        self.book.learn_restores(decode(unfinished)?.as_ref());
        let unfinished = self.book.restores().unwrap_or_default();
        Ok(RestoreRecords { whole: decode(whole)?, partial: decode(partial)?, unfinished, versions })
    }

    /// Atomically writes a slot and the unfinished restores. Returns `false` if a record has changed since `read`.
    pub async fn write_restore_records(
        &self,
        read: &RestoreRecords,
        latest: Option<(Slot, &RestoreState)>,
        restores: Vec<RestoreState>,
    ) -> Result<bool, DirectoryError> {
        let before = &read.unfinished;
        let moves_fence = restores.iter().map(|new| &new.keys).ne(before.restores.iter().map(|old| &old.keys));
        let revision = before.revision.saturating_add(1);
        let changed = (restores != before.restores).then_some(UnfinishedRestores { revision, restores });
        let slot = latest.map(|(slot, state)| put(if slot == Slot::Whole { WHOLE } else { PARTIAL }, state));
        let mutations: Vec<_> = slot.into_iter().chain(changed.as_ref().map(|list| put(UNFINISHED, list))).collect();
        if !self.directory.write(&read.unchanged(), &mutations).await? {
            return Ok(false);
        }
        self.book.learn_restores(changed.as_ref());
        if moves_fence {
            self.announce_restores().await;
        }
        Ok(true)
    }

    /// Whether a restore can fence clients. A new cluster, which has no feature yet, can within seconds.
    pub async fn can_fence_restores(&self) -> Result<bool, DirectoryError> {
        let has = |feature| self.book.require(feature).is_ok();
        if !has(Feature::RestoreFence) {
            self.book.learn_features(&self.directory.features().await?);
        }
        Ok(has(Feature::RestoreFence) || !has(Feature::Restore))
    }

    /// Fences all keys of a new cluster for a restore that has yet to start.
    pub(super) async fn fence_until_restored(&self) -> Result<(), DirectoryError> {
        loop {
            let read = self.restore_records().await?;
            let awaited = RestoreState { keys: Some(v1::RestoredKeys::default()), ..RestoreState::default() };
            if read.unfinished.revision > 0 || self.write_restore_records(&read, None, vec![awaited]).await? {
                return Ok(());
            }
        }
    }

    /// Returns whether a quorum of a shard knows the fence. Each later leader then learns it with its votes.
    pub async fn announce_restores_to_quorum(&self, group: &GroupView) -> bool {
        if self.book.restores().is_none() {
            return true;
        }
        let (mut calls, mut informed) = (FuturesUnordered::new(), Vec::new());
        for (&replica, member) in &group.members {
            calls.push(async move { self.announce_restores_to(member.node).await.then_some(replica) });
        }
        while !group.is_quorum(|voter| informed.contains(&voter)) {
            let Some(replica) = calls.next().await else { return false };
            informed.extend(replica);
        }
        true
    }

    async fn announce_restores(&self) {
        let nodes = self.book.nodes().into_iter();
        join_all(nodes.map(|entry| self.announce_restores_to(NodeId(entry.node)))).await;
    }

    /// Returns whether the node knows the fence.
    async fn announce_restores_to(&self, node: NodeId) -> bool {
        if node == self.book.me() {
            return true;
        }
        let Ok(mut client) = self.lines.restores(node) else { return false };
        let header = Some(v1::BackupHeader { cluster_id: self.id.clone(), forwarded: true });
        let request = v1::AnnounceRestoresRequest { header, unfinished: self.book.restores() };
        matches!(tokio::time::timeout(ANNOUNCE_TIMEOUT, client.announce_restores(request)).await, Ok(Ok(_)))
    }
}

fn put(name: &[u8], message: &impl Message) -> v1::Mutation {
    let put = v1::mutation::Put { key: own_key(name), value: message.encode_to_vec().into() };
    v1::Mutation { kind: Some(v1::mutation::Kind::Put(put)) }
}

fn decode<M: Message + Default>(record: Option<v1::Record>) -> Result<Option<M>, DirectoryError> {
    record.map(|record| M::decode(record.value)).transpose().map_err(|_| DirectoryError::Damaged("the restore's state"))
}
