//! Defers the timers of a request until it turns out to be slow.
//!
//! Arming and cancelling a timer takes a lock that all workers share, and nearly every request ends long before its timers. The
//! requests of a thread therefore share one timer, the *tick*. Only those that are in flight at a tick arm their own.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep};

const PERIOD: Duration = Duration::from_millis(50);

thread_local! {
    static TICK: Arc<Tick> = Arc::default();
}

#[derive(Default)]
struct Tick {
    is_scheduled: AtomicBool,
    waiters: Notify,
}

/// Fires on drop, so that a runtime that shuts down leaves no tick scheduled.
struct Scheduled(Arc<Tick>);

impl Scheduled {
    async fn fire_later(self) {
        sleep(PERIOD).await;
        drop(self);
    }
}

impl Drop for Scheduled {
    fn drop(&mut self) {
        self.0.is_scheduled.store(false, Ordering::SeqCst);
        self.0.waiters.notify_waiters();
    }
}

/// Resolves within one period. A thread without waiters does not tick.
pub(crate) async fn next() {
    let tick = TICK.with(Arc::clone);
    // First, so that a tick which fires meanwhile counts.
    let fired = tick.waiters.notified();
    if !tick.is_scheduled.swap(true, Ordering::SeqCst) {
        tokio::spawn(Scheduled(Arc::clone(&tick)).fire_later());
    }
    fired.await;
}

/// As [`tokio::time::timeout_at`], with a deferred timer.
pub(crate) async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    let timer = async move {
        if deadline > Instant::now() + PERIOD {
            next().await;
        }
        Box::pin(tokio::time::timeout_at(deadline, pending::<F::Output>())).await
    };
    tokio::select! {
        biased;
        output = future => Ok(output),
        elapsed = timer => elapsed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deferred_timer_keeps_its_deadline() {
        for timeout in [PERIOD / 5, PERIOD, PERIOD * 3, PERIOD * 3] {
            let deadline = Instant::now() + timeout;
            assert!(timeout_at(deadline, pending::<()>()).await.is_err());
            assert_eq!(Instant::now(), deadline);
        }
    }

    #[test]
    fn a_thread_ticks_again_after_its_runtime_has_shut_down() {
        let runtime =
            || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let ticks_within = |time| runtime().block_on(async { tokio::time::timeout(time, next()).await.is_ok() });
        assert!(!ticks_within(PERIOD / 2));
        assert!(ticks_within(PERIOD * 2));
    }
}
