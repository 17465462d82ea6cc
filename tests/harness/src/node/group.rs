//! A cluster of nodes without a controller, whose shards only the test changes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Deref;
use std::process::Command;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use thermocline_faults::Signal;
use thermocline_proto::v1::{self, admin_client::AdminClient, change_shard_request::Change, kv_client::KvClient};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::requests::{get, misrouted, put};
use super::{CLUSTER_ID, ControlPlane, LOG_FILE, Node, NodeDirectory, connect};
use crate::eventually;

struct Member {
    process: Option<Node>,
    folder: NodeDirectory,
    id: u64,
    peer_address: SocketAddr,
}

/// The nodes of one cluster, by index.
pub struct NodeGroup {
    nodes: Vec<Member>,
    control_plane: ControlPlane,
    sequence: AtomicU64,
}

impl Deref for NodeGroup {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        &self.control_plane
    }
}

/// An address that no other test uses: each process has a loopback address of its own, and counts ports below the ephemeral range.
/// The nodes of a cluster must know each other's before they start.
pub fn free_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(20_000);
    let host = Ipv4Addr::from(0x7f40_0000 | std::process::id());
    let candidates = std::iter::repeat_with(|| SocketAddr::from((host, NEXT_PORT.fetch_add(1, Ordering::Relaxed))));
    candidates.take(100).find(|address| TcpListener::bind(address).is_ok()).unwrap()
}

impl NodeGroup {
    /// Starts the nodes of a cluster that is not initialized. A restart drops the arguments.
    pub async fn start(count: usize, arguments: &[&str]) -> Self {
        let (peers, admins): (Vec<_>, Vec<_>) = (0..count).map(|_| (free_address(), free_address())).unzip();
        let mut nodes = Vec::new();
        for (peer, admin) in peers.iter().zip(&admins) {
            let folder = NodeDirectory::default();
            let shards = json!({"clusterId": CLUSTER_ID, "seeds": peers});
            folder.configure(json!({"listen": {"peer": peer, "admin": admin}, "shards": shards}));
            let node = folder.start(arguments);
            nodes.push(Member { id: node.status().await.node_id, process: Some(node), folder, peer_address: *peer });
        }
        Self { nodes, control_plane: ControlPlane::new(admins, Duration::from_secs(60)), sequence: AtomicU64::new(1) }
    }

    /// As [`Self::start`], followed by [`ControlPlane::bootstrap`].
    pub async fn grown(count: usize, arguments: &[&str]) -> Self {
        let group = Self::start(count, arguments).await;
        group.bootstrap().await;
        group
    }

    /// A node's directory.
    pub fn folder(&self, node: usize) -> &NodeDirectory {
        &self.nodes[node].folder
    }

    /// A running node.
    pub fn process(&self, node: usize) -> &Node {
        self.nodes[node].process.as_ref().unwrap()
    }

    /// A client of a node's data plane.
    pub async fn kv(&self, node: usize) -> KvClient<Channel> {
        self.process(node).kv().await
    }

    /// A connection to a node's peer port.
    pub async fn peer(&self, node: usize) -> Channel {
        connect(self.nodes[node].peer_address).await.unwrap()
    }

    /// A client of a node's control plane.
    pub async fn admin(&self, node: usize) -> AdminClient<Channel> {
        self.process(node).admin().await
    }

    /// A node's status.
    pub async fn status(&self, node: usize) -> v1::NodeStatus {
        self.process(node).status().await
    }

    /// Waits for a leader, and returns its node.
    pub async fn leader(&self, shard: u64) -> usize {
        eventually("somebody leads", async || self.led(shard).await).await.0
    }

    /// The nodes of a shard's data replicas.
    pub async fn data_nodes(&self, shard: u64) -> Vec<usize> {
        let (_, status) = eventually("somebody leads", async || self.led(shard).await).await;
        let index = |id: u64| self.nodes.iter().position(|node| node.id == id).unwrap();
        status.members.iter().filter(|member| !member.witness).map(|member| index(member.node)).collect()
    }

    /// Begins to copy a shard to a node, so many bytes a second; the job.
    pub async fn begin_copy(&self, shard: u64, to: usize, bytes_per_second: u64) -> u64 {
        let (job, node) = (ControlPlane::next_job(), self.nodes[to].id);
        self.change(shard, Change::AddReplica(v1::AddReplica { job, node, witness: false, bytes_per_second })).await;
        job
    }

    /// Moves a replica, and waits for the end.
    pub async fn move_replica(&self, shard: u64, from: usize, to: usize) {
        self.replace(shard, self.nodes[from].id, to).await;
    }

    /// As [`Self::move_replica`], from a node that may be no more.
    pub async fn replace(&self, shard: u64, from: u64, to: usize) {
        let to = self.nodes[to].id;
        self.run_job(shard, |job| Change::MoveReplica(v1::MoveReplica { job, from, to, bytes_per_second: 0 })).await;
    }

    /// Transfers the leadership, and waits for it.
    pub async fn transfer(&self, shard: u64, to: usize) {
        let node = self.nodes[to].id;
        self.change(shard, Change::TransferLeader(v1::TransferLeader { node })).await;
        eventually("it leads", async || self.leader(shard).await == to).await;
    }

    /// Splits a shard, and returns its right half.
    pub async fn split(&self, shard: u64, at: &str) -> u64 {
        let at = at.to_owned().into();
        self.change(shard, Change::Split(v1::SplitShard { at })).await.new_shard
    }

    /// Merges two neighbours.
    pub async fn merge(&self, left: u64, right: u64) {
        self.run_job(left, |job| Change::Merge(v1::MergeShard { job, right, right_epoch: 0 })).await;
    }

    /// The routes that a node knows.
    pub async fn routes(&self, node: usize) -> Vec<v1::ShardRoute> {
        let request = v1::RouteRequest { key: Vec::new().into(), limit: 0 };
        eventually("the routes are known", async || {
            Some(self.kv(node).await.route(request.clone()).await.ok()?.into_inner().shards)
        })
        .await
    }

    /// Waits until a node knows `count` routes.
    pub async fn until_routes(&self, node: usize, count: usize) -> Vec<v1::ShardRoute> {
        let listed = async || Some(self.routes(node).await).filter(|routes| routes.len() == count);
        eventually("the new shard is in the routes", listed).await
    }

    /// Writes through one node, again until it is acknowledged.
    pub async fn put(&self, node: usize, key: &str, value: &str) {
        let sequence = self.sequence.fetch_add(1, Ordering::SeqCst);
        let mut retry = false;
        eventually("the write is acknowledged", async || {
            let sent = self.put_through(node, key, value, sequence, retry).await;
            match sent {
                Ok(_) => return Some(()),
                Err(status) if misrouted(&status).is_some() => {}
                Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => retry = true,
                // The client's own timer fires first if the node's reply to the deadline is 10 ms late.
                Err(status) if status.message() == tonic::TimeoutExpired(()).to_string() => retry = true,
                Err(status) => panic!("{key}: {status:?}"),
            }
            None
        })
        .await;
    }

    /// One attempt of a write with a request id.
    pub async fn put_through(
        &self,
        node: usize,
        key: &str,
        value: &str,
        sequence: u64,
        retry: bool,
    ) -> Result<v1::WriteResponse, Status> {
        let id = v1::RequestId { client: vec![7; 16].into(), sequence };
        let header = v1::RequestHeader { request_id: Some(id), retry, ..v1::RequestHeader::default() };
        let mut request = tonic::Request::new(v1::PutRequest { header: Some(header), ..put(key, value) });
        request.set_timeout(Duration::from_secs(3));
        Ok(self.kv(node).await.put(request).await?.into_inner())
    }

    /// Reads through one node, again until it is answered.
    pub async fn get(&self, node: usize, key: &str) -> Option<String> {
        let response = eventually("the read is answered", async || match self.kv(node).await.get(get(key)).await {
            Err(status) if status.code() == Code::Unavailable => None,
            response => Some(response.unwrap().into_inner()),
        });
        response.await.record.map(|record| String::from_utf8(record.value.to_vec()).unwrap())
    }

    /// Waits until every replica has what the leader has.
    pub async fn settled(&self, shard: u64) {
        eventually("they have applied everything", async || {
            let (_, leader) = self.led(shard).await?;
            let mut replicas = self.statuses().await.into_iter().flat_map(|(_, status)| status.shards);
            replicas.all(|replica| replica.shard != shard || replica.applied >= leader.last).then_some(())
        })
        .await;
    }

    /// Sends a signal to a node.
    pub fn signal(&self, node: usize, signal: Signal) {
        self.process(node).signal(signal);
    }

    /// Kills a node.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].process.take().unwrap().kill();
    }

    /// Has a node stop in order, and returns what it logged.
    pub fn stop_one(&mut self, node: usize) -> String {
        self.nodes[node].process.take().unwrap().stop();
        std::fs::read_to_string(self.nodes[node].folder.path().join(LOG_FILE)).unwrap()
    }

    /// Starts a node that has ended.
    pub fn restart(&mut self, node: usize) {
        self.restart_with(node, &mut Node::command());
    }

    /// As [`Self::restart`], with a test's own [`Node::command`].
    pub fn restart_with(&mut self, node: usize, command: &mut Command) {
        self.nodes[node].process = Some(Node::spawn(command, self.folder(node).path()).unwrap());
    }

    /// Waits for a node to end by itself; its exit code, and what it logged.
    pub fn ended(&mut self, node: usize) -> (Option<i32>, String) {
        let mut process = self.nodes[node].process.take().unwrap();
        (process.wait().code(), process.log())
    }

    /// Restarts a node that is killed without what its disks held, at its old address. Returns which node it was.
    pub async fn restart_without_disks(&mut self, node: usize) -> u64 {
        for disk in ["root", "hot", "warm", "cold"] {
            std::fs::remove_dir_all(self.nodes[node].folder.path().join(disk)).unwrap();
        }
        self.restart(node);
        let id = self.status(node).await.node_id;
        std::mem::replace(&mut self.nodes[node].id, id)
    }

    /// Stops all nodes at once. Otherwise each would inherit the leaderships in turn, and wait to transfer them.
    pub fn stop(mut self) {
        self.nodes.iter().flat_map(|node| &node.process).for_each(|node| node.signal(Signal::TERM));
        for node in self.nodes.iter_mut().flat_map(|node| &mut node.process) {
            assert_eq!(node.wait().code(), Some(0));
        }
    }
}
