//! Polling with a timeout.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// A bound for hangs, not for speed: test hosts are busy.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The outcome of one poll. After a timeout, a `Result` returns its last error, and an `Option` or a `bool` panics.
pub trait Attempt {
    /// The result of the whole wait.
    type Output;

    /// Whether the wait is over.
    fn has_succeeded(&self) -> bool;

    /// Converts the last attempt.
    fn conclude(self, goal: &str) -> Self::Output;
}

impl<T> Attempt for Result<T> {
    type Output = Self;

    fn has_succeeded(&self) -> bool {
        self.is_ok()
    }

    fn conclude(self, goal: &str) -> Self {
        self.with_context(|| format!("timed out waiting until {goal}"))
    }
}

impl<T> Attempt for Option<T> {
    type Output = T;

    fn has_succeeded(&self) -> bool {
        self.is_some()
    }

    #[allow(clippy::panic, reason = "it fails the test")]
    fn conclude(self, goal: &str) -> T {
        self.unwrap_or_else(|| panic!("timed out waiting until {goal}"))
    }
}

impl Attempt for bool {
    type Output = ();

    fn has_succeeded(&self) -> bool {
        *self
    }

    fn conclude(self, goal: &str) {
        self.then_some(()).conclude(goal);
    }
}

/// Repeats `attempt` until it succeeds, for at most two minutes.
pub fn until<A: Attempt>(goal: &str, mut attempt: impl FnMut() -> A) -> A::Output {
    let start = Instant::now();
    loop {
        let (attempted, outcome) = (Instant::now(), attempt());
        let Some(pause) = next_pause(start, attempted, TIMEOUT, &outcome) else { return outcome.conclude(goal) };
        std::thread::sleep(pause);
    }
}

/// As [`until`], for an asynchronous attempt.
pub async fn eventually<A: Attempt>(goal: &str, attempt: impl AsyncFnMut() -> A) -> A::Output {
    eventually_within(TIMEOUT, goal, attempt).await
}

/// As [`eventually`], with another timeout.
pub async fn eventually_within<A: Attempt>(
    timeout: Duration,
    goal: &str,
    mut attempt: impl AsyncFnMut() -> A,
) -> A::Output {
    let start = Instant::now();
    loop {
        let (attempted, outcome) = (Instant::now(), attempt().await);
        let Some(pause) = next_pause(start, attempted, timeout, &outcome) else { return outcome.conclude(goal) };
        tokio::time::sleep(pause).await;
    }
}

/// A long wait slows down if its attempts are expensive, as those that spawn `thermoctl` are.
fn next_pause(start: Instant, attempted: Instant, timeout: Duration, outcome: &impl Attempt) -> Option<Duration> {
    let pause = (start.elapsed() / 4)
        .min(attempted.elapsed() * 20)
        .clamp(Duration::from_millis(20), Duration::from_millis(200));
    (!outcome.has_succeeded() && start.elapsed() < timeout).then_some(pause)
}
