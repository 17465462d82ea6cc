//! `thermocline.v1.Clocks`.

mod reset;

use std::sync::Arc;

use thermocline_cluster::Cluster;
use thermocline_kv::Store;
use thermocline_proto::v1::{self, clocks_server::Clocks};
use thermocline_shard::clock::Standing;
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::reset::Reset;

pub struct ClocksService {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    /// A reset reads its whole shard, so a node runs one at a time.
    resetting: Arc<Mutex<()>>,
    stop: CancellationToken,
}

impl ClocksService {
    pub fn new(cluster: Arc<Cluster>, store: Arc<Store>, stop: CancellationToken) -> Self {
        Self { cluster, store, resetting: Arc::default(), stop }
    }
}

#[tonic::async_trait]
impl Clocks for ClocksService {
    type ResetShardClockStream = ReceiverStream<Result<v1::ResetShardClockResponse, Status>>;

    async fn describe_clock(
        &self,
        _: Request<v1::DescribeClockRequest>,
    ) -> Result<Response<v1::ClockDescription>, Status> {
        let clock = &self.cluster.clock;
        let (time, wall_ms) = (clock.time(), clock.now().wall_ms);
        let state = match clock.standing() {
            Standing::InDoubt => v1::ClockState::InDoubt,
            Standing::Trusted => v1::ClockState::Trusted,
            Standing::Outlier => v1::ClockState::Outlier,
        };
        let ahead = self.cluster.host.all().into_iter().filter_map(|resident| {
            let (group, clock_ms) = (resident.replica().group(), resident.ledger().clock_ms());
            let is_listed = time.settled_ms().is_some() && time.is_before(clock_ms);
            let shard = v1::ShardClock { shard: resident.shard().0, clock_ms, leads: group.leads() };
            (is_listed && (group.leads() || group.leader.is_none())).then_some(shard)
        });
        let (trusted_ms, shards_ahead) = (time.settled_ms(), ahead.collect());
        Ok(Response::new(v1::ClockDescription { state: state.into(), wall_ms, trusted_ms, shards_ahead }))
    }

    async fn reset_shard_clock(
        &self,
        request: Request<v1::ResetShardClockRequest>,
    ) -> Result<Response<Self::ResetShardClockStream>, Status> {
        let turn = Arc::clone(&self.resetting).lock_owned().await;
        let reset = Reset::new(Arc::clone(&self.cluster), Arc::clone(&self.store), request.into_inner())?;
        let (progress, responses) = mpsc::channel(1);
        // A task of its own, so that a caller that disconnects leaves no expiries half moved.
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            let outcome = Box::pin(reset.run(&progress)).await;
            drop(turn);
            drop(progress.send(outcome).await);
        }));
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}
