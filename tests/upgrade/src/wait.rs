//! Polling with a timeout.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// A bound for hangs, not for speed: test hosts are busy.
const TIMEOUT: Duration = Duration::from_secs(120);
const INTERVAL: Duration = Duration::from_millis(100);

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// The last failure, after two minutes.
pub fn until<T>(goal: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || start.elapsed() > TIMEOUT {
            return result.with_context(|| format!("timed out waiting until {goal}"));
        }
        std::thread::sleep(INTERVAL);
    }
}
