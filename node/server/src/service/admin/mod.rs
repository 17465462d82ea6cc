//! `thermocline.v1.Admin`: the control plane, on a port of its own so that it answers when the data plane is busy.

mod capacity;
mod checkpoint;
mod heat;
mod heat_window;
mod moves;
mod policy;
mod prefixes;
mod statistics;
pub(crate) mod status;
mod tiers;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use thermocline_cluster::Cluster;
use thermocline_engine::{Engine, EngineError};
use thermocline_maintenance::{shard_changes, tier_moves};
use thermocline_proto::v1;
use thermocline_proto::v1::admin_server::Admin;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

pub use crate::shard_status::statuses as shard_statuses;
pub(crate) use capacity::CapacityService;
pub(crate) use prefixes::PrefixesService;
pub use statistics::StatisticsService;
#[doc(inline)]
pub use thermocline_maintenance::tier_moves::MoveBoard;

use super::{Rejection, deadline, limits};
use crate::admission::{AdmissionPool, Limits};
use crate::facade::Facade;
use crate::security::Caller;
use crate::security::keys::authorized;

/// Calls of the control plane are few; what is beyond this is a client gone wild.
const LIMITS: Limits = Limits { running: 16, waiting: 64, bytes: 16 << 20 };

/// The control plane of one node.
pub struct AdminService {
    facade: Arc<Facade>,
    calls: AdmissionPool,
    moves: Arc<MoveBoard>,
    /// Ends the streams, which would otherwise keep a stopping node waiting.
    stop: CancellationToken,
    checkpoint_directory: Option<PathBuf>,
}

type Answer<T> = Result<Response<T>, Status>;
type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl AdminService {
    /// The service over a node; its streams end with `stop`.
    pub fn new(facade: Arc<Facade>, moves: Arc<MoveBoard>, stop: CancellationToken) -> Self {
        Self { facade, calls: AdmissionPool::new(LIMITS), moves, stop, checkpoint_directory: None }
    }

    /// Confines checkpoints to a directory.
    pub(crate) fn with_checkpoint_directory(self, checkpoint_directory: Option<PathBuf>) -> Self {
        Self { checkpoint_directory, ..self }
    }

    fn cluster(&self) -> Result<&Arc<Cluster>, Status> {
        let standalone = || Status::unimplemented("this node is standalone: its configuration has no `shards`");
        self.facade.cluster.as_ref().ok_or_else(standalone)
    }

    /// Calls the engine on a blocking thread.
    async fn call<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        call: impl FnOnce(&Engine) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Status> {
        let engine = self.facade.engine.clone();
        self.calls
            .run(0, deadline, move || call(&engine))
            .await
            .map_err(|error| super::status::of_admission(&error))?
            .map_err(|error| super::status::of_engine(&error))
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type StatusStream = MessageStream<v1::NodeStatus>;

    async fn status(&self, request: Request<v1::StatusRequest>) -> Answer<Self::StatusStream> {
        let stream = status::start(Arc::clone(&self.facade), request.get_ref(), self.stop.clone())?;
        let stream = status::with_io_measure(stream, request.metadata(), Arc::clone(&self.facade.metrics));
        let Some(caller) = Caller::restricted(&request) else { return Ok(Response::new(stream)) };
        Ok(Response::new(Box::pin(stream.map_ok(move |mut status| {
            caller.redact_status(&mut status);
            status
        }))))
    }

    async fn heat(&self, request: Request<v1::HeatRequest>) -> Answer<v1::HeatResponse> {
        if request.get_ref().window_ms > 0 {
            return self.sample_heat(request).await;
        }
        let deadline = deadline::of(request.metadata());
        let question = heat::Question::parse(request.get_ref())?;
        let policy = self.facade.policy.lock().clone();
        let caller = Caller::restricted(&request);
        let ask = move |engine: &Engine| match &caller {
            Some(caller) => question.ask_as(caller, engine, &policy),
            None => question.ask(engine, &policy),
        };
        let answer = self.call(deadline, ask).await?;
        Ok(Response::new(answer))
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Answer<v1::ExplainResponse> {
        let deadline = deadline::of(request.metadata());
        let caller = Caller::restricted(&request);
        let key = authorized(request)?.into_inner().key;
        limits::owned_key("key", &key, &self.facade.range)?;
        let mut answer = self.call(deadline, move |engine| heat::explain(engine, &key)).await?;
        if let Some(caller) = caller {
            caller.redact_explanation(&mut answer);
        }
        Ok(Response::new(answer))
    }

    async fn set_policy(&self, request: Request<v1::SetPolicyRequest>) -> Answer<v1::SetPolicyResponse> {
        let deadline = deadline::of(request.metadata());
        let policy = policy::parse(request.into_inner().policy)?;
        let generation = policy.generation;
        let facade = Arc::clone(&self.facade);
        self.call(deadline, move |engine| policy::apply(engine, &facade.policy, policy)).await??;
        self.facade.changed();
        tracing::info!(generation, "applied a new policy");
        Ok(Response::new(v1::SetPolicyResponse { generation }))
    }

    async fn set_tiers(&self, request: Request<v1::SetTiersRequest>) -> Answer<v1::SetTiersResponse> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        let answer = tiers::set(self, deadline, request).await?;
        Ok(Response::new(answer))
    }

    async fn reclassify(&self, request: Request<v1::ReclassifyRequest>) -> Answer<v1::ReclassifyResponse> {
        let deadline = deadline::of(request.metadata());
        let moved = self.call(deadline, Engine::reclassify).await?;
        self.facade.changed();
        Ok(Response::new(v1::ReclassifyResponse { moved_records: moved.records, moved_bytes: moved.bytes }))
    }

    type MoveRangeStream = MessageStream<v1::MoveProgress>;

    async fn move_range(&self, request: Request<v1::MoveRangeRequest>) -> Answer<Self::MoveRangeStream> {
        let order = moves::parse(request.into_inner(), &self.facade.range)?;
        let facade = Arc::clone(&self.facade);
        let progress = self.moves.start(facade.engine.clone(), order, move || facade.changed())?;
        Ok(Response::new(tier_moves::stream(progress, self.stop.clone())))
    }

    async fn list_moves(&self, _request: Request<v1::ListMovesRequest>) -> Answer<v1::ListMovesResponse> {
        let moves = self.moves.list();
        Ok(Response::new(v1::ListMovesResponse { moves }))
    }

    async fn cancel_move(&self, request: Request<v1::CancelMoveRequest>) -> Answer<v1::CancelMoveResponse> {
        self.moves.cancel(request.into_inner().move_id)?;
        Ok(Response::new(v1::CancelMoveResponse {}))
    }

    async fn checkpoint(&self, request: Request<v1::CheckpointRequest>) -> Answer<v1::CheckpointResponse> {
        let deadline = deadline::of(request.metadata());
        let folder = PathBuf::from(request.into_inner().folder);
        if !folder.is_absolute() {
            return Err(Rejection::Unknown {
                field: "folder".to_owned(),
                actual: format!("{:?}", folder.display().to_string()),
                allowed: "an absolute path on the node that does not exist yet".to_owned(),
            }
            .into());
        }
        if let Some(directory) = &self.checkpoint_directory {
            checkpoint::confine(&folder, directory)?;
        }
        self.call(deadline, move |engine| engine.checkpoint(&folder)).await?;
        Ok(Response::new(v1::CheckpointResponse {}))
    }

    async fn initialize(&self, request: Request<v1::InitializeRequest>) -> Answer<v1::InitializeResponse> {
        let cluster = self.cluster()?;
        let awaits_restore = request.metadata().contains_key(thermocline_proto::AWAIT_RESTORE_METADATA);
        let answer = shard_changes::initialize(cluster, request.into_inner(), awaits_restore).await?;
        self.facade.changed();
        Ok(Response::new(answer))
    }

    async fn change_shard(&self, request: Request<v1::ChangeShardRequest>) -> Answer<v1::ChangeShardResponse> {
        let cluster = self.cluster()?;
        if let Some(v1::change_shard_request::Change::Split(split)) = &request.get_ref().change {
            limits::at_most("split.at", "bytes", split.at.len(), thermocline_proto::MAX_KEY_BYTES)?;
        }
        let answer = shard_changes::change(cluster, &self.facade.engine, request.into_inner()).await?;
        self.facade.changed();
        Ok(Response::new(answer))
    }

    async fn print_stats(&self, request: Request<v1::PrintStatsRequest>) -> Answer<v1::PrintStatsResponse> {
        let deadline = deadline::of(request.metadata());
        let text = self.call(deadline, |engine| Ok(engine.print_stats())).await?;
        Ok(Response::new(v1::PrintStatsResponse { text }))
    }
}
