//! `played-nodes`: the control planes of any number of nodes, played by one process. What `scripts/scale` lets the operator listen to where
//! thousands of real nodes would not fit.
//!
//! Which node somebody speaks to is told by the host name they use, `NODE.CLUSTER-nodes.NAMESPACE.svc`. Each is an idle node of a cluster of
//! three with one shard, and says so every few seconds. What the nodes are told is printed: the moment in milliseconds, the node, what.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use clap::Parser;
use futures::{Stream, stream};
use parking_lot::Mutex;
use thermocline_proto::v1;
use thermocline_proto::v1::admin_server::{Admin, AdminServer};
use tonic::{Request, Response, Status};
use tower::util::MapRequestLayer;

/// As an idle node speaks.
const EVERY: Duration = Duration::from_secs(5);
/// Of each cluster.
const NODES: u64 = 3;

/// The control planes of any number of idle nodes.
#[derive(Parser)]
struct Arguments {
    /// Where all of them listen.
    #[arg(default_value = "127.0.0.1:7401")]
    address: SocketAddr,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The host name that a request was sent to.
#[derive(Clone)]
struct Host(String);

#[derive(Clone, Default)]
struct Node {
    policy: u64,
    tiers: u64,
}

/// What all of them know.
#[derive(Default)]
struct Known {
    nodes: BTreeMap<String, Node>,
    /// The clusters that have begun, by `CLUSTER-nodes.NAMESPACE.svc`.
    begun: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
struct Played(Arc<Mutex<Known>>);

impl Played {
    fn status(&self, host: &str) -> v1::NodeStatus {
        let (name, cluster) = host.split_once('.').unwrap_or((host, ""));
        let number = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0_u64);
        let known = self.0.lock();
        let Node { policy, tiers } = known.nodes.get(host).cloned().unwrap_or_default();
        let cluster_id = known.begun.get(cluster).cloned();
        let shards = if cluster_id.is_some() { vec![shard(0, number), shard(1, number)] } else { Vec::new() };
        v1::NodeStatus {
            node: name.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            health: v1::Health::Serving.into(),
            uptime_ms: 3_600_000,
            policy_generation: policy,
            tiers_generation: tiers,
            tiers: vec![v1::TierStatus {
                name: cluster.split("-nodes").next().unwrap_or_default().replacen('s', "t", 1),
                capacity_bytes: 1 << 30,
                high_watermark: 0.85,
                low_watermark: 0.75,
                ..v1::TierStatus::default()
            }],
            node_id: number + 1,
            cluster_id: cluster_id.unwrap_or_default(),
            shards,
            ..v1::NodeStatus::default()
        }
    }

    fn told(&self, host: &str, what: &str, note: impl FnOnce(&mut Node)) {
        note(self.0.lock().nodes.entry(host.to_owned()).or_default());
        #[allow(clippy::disallowed_methods)] // compared with the clock of the script that reads it
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        println!("{} {host} {what}", now.as_millis());
    }
}

/// One of a node, as one of three that all have everything; the third is the witness.
fn shard(shard: u64, number: u64) -> v1::ShardStatus {
    let member =
        |node: u64| v1::MemberStatus { replica: node, node, witness: node == NODES, votes: true, lag: Some(0) };
    // Of shards that overlap nothing is planned, and what planning costs would not be measured.
    let (start, end) = if shard == 0 { ("", "m") } else { ("m", "") };
    v1::ShardStatus {
        shard,
        epoch: 1,
        start: start.into(),
        end: end.into(),
        replica: number + 1,
        witness: number + 1 == NODES,
        leads: number == 0,
        leader: 1,
        term: 1,
        applied: 10,
        last: 10,
        members: (1..=NODES).map(member).collect(),
        ..v1::ShardStatus::default()
    }
}

fn host<T>(request: &Request<T>) -> String {
    request.extensions().get().map(|Host(host)| host.clone()).unwrap_or_default()
}

fn not_played<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("these nodes are played"))
}

#[tonic::async_trait]
impl Admin for Played {
    type StatusStream = Answers<v1::NodeStatus>;
    type MoveRangeStream = Answers<v1::MoveProgress>;

    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<Self::StatusStream>, Status> {
        let (host, once) = (host(&request), request.get_ref().once);
        let told = stream::unfold((self.clone(), host, 0_u32), move |(played, host, messages)| async move {
            if messages > 0 {
                if once {
                    return None;
                }
                tokio::time::sleep(EVERY).await;
            }
            Some((Ok(played.status(&host)), (played, host, messages + 1)))
        });
        Ok(Response::new(Box::pin(told)))
    }

    async fn initialize(
        &self,
        request: Request<v1::InitializeRequest>,
    ) -> Result<Response<v1::InitializeResponse>, Status> {
        let host = host(&request);
        let cluster = host.split_once('.').map(|(_, cluster)| cluster.to_owned()).unwrap_or_default();
        self.0.lock().begun.insert(cluster, request.into_inner().cluster_id);
        self.told(&host, "begin", |_| {});
        Ok(Response::new(v1::InitializeResponse { node: 1 }))
    }

    async fn set_policy(
        &self,
        request: Request<v1::SetPolicyRequest>,
    ) -> Result<Response<v1::SetPolicyResponse>, Status> {
        let host = host(&request);
        let generation = request.into_inner().policy.map_or(0, |policy| policy.generation);
        self.told(&host, "policy", |node| node.policy = generation);
        Ok(Response::new(v1::SetPolicyResponse { generation }))
    }

    async fn set_tiers(&self, request: Request<v1::SetTiersRequest>) -> Result<Response<v1::SetTiersResponse>, Status> {
        let (host, generation) = (host(&request), request.get_ref().generation);
        self.told(&host, "tiers", |node| node.tiers = generation);
        Ok(Response::new(v1::SetTiersResponse { generation, needs_restart: Vec::new() }))
    }

    async fn heat(&self, _: Request<v1::HeatRequest>) -> Result<Response<v1::HeatResponse>, Status> {
        not_played()
    }
    async fn explain(&self, _: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        not_played()
    }
    async fn reclassify(&self, _: Request<v1::ReclassifyRequest>) -> Result<Response<v1::ReclassifyResponse>, Status> {
        not_played()
    }
    async fn move_range(&self, _: Request<v1::MoveRangeRequest>) -> Result<Response<Self::MoveRangeStream>, Status> {
        not_played()
    }
    async fn cancel_move(&self, _: Request<v1::CancelMoveRequest>) -> Result<Response<v1::CancelMoveResponse>, Status> {
        not_played()
    }
    async fn list_moves(&self, _: Request<v1::ListMovesRequest>) -> Result<Response<v1::ListMovesResponse>, Status> {
        not_played()
    }
    async fn checkpoint(&self, _: Request<v1::CheckpointRequest>) -> Result<Response<v1::CheckpointResponse>, Status> {
        not_played()
    }
    async fn change_shard(
        &self,
        _: Request<v1::ChangeShardRequest>,
    ) -> Result<Response<v1::ChangeShardResponse>, Status> {
        not_played()
    }
    async fn print_stats(&self, _: Request<v1::PrintStatsRequest>) -> Result<Response<v1::PrintStatsResponse>, Status> {
        not_played()
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { address } = Arguments::parse();
    let remember_host = MapRequestLayer::new(|mut request: tonic::codegen::http::Request<tonic::body::Body>| {
        let host = request.uri().host().unwrap_or_default().to_owned();
        request.extensions_mut().insert(Host(host));
        request
    });
    let service = AdminServer::new(Played::default());
    tonic::transport::Server::builder().layer(remember_host).add_service(service).serve(address).await?;
    Ok(())
}
