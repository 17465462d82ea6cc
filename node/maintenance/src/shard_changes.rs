//! The cluster's side of the control plane: bootstrapping it and changing shards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use thermocline_cluster::{Cluster, ClusterError};
use thermocline_engine::Engine;
use thermocline_engine::chain;
use thermocline_kv::deadlines::{RESET_ADVICE, ahead};
use thermocline_kv::{KvError, with_routes};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;
use thermocline_shard::command::{Command, Split};
use thermocline_shard::fitness::Cause;
use thermocline_shard::host::{MergeRefusal, MergeSide, Resident, may_merge};
use thermocline_shard::job::{Job, JobChange, JobControl, JobKind};
use thermocline_shard::machine::Applied;
use thermocline_shard::raft::{GroupView, ProposeError};
use thermocline_shard::{Epoch, NodeId, ReplicaId, Role, ShardDescriptor, ShardId};
use tonic::Status;

/// How long a new leader may take to lead.
const HAND_OVER: Duration = Duration::from_secs(10);
/// How long a leadership transfer waits for its target to catch up.
const CATCH_UP: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(20);

/// Begins the cluster here.
#[inline(never)]
pub fn initialize(
    cluster: &Arc<Cluster>,
    request: v1::InitializeRequest,
    awaits_restore: bool,
) -> BoxFuture<'_, Result<v1::InitializeResponse, Status>> {
    Box::pin(async move {
        if request.cluster_id != cluster.id {
            let (ours, theirs) = (&cluster.id, request.cluster_id);
            return Err(Status::failed_precondition(format!("this node belongs to cluster {ours}, not to {theirs}")));
        }
        let node = cluster.book.me().0;
        let has_joined = cluster.host.of_shard(ShardId::META).is_some() && !cluster.began_here();
        if has_joined || cluster.book.meta_nodes().iter().any(|meta| meta.0 != node) {
            return Err(Status::failed_precondition("the cluster was already bootstrapped on another node"));
        }
        cluster
            .initialize_with(awaits_restore)
            .await
            .map_err(|error: ClusterError| Status::unavailable(chain(&error)))?;
        Ok(v1::InitializeResponse { node })
    })
}

/// Changes a shard that is led here.
#[inline(never)]
pub fn change<'a>(
    cluster: &'a Arc<Cluster>,
    engine: &'a Engine,
    request: v1::ChangeShardRequest,
) -> BoxFuture<'a, Result<v1::ChangeShardResponse, Status>> {
    Box::pin(async move {
        let shard = ShardId(request.shard);
        let changing = Changing::of(cluster, shard)?;
        if request.epoch != 0 && Epoch(request.epoch) != changing.descriptor.epoch {
            let now = changing.descriptor.epoch;
            return Err(Status::failed_precondition(format!(
                "{shard} is at {now}, not at epoch {}; read the shard's current epoch and retry",
                request.epoch
            )));
        }
        let change =
            request.change.ok_or_else(|| Status::invalid_argument("change is missing; specify the change to make"))?;
        match change {
            Change::Split(split) => {
                let new_shard = changing.split(engine, split.at).await?.0;
                return Ok(v1::ChangeShardResponse { new_shard });
            }
            Change::TransferLeader(transfer) => changing.transfer(NodeId(transfer.node)).await?,
            Change::AddReplica(add) => {
                let (node, role) = (NodeId(add.node), if add.witness { Role::Witness } else { Role::Data });
                changing.must_be_free(node)?;
                let replica = changing.new_replica().await?;
                changing.begin(add.job, JobKind::Add { replica, node, role }, add.bytes_per_second).await?;
            }
            Change::AddReader(add) => {
                let node = NodeId(add.node);
                changing.must_be_free(node)?;
                let replica = changing.new_replica().await?;
                changing.begin(add.job, JobKind::AddReader { replica, node }, add.bytes_per_second).await?;
            }
            Change::RemoveReplica(remove) => {
                let leaving_node = NodeId(remove.node);
                let (leaving, _) = changing.member_on(leaving_node)?;
                changing.begin(remove.job, JobKind::Remove { leaving, leaving_node }, 0).await?;
            }
            Change::MoveReplica(order) => {
                let (leaving_node, node) = (NodeId(order.from), NodeId(order.to));
                let (leaving, role) = changing.voter_on(leaving_node)?;
                changing.must_be_free(node)?;
                let replica = changing.new_replica().await?;
                let kind = JobKind::Move { replica, node, role, leaving, leaving_node };
                changing.begin(order.job, kind, order.bytes_per_second).await?;
            }
            Change::ExchangeReplica(order) => {
                let kind = match (order.data, order.witness) {
                    (0, witness) => changing.convert(NodeId(witness), Role::Data).await?,
                    (data, 0) => changing.convert(NodeId(data), Role::Witness).await?,
                    (data, witness) => changing.exchange(NodeId(data), NodeId(witness)).await?,
                };
                changing.begin(order.job, kind, order.bytes_per_second).await?;
            }
            Change::Merge(order) => {
                let v1::MergeShard { job, right, right_epoch } = order;
                let kind = changing.merge(ShardId(right), Epoch(right_epoch), job)?;
                changing.begin(job, kind, 0).await?;
            }
            Change::ControlJob(control) => {
                let v1::ControlJob { job, paused, bytes_per_second, cancel } = control;
                changing.say(JobChange::Control(JobControl { job, paused, bytes_per_second, cancel })).await?;
            }
        }
        Ok(v1::ChangeShardResponse { new_shard: 0 })
    })
}

/// A shard that is led here and is to be changed.
struct Changing<'a> {
    cluster: &'a Arc<Cluster>,
    resident: Arc<Resident<Engine>>,
    descriptor: ShardDescriptor,
    group: GroupView,
}

impl<'a> Changing<'a> {
    fn of(cluster: &'a Arc<Cluster>, shard: ShardId) -> Result<Self, Status> {
        let resident = cluster.host.of_shard(shard);
        let resident = resident.ok_or_else(|| Status::not_found(format!("{shard} has no replica on this node")))?;
        let group = resident.replica().group();
        let elsewhere = |message: String| {
            let routes = cluster.router.of_resident(&resident).into_iter().collect();
            with_routes(Status::unavailable(message), routes)
        };
        if !group.leads() || resident.replica().role() == Role::Witness {
            return Err(elsewhere(format!("this node is not the leader of {shard}; send the request to the leader")));
        }
        let descriptor = resident.descriptor();
        let descriptor = descriptor.ok_or_else(|| elsewhere(format!("{shard} is not initialized yet; try again")))?;
        Ok(Self { cluster, resident, descriptor, group })
    }

    fn member_on(&self, node: NodeId) -> Result<(ReplicaId, Role), Status> {
        let found = self.group.members.iter().find(|(_, member)| member.node == node);
        let absent = || Status::failed_precondition(format!("{} has no replica on {node}", self.descriptor.shard));
        found.map(|(id, member)| (*id, member.role)).ok_or_else(absent)
    }

    /// A reader has nobody to take its place: it goes, and another one comes.
    fn voter_on(&self, node: NodeId) -> Result<(ReplicaId, Role), Status> {
        let (replica, role) = self.member_on(node)?;
        if self.group.votes(replica) {
            return Ok((replica, role));
        }
        let shard = self.descriptor.shard;
        Err(Status::failed_precondition(format!(
            "{replica} of {shard} on {node} is a read replica and cannot be moved; remove it and add another one"
        )))
    }

    /// Two voters of a shard on one node would fall together.
    fn must_be_free(&self, node: NodeId) -> Result<(), Status> {
        if self.cluster.book.node(node).is_none() {
            return Err(Status::failed_precondition(format!("{node} is not a known member of the cluster")));
        }
        match self.member_on(node) {
            Ok((replica, _)) => Err(Status::failed_precondition(format!(
                "{node} already has {replica} of {}; a node can hold only one replica of a shard",
                self.descriptor.shard
            ))),
            Err(_) => Ok(()),
        }
    }

    /// What lets a data replica and the witness trade places.
    async fn exchange(&self, leaving_node: NodeId, node: NodeId) -> Result<JobKind, Status> {
        let ((leaving, data), (leaving_witness, witness)) = (self.voter_on(leaving_node)?, self.voter_on(node)?);
        if (data, witness) != (Role::Data, Role::Witness) {
            let shard = self.descriptor.shard;
            return Err(Status::failed_precondition(format!(
                "an exchange swaps a data replica with the witness: {leaving_node} must have a data replica of \
                 {shard} and {node} its witness"
            )));
        }
        let (replica, witness) = (self.new_replica().await?, self.new_replica().await?);
        Ok(JobKind::Exchange { replica, node, witness, leaving, leaving_node, leaving_witness })
    }

    /// The job that replaces the voter on a node by one with the other role.
    async fn convert(&self, node: NodeId, role: Role) -> Result<JobKind, Status> {
        let ((leaving, old_role), shard) = (self.voter_on(node)?, self.descriptor.shard);
        if old_role == role {
            return Err(Status::failed_precondition(format!("{leaving} of {shard} on {node} already has that role")));
        }
        let has_witness = self.group.members.values().any(|member| member.role == Role::Witness);
        if role == Role::Witness && (has_witness || self.group.other_data_voters(leaving).len() < 2) {
            return Err(Status::failed_precondition(format!(
                "{leaving} on {node} cannot become a witness: {shard} must have two other data replicas and no witness"
            )));
        }
        Ok(JobKind::Move { replica: self.new_replica().await?, node, role, leaving, leaving_node: node })
    }

    /// What makes the right neighbour a part of the shard. It has the same members, so a replica of it is here.
    fn merge(&self, right: ShardId, epoch: Epoch, job: u64) -> Result<JobKind, Status> {
        let refused = |error: MergeRefusal| Status::failed_precondition(error.to_string());
        let not_here = || {
            let shard = self.descriptor.shard;
            Status::failed_precondition(format!(
                "{right} has no replica on the leader node of {shard}; shards must have the same members to be merged"
            ))
        };
        let left = MergeSide::of(&self.resident).ok_or_else(not_here)?;
        let left_epoch = left.descriptor.epoch;
        // Asked for again, when the neighbour may be gone.
        if self.resident.view().jobs.knows(job) {
            return Ok(JobKind::Merge { right, left_epoch, right_epoch: epoch });
        }
        let other = self.cluster.host.of_shard(right).and_then(|resident| MergeSide::of(&resident));
        let other = other.ok_or_else(not_here)?;
        let right_epoch = other.descriptor.epoch;
        if epoch != Epoch(0) && epoch != right_epoch {
            return Err(Status::failed_precondition(format!(
                "{right} is at {right_epoch}, not at {epoch}; read the shard's current epoch and retry"
            )));
        }
        may_merge(&left, &other).map_err(refused)?;
        // The merged shard takes the later clock.
        let ledgers = [self.descriptor.shard, right].into_iter().filter_map(|shard| self.cluster.host.of_shard(shard));
        let clock_ms = ledgers.map(|resident| resident.ledger().clock_ms()).max().unwrap_or(0);
        let time = self.cluster.clock.time();
        if time.is_before(clock_ms) {
            let problem = ahead(time, clock_ms);
            return Err(Status::failed_precondition(format!(
                "{problem}, so a merge would expire records; {RESET_ADVICE}"
            )));
        }
        Ok(JobKind::Merge { right, left_epoch, right_epoch })
    }

    async fn new_replica(&self) -> Result<ReplicaId, Status> {
        let given = self.cluster.directory.allocate(1).await;
        given.map(ReplicaId).map_err(|error| Status::unavailable(chain(&error)))
    }

    async fn begin(&self, id: u64, kind: JobKind, bytes_per_second: u64) -> Result<(), Status> {
        if id == 0 {
            return Err(Status::invalid_argument(
                "job is 0; it must be a non-zero id that no other job of the shard has used",
            ));
        }
        let begun_at_millis = self.cluster.clock.time().estimate_ms();
        let job = Job { id, kind, bytes_per_second, paused: false, cancelled: false, cut_over: false, begun_at_millis };
        self.say(JobChange::Begin(job)).await
    }

    async fn say(&self, change: JobChange) -> Result<(), Status> {
        self.propose(&Command::Job(change)).await.map(drop)
    }

    async fn propose(&self, command: &Command) -> Result<Applied, Status> {
        match self.resident.replica().propose(command).await {
            Ok(Applied::Refused(reason)) => Err(Status::failed_precondition(reason)),
            Ok(applied) => Ok(applied),
            Err(error @ ProposeError::NotLeader { .. }) => {
                let routes = self.cluster.router.of_resident(&self.resident).into_iter().collect();
                Err(with_routes(Status::unavailable(error.to_string()), routes))
            }
            Err(error) => Err(Status::unavailable(chain(&error))),
        }
    }

    async fn transfer(&self, node: NodeId) -> Result<(), Status> {
        let (replica, role) = self.member_on(node)?;
        if role == Role::Witness || !self.group.votes(replica) {
            return Err(Status::failed_precondition(format!(
                "{replica} on {node} is a witness or a non-voter and cannot become the leader"
            )));
        }
        if self.cluster.host.less_fit(&self.group).contains(&replica) {
            let cause = self.cluster.host.fitness().of_peer(node, replica).map(Cause::label).unwrap_or_default();
            return Err(Status::failed_precondition(format!(
                "{replica} on {node} is unfit to lead ({cause}); see that node's status"
            )));
        }
        let raft = self.resident.replica();
        let (began, mut has_asked) = (tokio::time::Instant::now(), false);
        let until = began + HAND_OVER;
        while raft.group().leader != Some(replica) {
            if tokio::time::Instant::now() >= until {
                return Err(Status::unavailable(format!(
                    "the leadership transfer to {node} did not complete within {HAND_OVER:?}"
                )));
            }
            if raft.group().leads() {
                // Asked in vain, it leaves the shard without a leader until another one is elected.
                if !raft.group().can_be_asked_to_lead(replica) {
                    return Err(Status::unavailable(format!(
                        "{node} is not responding and cannot become the leader now"
                    )));
                }
                if raft.successor(&[replica]).is_some() {
                    raft.transfer_to(replica).await.map_err(|error| Status::unavailable(chain(&error)))?;
                    has_asked = true;
                } else if !has_asked && began.elapsed() >= CATCH_UP {
                    return Err(Status::unavailable(format!(
                        "{replica} on {node} lags or is receiving a snapshot, and cannot become the leader now"
                    )));
                }
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    async fn split(&self, engine: &Engine, at: Bytes) -> Result<ShardId, Status> {
        if self.descriptor.shard == ShardId::META {
            // Who looks for a shard asks one group, by key.
            return Err(Status::failed_precondition("shard 0 is the meta shard and cannot be split"));
        }
        let at = if at.is_empty() { self.middle(engine).await? } else { outside_collections(engine, at).await? };
        let count = self.group.members.len() as u64;
        let first = self.cluster.directory.allocate(count + 1).await;
        let first = first.map_err(|error| Status::unavailable(chain(&error)))?;
        let beside = self.group.members.keys().copied().zip((first + 1..).map(ReplicaId));
        let (epoch, right) = (self.descriptor.epoch, ShardId(first));
        let split = Split { at, epoch, right, replicas: beside.collect() };
        self.propose(&Command::Split(split)).await.map(|_| right)
    }

    /// A key with about as many of the shard's bytes before it as from it on.
    async fn middle(&self, engine: &Engine) -> Result<Bytes, Status> {
        let (engine, range) = (engine.clone(), self.descriptor.range.clone());
        let found = tokio::task::spawn_blocking(move || engine.middle_key(&range)).await;
        let found = found.map_err(|error| Status::internal(error.to_string()))?;
        let found = found.map_err(|error| KvError::of_engine(&error))?;
        let found = found.map(|key| key.slice_ref(thermocline_structures::split_point(&key)));
        let found = found.filter(|key| key > self.descriptor.range.start());
        found.ok_or_else(|| Status::failed_precondition("the shard has fewer than two keys and cannot be split"))
    }
}

/// Refuses a split key that would separate a Redis collection from its elements.
async fn outside_collections(engine: &Engine, at: Bytes) -> Result<Bytes, Status> {
    let (engine, key) = (engine.clone(), at.clone());
    let search = move || {
        for length in thermocline_structures::split_point(&key).len().max(1)..key.len() {
            let head = engine.peek(&key[..length])?;
            if head
                .is_some_and(|head| head.value.attributes().record_type == thermocline_engine::RecordType::Collection)
            {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let found = tokio::task::spawn_blocking(search).await.map_err(|error| Status::internal(error.to_string()))?;
    if found.map_err(|error| KvError::of_engine(&error))? {
        return Err(Status::failed_precondition(
            "the split key lies inside a Redis collection; split at its key instead",
        ));
    }
    Ok(at)
}
