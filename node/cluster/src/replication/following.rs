//! A follower's side of placement hints.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Engine, HintSource, KeyRange};
use thermocline_kv::KvError;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::host::{Consistency, Resident};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Status;

/// A follower returns the keys that it has not promoted so soon after their arrival.
pub(crate) const PROMOTION_BUDGET: Duration = Duration::from_secs(2);

/// Follows the hints for all replicas of a node.
pub(super) struct Following {
    engine: Engine,
    /// Hints may cause reads of slow tiers, so messages take turns.
    turns: Arc<Mutex<()>>,
    /// Changes with a restart, which loses the read counts and resets the write stamps.
    incarnation: u64,
}

impl Following {
    pub(super) fn new(engine: Engine, node: NodeId) -> Self {
        Self { engine, turns: Arc::default(), incarnation: RandomState::new().hash_one(node.0) }
    }

    pub(super) async fn follow(
        &self,
        resident: &Arc<Resident<Engine>>,
        request: wire::FollowPlacementRequest,
    ) -> Result<wire::FollowPlacementResponse, Status> {
        let wire::FollowPlacementRequest { hints, offers_values, values, incarnation, stamp, to: _ } = request;
        let engine = self.engine.clone();
        let is_all_fast = tokio::task::spawn_blocking(move || engine.is_all_fast()).await.unwrap_or(false);
        let response = wire::FollowPlacementResponse {
            incarnation: self.incarnation,
            halvings: self.engine.count_halvings(),
            is_all_fast,
            ..Default::default()
        };
        if hints.is_empty() {
            return Ok(response);
        }
        let arrived = Instant::now();
        let has_values = !values.is_empty() && incarnation == self.incarnation;
        let range = if has_values { caught_up(resident).await } else { None };
        let (engine, turn) = (self.engine.clone(), Arc::clone(&self.turns).lock_owned().await);
        // The turn lasts as long as the work, also where the leader stops waiting.
        let follow = move || {
            let _turn = turn;
            let source = match &range {
                Some(range) => HintSource::Sent { values: &values, stamp, range },
                None if offers_values => HintSource::Offered,
                None => HintSource::Local,
            };
            engine.follow_hints(&hints, source, PROMOTION_BUDGET.saturating_sub(arrived.elapsed()))
        };
        let left = tokio::task::spawn_blocking(follow).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let left = left.map_err(|error| Status::from(KvError::of_engine(&error)))?;
        let (skipped, wanted) = (left.skipped.into(), left.wanted.into());
        Ok(wire::FollowPlacementResponse { skipped, wanted, stamp: self.engine.write_stamp(), ..response })
    }
}

/// The range in which the replica has applied every write that its leader can have read so far.
async fn caught_up(resident: &Arc<Resident<Engine>>) -> Option<KeyRange> {
    // A range that a later merge adds is not covered by the barrier.
    let range = resident.descriptor()?.range;
    let reading = timeout(PROMOTION_BUDGET, resident.begin_read_keys(&[], Consistency::Follower)).await.ok()?.ok()?;
    (resident.descriptor()?.range == range && reading.confirm().is_ok()).then_some(range)
}
