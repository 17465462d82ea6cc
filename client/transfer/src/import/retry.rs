//! When a write is tried again.

use std::{fmt::Display, time::Duration};

use tokio::time::Instant;

/// Between two tries of a batch; the client has paused within each of its own already.
const PAUSE: Duration = Duration::from_millis(250);

/// Pauses before the next try. Returns `error` if that try would start after `deadline`.
pub(super) async fn pause<E: Display>(error: E, deadline: Instant) -> Result<(), E> {
    if Instant::now() + PAUSE >= deadline {
        return Err(error);
    }
    tracing::info!(%error, "retrying a batch");
    tokio::time::sleep(PAUSE).await;
    Ok(())
}
