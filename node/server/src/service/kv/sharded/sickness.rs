//! Keeps requests from waiting on a node whose disk is full or has failed. A refusal here had no effect, so the request is rerouted.

use std::time::Duration;

use thermocline_engine::Engine;
use thermocline_shard::fitness::Cause;
use thermocline_shard::host::Resident;
use tonic::Status;

use super::ShardPlane;
use crate::service::kv::throttle;

/// How often a throttled write checks that its replica still leads.
const LEADERSHIP_POLL: Duration = Duration::from_millis(500);

/// The status of a read that its replica gave up.
pub(super) fn withdrawn() -> Status {
    Status::unavailable("a disk of this node has failed; another replica serves the shard")
}

impl ShardPlane {
    /// Refuses a write that this node, as the leader, could not store.
    pub(super) fn has_room(&self) -> Result<(), Status> {
        throttle::has_room(&self.local.engine)?;
        let full = self.cluster.host.fitness().reason(Cause::DiskFull);
        full.map_or(Ok(()), |reason| Err(Status::resource_exhausted(reason)))
    }

    /// Waits for a read of local storage, unless the replica withdraws.
    pub(super) async fn unless_withdrawn<T>(
        &self,
        resident: &Resident<Engine>,
        key: &[u8],
        read: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            read = read => read,
            () = resident.replica().withdrawal() => Err(self.misrouted(withdrawn(), key)),
        }
    }

    /// Waits for room for a write, unless another replica takes over.
    pub(super) async fn while_leading<T>(
        &self,
        resident: &Resident<Engine>,
        key: &[u8],
        room: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let deposed = async {
            while resident.replica().leads() {
                tokio::time::sleep(LEADERSHIP_POLL).await;
            }
        };
        tokio::select! {
            biased;
            room = room => room,
            () = deposed => Err(self.misrouted(Status::unavailable("this node no longer leads the shard"), key)),
        }
    }
}
