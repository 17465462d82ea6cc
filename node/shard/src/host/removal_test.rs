#![allow(clippy::unwrap_used)]
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use thermocline_engine::log::{LogOptions, LogStore};
use thermocline_engine::{ApplyEntry, Mutation};

use super::super::{HostPlace, Index, Indexed, LogBounds};
use super::*;
use crate::machine::{MemoryStore, Snapshot, encode_descriptor};
use crate::raft::{Member, Pace, SnapshotMeta, Transport, TransportError, TypeConfig, Vote};
use crate::{Epoch, NodeId, ShardDescriptor, ShardId};

/// A way to nobody.
#[derive(Clone)]
struct Nowhere;

fn nobody<T>(to: ReplicaId) -> Result<T, TransportError> {
    Err(TransportError::Unreachable { to, reason: "nobody is there".to_owned() })
}

impl Transport for Nowhere {
    async fn append_entries(
        &self,
        to: ReplicaId,
        _: Member,
        _: AppendEntriesRequest<TypeConfig>,
        _: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, TransportError> {
        nobody(to)
    }

    async fn vote(
        &self,
        to: ReplicaId,
        _: Member,
        _: VoteRequest<TypeConfig>,
        _: bool,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, TransportError> {
        nobody(to)
    }

    async fn read_index(&self, to: ReplicaId, _: Member, _: Duration) -> Result<u64, TransportError> {
        nobody(to)
    }

    async fn transfer_leader(
        &self,
        to: ReplicaId,
        _: Member,
        _: TransferLeaderRequest<TypeConfig>,
        _: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, TransportError> {
        nobody(to)
    }

    async fn snapshot(
        &self,
        to: ReplicaId,
        _: Member,
        _: Vote,
        _: SnapshotMeta,
        _: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, TransportError> {
        nobody(to)
    }
}

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange::new(start, end).unwrap()
}

fn records(replica: u64, range: KeyRange, leaving: bool) -> [thermocline_engine::CallerRecord; 2] {
    let (replica, shard) = (ReplicaId(replica), ShardId(replica));
    let residence = Residence { leaving, ..Residence::of(shard, Role::Data) };
    let descriptor = ShardDescriptor { shard, range, epoch: Epoch(1), version_base: 0 };
    [
        (key(RESIDENT, replica), Some(encode_residence(residence))),
        (key(DESCRIPTOR, replica), Some(encode_descriptor(&descriptor))),
    ]
}

fn place(folder: &Path, store: &Arc<MemoryStore>) -> HostPlace<MemoryStore> {
    HostPlace {
        node: NodeId(1),
        store: Arc::clone(store),
        logs: Arc::new(LogStore::open(folder.join("log"), LogOptions::default()).unwrap()),
        staging: folder.join("staging"),
        pace: Pace::default(),
        log_bounds: LogBounds::default(),
        clock: Arc::new(|| 0),
        steady: Arc::new(Duration::default),
    }
}

/// An index that cannot be asked.
struct Nobody;

impl Index for Nobody {
    async fn indexed(&self, _: &[u8]) -> Option<Indexed> {
        None
    }
}

#[tokio::test]
async fn a_replica_that_nobody_ever_spoke_to_goes_in_time_and_can_be_made_again() {
    let folder = tempfile::tempdir().unwrap();
    let host = Host::open(place(folder.path(), &Arc::default()), Nowhere).await.unwrap();
    let (replica, shard) = (ReplicaId(7), ShardId(1));
    host.create(replica, shard, Role::Data, None).await.unwrap();
    host.sweep(&Nobody).await.unwrap();
    assert!(host.resident(replica).is_some(), "it was only just made");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3600)).await;
    tokio::time::resume();
    host.sweep(&Nobody).await.unwrap();
    assert!(host.resident(replica).is_none());
    host.create(replica, shard, Role::Data, None).await.unwrap();
    host.stop().await;
}

/// An index whose only shard has one member.
struct Lists(ShardId, ReplicaId);

impl Index for Lists {
    async fn indexed(&self, _: &[u8]) -> Option<Indexed> {
        Some(Indexed { shard: self.0, epoch: Epoch(1), members: [self.1].into(), members_changed_at: 3 })
    }
}

#[tokio::test]
async fn an_empty_replica_that_the_index_omits_goes_and_keeps_its_vote() {
    let folder = tempfile::tempdir().unwrap();
    let host = Host::open(place(folder.path(), &Arc::default()), Nowhere).await.unwrap();
    let (replica, shard) = (ReplicaId(7), ShardId(1));
    let accepts = async |term| {
        host.create(replica, shard, Role::Data, Some(&KeyRange::all())).await.unwrap();
        let vote = Vote::new_committed(term, ReplicaId(1));
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        host.resident(replica).unwrap().replica().on_append_entries(heartbeat).await.unwrap().is_success()
    };
    assert!(accepts(5).await);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(90)).await;
    tokio::time::resume();
    host.sweep(&Nobody).await.unwrap();
    host.sweep(&Lists(shard, replica)).await.unwrap();
    host.sweep(&Lists(ShardId(2), ReplicaId(1))).await.unwrap();
    assert!(host.resident(replica).is_some(), "it may be a voter");
    host.sweep(&Lists(shard, ReplicaId(1))).await.unwrap();
    assert!(host.resident(replica).is_none() && host.residences().unwrap().is_empty());
    assert_eq!([accepts(4).await, accepts(5).await], [false, true]);
    host.stop().await;
}

#[tokio::test]
async fn a_removal_that_was_interrupted_leaves_the_keys_of_replicas_that_the_node_has_not_started_yet() {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(MemoryStore::default());
    let put = |key: &'static str| Mutation::Put { key: Bytes::from(key), value: Bytes::from_static(b"value") };
    let entry = ApplyEntry { version: 1, conditions: Vec::new(), mutations: vec![put("a"), put("z")] };
    // The one that goes has missed a split: it believes that all keys are its own.
    let known = [records(5, range("", ""), true), records(6, range("m", ""), false)].concat();
    store.apply(&[entry], &mut |_| known.clone()).unwrap();
    let host = Host::open(place(folder.path(), &store), Nowhere).await.unwrap();
    assert!(host.resident(ReplicaId(5)).is_none() && host.resident(ReplicaId(6)).is_some());
    assert_eq!(store.get(b"a").unwrap(), None);
    assert!(store.get(b"z").unwrap().is_some(), "it is the other replica's");
    host.stop().await;
}

#[test]
fn only_keys_that_no_other_replica_has_are_wiped() {
    let range = |start, end| range(start, end);
    let all = || range("b", "m");
    assert_eq!(without(all(), vec![]), [all()]);
    assert_eq!(without(all(), vec![range("g", "")]), [range("b", "g")]);
    assert_eq!(
        without(all(), vec![range("a", "c"), range("e", "g"), range("f", "h")]),
        [range("c", "e"), range("h", "m")]
    );
    assert_eq!(without(all(), vec![range("", "")]), []);
    assert_eq!(without(all(), vec![range("m", "z")]), [all()]);
    assert_eq!(without(range("b", ""), vec![range("c", "d")]), [range("b", "c"), range("d", "")]);
}
