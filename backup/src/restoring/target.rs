//! The calls of a restore to its cluster.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use thermocline_proto::v1::restores_client::RestoresClient;
use thermocline_proto::v1::{self, RestoreState};
use thermocline_proto::{MAX_BACKUP_MESSAGE_BYTES, VERSION_FLOOR_METADATA};
use thermocline_security::Authenticated;
use thermocline_structures::split_point;
use tokio::time::{Instant, sleep};

use super::placement::{Incoming, is_tight, needs_spreading};
use crate::cluster::{Client, Cluster, header, in_time};
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Spreading stops after this long without a completed split or move.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The same where space is ample, so that spreading only saves time.
const AMPLE_STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Target<'a> {
    pub cluster: &'a Cluster,
    pub header: Option<v1::BackupHeader>,
    /// The destination.
    keys: v1::RestoredKeys,
}

fn restores(channel: Authenticated) -> RestoresClient<Authenticated> {
    RestoresClient::new(channel).max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES)
}

fn explain_unimplemented(error: Error) -> Error {
    if error.is_unimplemented() {
        return Error::Refused(
            "a node's version restores only whole backups into an empty cluster; finish the upgrade first".to_owned(),
        );
    }
    error
}

impl Cluster {
    /// Splits an empty range and spreads it over the nodes, if it is to get enough data. `sizes` are sample keys with the bytes near
    /// each. Returns the range and the leader's id of each shard that has a leader, or none from an earlier release.
    ///
    /// # Errors
    /// If the caller is no administrator, or the cluster fails for too long.
    #[doc(hidden)]
    pub async fn spread(&self, sizes: Vec<(Bytes, u64)>, range: Range<Bytes>) -> Result<Vec<(Range<Bytes>, u64)>> {
        let target = Target::new(self, &self.describe().await?, v1::RestoredKeys::default());
        let bounds = Bytes::copy_from_slice(split_point(&range.start))..Bytes::copy_from_slice(split_point(&range.end));
        let incoming = Incoming::new(sizes, vec![bounds]);
        if target.placement().await?.is_some_and(|placement| needs_spreading(&placement, incoming.total_bytes)) {
            Box::pin(target.spread(&incoming)).await?;
        }
        let shards = target.placement().await?.unwrap_or_default().shards;
        Ok(shards.into_iter().map(|shard| (shard.start..shard.end, shard.leader)).collect())
    }
}

impl<'a> Target<'a> {
    pub(super) fn new(cluster: &'a Cluster, description: &v1::ClusterDescription, keys: v1::RestoredKeys) -> Self {
        Self { cluster, header: header(description), keys }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.keys == v1::RestoredKeys::default()
    }

    /// The same for all restores into these keys of this cluster.
    pub(super) fn pin_holder(&self) -> String {
        format!("restore of {} into {}", self.keys, self.header.as_ref().map_or("", |header| &header.cluster_id))
    }

    pub(super) async fn describe(&self) -> Result<v1::ClusterDescription> {
        self.cluster.describe().await
    }

    pub(super) async fn count_keys(&self) -> Result<v1::CountKeysResponse> {
        let request = v1::CountKeysRequest {
            header: self.header.clone(),
            prefix: self.keys.prefix.clone(),
            ranges: self.keys.ranges.clone(),
        };
        let send = |channel, request| async move { restores(channel).count_keys(request).await };
        self.cluster.call_on("count the existing keys", request, send).await.map_err(explain_unimplemented)
    }

    /// Without a token, it takes over from any running restore.
    pub(super) async fn set_state(&self, state: RestoreState, token: Option<u64>) -> Result<()> {
        let request = v1::SetRestoreStateRequest {
            header: self.header.clone(),
            state: Some(state),
            of_prefix: !self.is_whole(),
            fencing_token: token.unwrap_or_default(),
        };
        let send = |channel, request| async move { restores(channel).set_restore_state(request).await };
        self.cluster
            .call_on("store the restore's progress", request, send)
            .await
            .map(drop)
            .map_err(explain_unimplemented)
    }

    /// Ends a restore that is not complete, and lifts its fence. An empty `outcome` says that nothing was loaded.
    pub(super) async fn give_up(&self, state: &RestoreState, outcome: String, token: Option<u64>) -> Result<()> {
        let keys = state.keys.clone();
        self.set_state(RestoreState { backup_name: outcome, done: true, keys, ..RestoreState::default() }, token).await
    }

    /// Deletes the destination's keys for a restore with this state.
    pub(super) async fn clear(&self, state: &RestoreState) -> Result<()> {
        // With another id, no restore resumes on top of a half-finished delete.
        let state_meanwhile = RestoreState { backup_id: format!("deleting for {}", state.backup_id), ..state.clone() };
        let request = v1::DeleteKeysRequest {
            header: self.header.clone(),
            prefix: self.keys.prefix.clone(),
            ranges: self.keys.ranges.clone(),
            all: self.is_whole(),
            state: Some(state_meanwhile),
        };
        let send = |channel, request| async move { restores(channel).delete_keys(request).await };
        self.cluster.call_on("delete the existing keys", request, send).await.map_err(explain_unimplemented)?;
        // From here on the restore counts as resumed, so a client's write does not block it.
        self.set_state(state.clone(), None).await
    }

    /// Returns the state to continue from.
    pub(super) async fn begin(&self, state: RestoreState, version_floor: u64) -> Result<RestoreState> {
        if !self.is_whole() {
            return self.set_state(state.clone(), None).await.map(|()| state);
        }
        let send = |mut client: Client, message| async move {
            let mut request = tonic::Request::new(message);
            request.metadata_mut().insert(VERSION_FLOOR_METADATA, version_floor.into());
            client.begin_restore(request).await
        };
        let request = v1::RestoreRequest { header: self.header.clone(), state: Some(state), fencing_token: 0 };
        self.cluster.call("start the restore", request, send).await
    }

    pub(super) async fn advance(&self, state: RestoreState, fencing_token: u64) -> Result<RestoreState> {
        if !self.is_whole() {
            return self.set_state(state.clone(), Some(fencing_token)).await.map(|()| state);
        }
        let send = |mut client: Client, request| async move { client.advance_restore(request).await };
        let request = v1::RestoreRequest { header: self.header.clone(), state: Some(state), fencing_token };
        self.cluster.call("store the restore's progress", request, send).await
    }

    /// Returns the number of leading records that were loaded. The others belong to later shards.
    pub(super) async fn load(&self, request: &v1::LoadRecordsRequest, leader: Option<Authenticated>) -> Result<u64> {
        if let Some(channel) = leader {
            let mut client = Client::new(channel);
            let outcome = in_time(client.load_records(request.clone())).await;
            match outcome {
                Ok(response) => return Ok(response.into_inner().records),
                Err(status) => tracing::debug!(%status, "a load failed at its leader; repeating it through any node"),
            }
        }
        let send = |mut client: Client, ()| {
            let request = request.clone();
            async move { client.load_records(request).await }
        };
        Ok(self.cluster.call("load records", (), send).await?.records)
    }

    /// `None` from a node of an earlier release.
    pub(super) async fn placement(&self) -> Result<Option<v1::ClusterPlacement>> {
        self.describe_placement(None).await
    }

    /// As [`placement`](Self::placement), with the free space that the nodes will have after [`clear`](Self::clear).
    pub(super) async fn placement_when_cleared(&self) -> Result<Option<v1::ClusterPlacement>> {
        self.describe_placement(Some(self.keys.clone())).await
    }

    async fn describe_placement(&self, replaced: Option<v1::RestoredKeys>) -> Result<Option<v1::ClusterPlacement>> {
        let request = v1::DescribePlacementRequest { header: self.header.clone(), replaced };
        let send = |channel, request| async move { restores(channel).describe_placement(request).await };
        match self.cluster.call_on("read the placement of the shards", request, send).await {
            Err(error) if error.is_unimplemented() => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Returns the placement from before the leaders moved, or `None` if it has stalled. The data may fit nevertheless, and the
    /// planner relieves full nodes.
    pub(super) async fn spread(&self, incoming: &Incoming) -> Result<Option<v1::ClusterPlacement>> {
        let (mut previous, mut progressed_at, mut failure) = (Vec::new(), Instant::now(), None);
        while let Some(placement) = self.placement().await? {
            let Some(changes) = incoming.next_round(&placement) else {
                // One attempt, because a node may be unfit to lead, and the planner may prefer another.
                self.change_shards(incoming.leader_changes(&placement)).await?;
                return Ok(Some(placement));
            };
            if !changes.is_empty() && layout(&placement) != previous {
                (previous, progressed_at, failure) = (layout(&placement), Instant::now(), None);
            }
            let patience = if is_tight(&placement, incoming.total_bytes) { STALL_TIMEOUT } else { AMPLE_STALL_TIMEOUT };
            if progressed_at.elapsed() > patience {
                let cause = failure.unwrap_or_else(|| "a shard has no leader, or its move does not finish".to_owned());
                tracing::error!(cause, "cannot spread the shards; the load continues with their current placement");
                break;
            }
            let is_waiting = changes.is_empty();
            failure = self.change_shards(changes).await?.or(failure);
            sleep(if is_waiting || failure.is_some() { POLL_INTERVAL } else { POLL_INTERVAL / 5 }).await;
        }
        Ok(None)
    }

    /// Returns the first error of a leader.
    async fn change_shards(&self, changes: Vec<(u64, v1::ChangeShardRequest)>) -> Result<Option<String>> {
        let calls: Vec<_> = changes.into_iter().map(|(node, change)| self.change_shard(node, change)).collect();
        Ok(try_join_all(calls).await?.into_iter().find(|error| !error.is_empty()))
    }

    /// Returns the leader's error, or an empty string.
    async fn change_shard(&self, node: u64, change: v1::ChangeShardRequest) -> Result<String> {
        let request = v1::RelayShardChangeRequest { header: self.header.clone(), node, change: Some(change) };
        let send = |channel, request| async move { restores(channel).relay_shard_change(request).await };
        Ok(self.cluster.call_on("split or move a shard", request, send).await?.error)
    }
}

/// The ids of all replicas, which every split and move changes.
fn layout(placement: &v1::ClusterPlacement) -> Vec<u64> {
    placement.shards.iter().flat_map(|shard| &shard.members).map(|member| member.replica).collect()
}
