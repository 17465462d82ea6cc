//! Holds writes back while demotion makes room in the fastest tier. A write waits here, without a thread and before it enters a
//! Raft log: an entry in a log has to be applied, and reads wait for it.

use std::time::Duration;

use thermocline_engine::Engine;
use tokio::time::Instant;
use tonic::Status;

use crate::service::status;

/// How often a stalled write checks for room.
const POLL: Duration = Duration::from_millis(4);
/// A write without a deadline is refused after this long.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Charges so many bytes of puts to the engine's throttle. Returns the delay for [`wait`]; `None` where the write may go at once.
pub(super) fn charge(engine: &Engine, put_bytes: u64) -> Result<Option<Duration>, Status> {
    if put_bytes == 0 {
        return Ok(None);
    }
    let delay = engine.admit(put_bytes).map_err(|error| status::of_engine(&error))?;
    Ok((!delay.is_zero() || engine.is_write_stalled()).then_some(delay))
}

/// Waits for the delay and then for the end of a write stall. A refusal is RESOURCE_EXHAUSTED: nothing was written.
pub(super) async fn wait(engine: &Engine, delay: Duration, deadline: Option<Instant>) -> Result<(), Status> {
    let latest = Instant::now() + LONGEST_WAIT;
    let room = async {
        tokio::time::sleep(delay).await;
        while engine.is_write_stalled() {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout_at(deadline.map_or(latest, |deadline| deadline.min(latest)), room).await.map_err(|_| {
        Status::resource_exhausted(
            "demotion did not make room in the fastest tier in time; nothing was written, retry later",
        )
    })?;
    // A stall also ends when the slower tiers have become full.
    engine.admit(0).map(drop).map_err(|error| status::of_engine(&error))
}
