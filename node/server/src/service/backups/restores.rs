//! `thermocline.v1.Restores`: fences, clears and spreads the key ranges that a restore is about to load.

use thermocline_proto::v1;
use thermocline_proto::v1::restores_client::RestoresClient;
use thermocline_proto::v1::restores_server::Restores;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{BackupsService, destination, fence, placement, prefix, restore, user_key};
use crate::cluster::{Lines, Slot};

const MAX_COUNT: u64 = 10_000;

#[tonic::async_trait]
impl Restores for BackupsService {
    async fn count_keys(
        &self,
        request: Request<v1::CountKeysRequest>,
    ) -> Result<Response<v1::CountKeysResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let counted = v1::RestoredKeys { prefix: request.prefix, ranges: request.ranges };
        destination::check(&counted)?;
        let keys = destination::count(&self.store, &counted, MAX_COUNT).await?;
        Ok(Response::new(v1::CountKeysResponse { keys, truncated: keys == MAX_COUNT }))
    }

    async fn delete_keys(
        &self,
        request: Request<v1::DeleteKeysRequest>,
    ) -> Result<Response<v1::DeleteKeysResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let keys = v1::RestoredKeys { prefix: request.prefix, ranges: request.ranges };
        destination::check(&keys)?;
        let slot = if keys == v1::RestoredKeys::default() { Slot::Whole } else { Slot::Partial };
        if slot == Slot::Whole && !request.all {
            return Err(Status::invalid_argument("prefix is empty; set `all` to delete every key"));
        }
        if request.state.is_none() && !keys.prefix.is_empty() {
            Box::pin(prefix::delete(&self.store, keys.prefix.as_bytes())).await?;
            return Ok(Response::new(v1::DeleteKeysResponse {}));
        }
        let state = request.state.ok_or_else(|| Status::invalid_argument("state is missing"))?;
        // A shard without a leader stops the restore before it fences clients.
        self.shard_starts().await?;
        let read = fence::check(&self.cluster, 0).await?;
        if let Some(running) = read.whole.as_ref().filter(|whole| slot == Slot::Partial && !whole.done) {
            return Err(Status::failed_precondition(format!(
                "the restore of backup {} is unfinished; finish it, or run `thermoctl restore` with --abandon",
                running.backup_name
            )));
        }
        restore::store(&self.cluster, &read, slot, &state).await?;
        Box::pin(self.drain_all_shards()).await?;
        destination::delete(&self.store, &keys).await?;
        Ok(Response::new(v1::DeleteKeysResponse {}))
    }

    async fn drain_loads(
        &self,
        request: Request<v1::DrainLoadsRequest>,
    ) -> Result<Response<v1::DrainLoadsResponse>, Status> {
        let mut request = request.into_inner();
        let may_forward = self.accept(&mut request.header)?;
        user_key(&request.key)?;
        if let Some((resident, _)) = self.led(&request.key) {
            self.drain_shard(&resident).await?;
        } else {
            let request = &request;
            let send = |mut client: RestoresClient<Channel>| async move { client.drain_loads(request.clone()).await };
            self.forward(may_forward, &request.key, Lines::restores, send).await?;
        }
        Ok(Response::new(v1::DrainLoadsResponse {}))
    }

    async fn set_restore_state(
        &self,
        request: Request<v1::SetRestoreStateRequest>,
    ) -> Result<Response<v1::SetRestoreStateResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let state = request.state.ok_or_else(|| Status::invalid_argument("state is missing"))?;
        let slot = if request.of_prefix { Slot::Partial } else { Slot::Whole };
        let read = fence::check(&self.cluster, request.fencing_token).await?;
        restore::store(&self.cluster, &read, slot, &state).await?;
        if request.fencing_token == 0 {
            self.await_fence(&state).await?;
        }
        Ok(Response::new(v1::SetRestoreStateResponse {}))
    }

    async fn describe_placement(
        &self,
        request: Request<v1::DescribePlacementRequest>,
    ) -> Result<Response<v1::ClusterPlacement>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        placement::describe(&self.cluster, request.replaced.as_ref()).await.map(Response::new)
    }

    async fn describe_keys(
        &self,
        request: Request<v1::DescribeKeysRequest>,
    ) -> Result<Response<v1::DescribeKeysResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let keys = request.keys.unwrap_or_default();
        destination::check(&keys)?;
        destination::describe(&self.cluster, &keys).await.map(Response::new)
    }

    async fn announce_restores(
        &self,
        request: Request<v1::AnnounceRestoresRequest>,
    ) -> Result<Response<v1::AnnounceRestoresResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let unfinished = request.unfinished.unwrap_or_default();
        unfinished.restores.iter().flat_map(|restore| &restore.keys).try_for_each(destination::check)?;
        self.cluster.book.learn_restores(Some(&unfinished));
        Ok(Response::new(v1::AnnounceRestoresResponse {}))
    }

    async fn relay_shard_change(
        &self,
        request: Request<v1::RelayShardChangeRequest>,
    ) -> Result<Response<v1::RelayShardChangeResponse>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let change = request.change.ok_or_else(|| Status::invalid_argument("change is missing"))?;
        let failure = placement::change(&self.cluster, request.node, change).await.err();
        let error = failure.map(|status| status.message().to_owned()).unwrap_or_default();
        Ok(Response::new(v1::RelayShardChangeResponse { error }))
    }
}
