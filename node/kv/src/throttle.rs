//! Holds writes back while demotion makes room in the fastest tier. A write waits here, without a thread and before it enters a
//! Raft log: an entry in a log has to be applied, and reads wait for it.

use std::time::Duration;

use thermocline_engine::{Engine, Health};
use thermocline_proto::UNDER_RESERVE;
use thermocline_shard::waits::{Stage, Wait};
use tokio::time::Instant;

use crate::{ErrorKind, KvError, Result};

/// How often a stalled write checks for room.
const POLL: Duration = Duration::from_millis(4);
/// A write without a deadline is refused after this long.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Charges so many bytes of puts to the engine's throttle. Returns the delay for [`wait`]; `None` where the write may go at once.
pub(crate) fn charge(engine: &Engine, put_bytes: u64) -> Result<Option<Duration>> {
    if put_bytes == 0 {
        return Ok(None);
    }
    let delay = engine.admit(put_bytes)?;
    Ok((!delay.is_zero() || engine.is_write_stalled()).then_some(delay))
}

/// Whether writes wait for demotion. A store that refuses writes, as on a device under its reserve, has nothing to wait for.
pub fn is_stalled(engine: &Engine) -> bool {
    engine.is_write_stalled() && matches!(engine.health(), Health::Serving)
}

/// Waits for the delay and then for the end of a write stall. A refusal is RESOURCE_EXHAUSTED: nothing was written.
pub async fn wait(engine: &Engine, delay: Duration, deadline: Option<Instant>) -> Result<()> {
    let _throttled = Wait::start(Stage::Queue);
    let latest = Instant::now() + LONGEST_WAIT;
    let room = async {
        tokio::time::sleep(delay).await;
        while is_stalled(engine) {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout_at(deadline.map_or(latest, |deadline| deadline.min(latest)), room).await.map_err(|_| {
        ErrorKind::Overloaded
            .error("demotion did not make room in the fastest tier in time; nothing was written, retry later")
    })?;
    // A stall also ends when storage fails or the slower tiers have become full.
    has_room(engine)?;
    engine.admit(0).map(drop).map_err(KvError::from)
}

/// A write that is in the log has to be applied; so room for it is looked for before.
pub(crate) fn has_room(engine: &Engine) -> Result<()> {
    match engine.health() {
        Health::Serving => Ok(()),
        Health::ReadOnly { device } => Err(ErrorKind::UnderReserve
            .error(format!("{device} {UNDER_RESERVE}; free space, or wait until data has been demoted"))),
        Health::Damaged { tier, reason } => {
            Err(ErrorKind::Precondition.error(format!("tier {tier} is corrupt and accepts no more writes: {reason}")))
        }
        Health::Failed { reason } => Err(ErrorKind::Precondition
            .error(format!("the node accepts no writes until it has restarted after a storage failure: {reason}"))),
    }
}
