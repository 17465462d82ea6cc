//! A cluster of node processes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use rustix::process::Signal;
use thermocline_power_loss::DeviceFaults;
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::v1::change_shard_request::Change;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::{MISROUTED_METADATA, v1};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::{Folder, NodeProcess, command};

/// Far beyond what anything here takes: a bound for hangs, not for speed.
const PATIENCE: Duration = Duration::from_secs(90);

struct TestNode {
    folder: Folder,
    process: Option<NodeProcess>,
    id: u64,
    peer_address: SocketAddr,
}

pub struct TestCluster {
    nodes: Vec<TestNode>,
    sequence: AtomicU64,
    job: AtomicU64,
}

/// Where a request belongs, as the node that refused it says.
pub fn misrouted(status: &Status) -> Option<v1::Misrouted> {
    let detail = status.metadata().get_bin(MISROUTED_METADATA)?.to_bytes().ok()?;
    v1::Misrouted::decode(detail).ok()
}

/// An address that no other test uses: each process has a loopback address of its own, and counts ports below the ephemeral range.
/// The nodes of a cluster must know each other's before they start.
pub fn free_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(20_000);
    let host = Ipv4Addr::from(0x7f40_0000 | std::process::id());
    let candidates = std::iter::repeat_with(|| SocketAddr::from((host, NEXT_PORT.fetch_add(1, Ordering::Relaxed))));
    candidates.take(100).find(|address| TcpListener::bind(address).is_ok()).unwrap()
}

impl TestCluster {
    /// Nodes of one cluster; it has not begun.
    pub async fn start(names: &[&str]) -> Self {
        Self::start_with(names, &[]).await
    }

    /// As [`Self::start`], with these arguments until a node is restarted.
    async fn start_with(names: &[&str], arguments: &[&str]) -> Self {
        let addresses: Vec<SocketAddr> = names.iter().map(|_| free_address()).collect();
        let seeds: Vec<String> = addresses.iter().map(|address| format!("'{address}'")).collect();
        let mut nodes = Vec::new();
        for address in &addresses {
            let folder = Folder::new();
            let text = std::fs::read_to_string(folder.config()).unwrap();
            let peer = format!("http: '127.0.0.1:0', peer: '{address}'}}");
            let text = text.replace("http: '127.0.0.1:0'}", &peer);
            let text = format!("{text}shards: {{clusterId: test-1, seeds: [{}]}}\n", seeds.join(", "));
            std::fs::write(folder.config(), text).unwrap();
            let process = Some(NodeProcess::start(&folder, arguments));
            nodes.push(TestNode { folder, process, id: 0, peer_address: *address });
        }
        let mut cluster = Self { nodes, sequence: AtomicU64::new(1), job: AtomicU64::new(1) };
        for node in 0..names.len() {
            cluster.nodes[node].id = cluster.status(node).await.node_id;
        }
        cluster
    }

    /// Begun, with two data replicas on the first two nodes and a witness on the third.
    pub async fn grown(names: &[&str]) -> Self {
        Self::grown_with(names, &[]).await
    }

    /// As [`Self::grown`], with these arguments until a node is restarted.
    pub async fn grown_with(names: &[&str], arguments: &[&str]) -> Self {
        let cluster = Self::start_with(names, arguments).await;
        let begin = v1::InitializeRequest { cluster_id: "test-1".to_owned() };
        for _ in 0..2 {
            // Asked again it does nothing.
            cluster.admin(0).await.initialize(begin.clone()).await.unwrap();
        }
        for shard in [0, 1] {
            for (node, witness) in [(1, false), (2, true)] {
                let id = cluster.nodes[node].id;
                let add = |job| Change::AddReplica(v1::AddReplica { job, node: id, witness, bytes_per_second: 0 });
                cluster.job(shard, add).await;
            }
        }
        cluster
    }

    pub fn folder(&self, node: usize) -> &Folder {
        &self.nodes[node].folder
    }

    pub fn process(&self, node: usize) -> &NodeProcess {
        self.nodes[node].process.as_ref().unwrap()
    }

    /// The bytes in the files of a node's Raft logs.
    pub fn log_bytes(&self, node: usize) -> u64 {
        let files = std::fs::read_dir(self.nodes[node].folder.path().join("root/raft-log/db")).unwrap().flatten();
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    pub async fn kv(&self, node: usize) -> KvClient<Channel> {
        self.process(node).kv().await
    }

    pub async fn peer(&self, node: usize) -> Channel {
        let address = format!("http://{}", self.nodes[node].peer_address);
        Channel::from_shared(address).unwrap().connect().await.unwrap()
    }

    pub async fn admin(&self, node: usize) -> AdminClient<Channel> {
        self.process(node).admin().await
    }

    pub async fn status(&self, node: usize) -> v1::NodeStatus {
        let request = v1::StatusRequest { interval_ms: 0, once: true };
        let mut stream = self.admin(node).await.status(request).await.unwrap().into_inner();
        stream.message().await.unwrap().unwrap()
    }

    fn alive(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].process.is_some()).collect()
    }

    /// What the leader of a shard says of it, and where it is.
    async fn led(&self, shard: u64) -> Option<(usize, v1::ShardStatus)> {
        let mut newest: Option<(usize, v1::ShardStatus)> = None;
        for node in self.alive() {
            let found = self.status(node).await.shards.into_iter().find(|found| found.shard == shard && found.leads);
            if let Some(found) = found
                && newest.as_ref().is_none_or(|(_, known)| known.term < found.term)
            {
                newest = Some((node, found));
            }
        }
        newest
    }

    pub async fn leader(&self, shard: u64) -> usize {
        until("somebody leads", async || self.led(shard).await).await.0
    }

    fn number(&self, id: u64) -> usize {
        self.nodes.iter().position(|node| node.id == id).unwrap()
    }

    pub async fn data_nodes(&self, shard: u64) -> Vec<usize> {
        let (_, status) = until("somebody leads", async || self.led(shard).await).await;
        status.members.iter().filter(|member| !member.witness).map(|member| self.number(member.node)).collect()
    }

    async fn change(&self, shard: u64, change: Change) -> v1::ChangeShardResponse {
        until("the leader changes the shard", async || {
            let leader = self.leader(shard).await;
            let request = v1::ChangeShardRequest { shard, epoch: 0, change: Some(change.clone()) };
            match self.admin(leader).await.change_shard(request).await {
                Ok(answer) => Some(answer.into_inner()),
                Err(status) if status.code() == Code::Unavailable => None,
                // A node that others have not heard of yet.
                Err(status) if status.message().contains("is not a known member") => None,
                Err(status) => panic!("{status:?}"),
            }
        })
        .await
    }

    async fn begin_job(&self, shard: u64, change: impl FnOnce(u64) -> Change) -> u64 {
        let job = self.job.fetch_add(1, Ordering::SeqCst);
        self.change(shard, change(job)).await;
        job
    }

    async fn job(&self, shard: u64, change: impl FnOnce(u64) -> Change) {
        let job = self.begin_job(shard, change).await;
        until("the job is done", async || self.is_done(shard, job).await.then_some(())).await;
    }

    pub async fn is_done(&self, shard: u64, job: u64) -> bool {
        let Some((_, status)) = self.led(shard).await else { return false };
        let ended = status.ended.into_iter().find(|ended| ended.job == job);
        ended.is_some_and(|ended| {
            assert_eq!(ended.outcome, "Done", "{}", ended.message);
            true
        })
    }

    /// Begins to copy a shard to a node, so many bytes a second; the job.
    pub async fn begin_copy(&self, shard: u64, to: usize, bytes_per_second: u64) -> u64 {
        let node = self.nodes[to].id;
        let add = |job| Change::AddReplica(v1::AddReplica { job, node, witness: false, bytes_per_second });
        self.begin_job(shard, add).await
    }

    /// Has a job pause or go on.
    pub async fn pause(&self, shard: u64, job: u64, paused: bool) {
        let control = v1::ControlJob { job, paused: Some(paused), bytes_per_second: None, cancel: false };
        self.change(shard, Change::ControlJob(control)).await;
    }

    /// The job under way, as the leader tells of it.
    pub async fn running_job(&self, shard: u64) -> Option<v1::ShardJob> {
        self.led(shard).await?.1.job
    }

    /// The folders of the copies that are arriving on a node, and how much of them is there.
    pub fn arriving(&self, node: usize) -> (Vec<PathBuf>, u64) {
        let all = |folder: &Path| -> Vec<PathBuf> {
            let found = std::fs::read_dir(folder).into_iter().flatten().flatten();
            found.map(|entry| entry.path()).collect()
        };
        let base = self.nodes[node].folder.path();
        let of_replicas = ["cold/arriving", "root/snapshots/arriving"].map(|path| all(&base.join(path))).concat();
        let copies: Vec<PathBuf> = of_replicas.iter().flat_map(|of_replica| all(of_replica)).collect();
        let files = copies.iter().flat_map(|copy| all(copy));
        let bytes = files.filter_map(|file| Some(std::fs::metadata(file).ok()?.len())).sum();
        (copies, bytes)
    }

    pub async fn move_replica(&self, shard: u64, from: usize, to: usize) {
        self.replace(shard, self.nodes[from].id, to).await;
    }

    /// As [`Self::move_replica`], from a node that may be no more.
    pub async fn replace(&self, shard: u64, from: u64, to: usize) {
        let to = self.nodes[to].id;
        self.job(shard, |job| Change::MoveReplica(v1::MoveReplica { job, from, to, bytes_per_second: 0 })).await;
    }

    pub async fn transfer(&self, shard: u64, to: usize) {
        let node = self.nodes[to].id;
        self.change(shard, Change::TransferLeader(v1::TransferLeader { node })).await;
        until("it leads", async || (self.leader(shard).await == to).then_some(())).await;
    }

    pub async fn split(&self, shard: u64, at: &str) -> u64 {
        let at = at.to_owned().into();
        self.change(shard, Change::Split(v1::SplitShard { at })).await.new_shard
    }

    pub async fn merge(&self, left: u64, right: u64) {
        self.job(left, |job| Change::Merge(v1::MergeShard { job, right, right_epoch: 0 })).await;
    }

    pub async fn routes(&self, node: usize) -> Vec<v1::ShardRoute> {
        let request = v1::RouteRequest { key: Vec::new().into(), limit: 0 };
        until("the routes are known", async || {
            Some(self.kv(node).await.route(request.clone()).await.ok()?.into_inner().shards)
        })
        .await
    }

    pub async fn until_routes(&self, node: usize, count: usize) -> Vec<v1::ShardRoute> {
        until("the new shard is in the routes", async || {
            let routes = self.routes(node).await;
            (routes.len() == count).then_some(routes)
        })
        .await
    }

    /// Writes through one node, again until it is acknowledged.
    pub async fn put(&self, node: usize, key: &str, value: &str) {
        let sequence = self.sequence.fetch_add(1, Ordering::SeqCst);
        let mut retry = false;
        until("the write is acknowledged", async || {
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

    async fn put_through(
        &self,
        node: usize,
        key: &str,
        value: &str,
        sequence: u64,
        retry: bool,
    ) -> Result<v1::WriteResponse, Status> {
        let id = v1::RequestId { client: vec![7; 16].into(), sequence };
        let header = v1::RequestHeader { request_id: Some(id), retry, ..v1::RequestHeader::default() };
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let mut request = tonic::Request::new(v1::PutRequest { header: Some(header), key, value, durability: 0 });
        request.set_timeout(Duration::from_secs(3));
        Ok(self.kv(node).await.put(request).await?.into_inner())
    }

    pub async fn put_numbered(
        &self,
        key: &str,
        value: &str,
        sequence: u64,
        retry: bool,
    ) -> Result<v1::WriteResponse, Status> {
        until("it is answered", async || match self.put_through(0, key, value, sequence, retry).await {
            Err(status) if status.code() == Code::Unavailable => None,
            answer => Some(answer),
        })
        .await
    }

    /// Puts keys in one call to a node, from zone `many`; what came of each, in their order.
    pub async fn put_many(&self, node: usize, keys: &[&[u8]]) -> Vec<v1::WriteOutcome> {
        let put = |key: &&[u8]| {
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::from_static(b"many"));
            let kind = Some(v1::mutation::Kind::Put(v1::mutation::Put { key, value }));
            let header = Some(v1::RequestHeader { zone: "many".into(), ..v1::RequestHeader::default() });
            let mutations = vec![v1::Mutation { kind }];
            let write = v1::WriteRequest { header, mutations, ..v1::WriteRequest::default() };
            v1::TimedWrite { write: Some(write), within_ms: 10_000 }
        };
        let request = v1::WriteManyRequest { writes: keys.iter().map(put).collect() };
        let mut answers = self.kv(node).await.write_many(request).await.unwrap().into_inner();
        let mut outcomes = Vec::new();
        while let Some(answer) = answers.message().await.unwrap() {
            outcomes.extend(answer.outcomes);
        }
        outcomes.sort_by_key(|outcome| outcome.index);
        outcomes
    }

    pub async fn write_both(&self, first: &str, second: &str) -> Result<v1::WriteResponse, Status> {
        let put = |key: &str| v1::Mutation {
            kind: Some(v1::mutation::Kind::Put(v1::mutation::Put {
                key: key.to_owned().into(),
                value: "both".to_owned().into(),
            })),
        };
        let mutations = vec![put(first), put(second)];
        let leader = self.leader(1).await;
        let request = v1::WriteRequest { mutations, ..v1::WriteRequest::default() };
        Ok(self.kv(leader).await.write(request).await?.into_inner())
    }

    pub async fn get(&self, node: usize, key: &str) -> Option<String> {
        until("the read is answered", async || {
            let request = v1::GetRequest { key: key.to_owned().into(), ..v1::GetRequest::default() };
            match self.kv(node).await.get(request).await {
                Ok(answer) => {
                    let record = answer.into_inner().record;
                    Some(record.map(|record| String::from_utf8(record.value.to_vec()).unwrap()))
                }
                Err(status) if status.code() == Code::Unavailable => None,
                Err(status) => panic!("{key}: {status:?}"),
            }
        })
        .await
    }

    /// Reads of one node, which says itself how old what it answers is.
    pub async fn read(
        &self,
        node: usize,
        key: &str,
        consistency: v1::Consistency,
        max_staleness_ms: u64,
    ) -> Result<v1::GetResponse, Status> {
        read_of(&mut self.kv(node).await, key, consistency, max_staleness_ms).await
    }

    /// Waits until every replica has what the leader has.
    pub async fn settled(&self, shard: u64) {
        until("they have applied everything", async || {
            let (_, leader) = self.led(shard).await?;
            for node in self.alive() {
                let status = self.status(node).await;
                let here = status.shards.iter().find(|found| found.shard == shard);
                if here.is_some_and(|here| here.applied < leader.last) {
                    return None;
                }
            }
            Some(())
        })
        .await;
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        self.process(node).signal(signal);
    }

    pub fn kill(&mut self, node: usize) {
        self.nodes[node].process.take().unwrap().kill();
    }

    /// Has a node stop in order, and returns what it logged.
    pub fn stop_one(&mut self, node: usize) -> String {
        self.nodes[node].process.take().unwrap().stop();
        std::fs::read_to_string(self.nodes[node].folder.path().join("node.log")).unwrap()
    }

    pub fn restart(&mut self, node: usize) {
        let process = NodeProcess::start(&self.nodes[node].folder, &[]);
        self.nodes[node].process = Some(process);
    }

    /// Starts a node that is stopped with a reserve of more than its device.
    pub fn restart_short_of_space(&mut self, node: usize) {
        let folder = &self.nodes[node].folder;
        let device = rustix::fs::statvfs(folder.path()).unwrap();
        let reserve = device.f_blocks * device.f_frsize + (1 << 30);
        let (size, reserve) = (format!("tiers[0].size={}", reserve * 2), format!("tiers[0].reserve={reserve}"));
        let process = NodeProcess::start(folder, &["--set", &size, "--set", &reserve]);
        self.nodes[node].process = Some(process);
    }

    /// Starts a node that is killed on a device that, once it serves, syncs nothing more of its replicas' logs.
    pub fn restart_with_failing_logs(&mut self, node: usize) {
        let folder = &self.nodes[node].folder;
        let logs = folder.path().join("root/raft-log/db");
        let faults = DeviceFaults::new(&folder.path().join("faults"), std::slice::from_ref(&logs)).unwrap();
        let said = std::fs::File::create(folder.path().join("node.log")).unwrap();
        let process = NodeProcess::start_command(folder, faults.command(&mut command()).stderr(said));
        self.nodes[node].process = Some(process);
        // The node may not have switched to segments yet.
        faults.unsyncable(&logs.join(format!("{:020}.seg", 1)), true).unwrap();
        let files = std::fs::read_dir(logs).unwrap().map(|file| file.unwrap().path());
        for file in files.filter(|file| file.extension().is_some_and(|kind| kind == "log" || kind == "seg")) {
            faults.unsyncable(&file, true).unwrap();
        }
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
    pub fn stop(self) {
        for node in self.alive() {
            self.signal(node, Signal::TERM);
        }
        for node in self.nodes {
            if let Some(process) = node.process {
                process.expect_clean_exit();
            }
        }
    }
}

pub async fn read_of(
    kv: &mut KvClient<Channel>,
    key: &str,
    consistency: v1::Consistency,
    max_staleness_ms: u64,
) -> Result<v1::GetResponse, Status> {
    let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms });
    let mut request = tonic::Request::new(v1::GetRequest { header: None, key: key.to_owned().into(), read });
    request.set_timeout(PATIENCE);
    Ok(kv.get(request).await?.into_inner())
}

pub fn value(answer: v1::GetResponse) -> Option<String> {
    answer.record.map(|record| String::from_utf8(record.value.to_vec()).unwrap())
}

pub async fn until<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = condition().await {
            return found;
        }
        assert!(started.elapsed() < PATIENCE, "waited too long until {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
