//! The schedule of an open-loop load.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Releases requests at a fixed rate, each to the client that has waited longest.
pub struct Pacer {
    start: Instant,
    interval: Duration,
    released: Semaphore,
    taken: AtomicU32,
}

impl Pacer {
    /// Keeps time on its own thread, because Tokio's timers would add up to a millisecond to each latency.
    /// The thread ends when the pacer is dropped.
    pub fn start(start: Instant, interval: Duration) -> Arc<Self> {
        let pacer = Arc::new(Self { start, interval, released: Semaphore::new(0), taken: AtomicU32::new(0) });
        let weak = Arc::downgrade(&pacer);
        std::thread::spawn(move || {
            let mut due = start;
            while let Some(pacer) = weak.upgrade() {
                pacer.released.add_permits(1);
                drop(pacer);
                due += interval;
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
            }
        });
        pacer
    }

    /// Waits for the next request, and returns when it was due. A latency from then avoids coordinated omission.
    pub async fn next_due(&self) -> anyhow::Result<Instant> {
        self.released.acquire().await?.forget();
        Ok(self.start + self.interval * self.taken.fetch_add(1, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_request_is_early_and_a_late_one_keeps_its_due_time() {
        let (start, interval) = (Instant::now(), Duration::from_millis(5));
        let pacer = Pacer::start(start, interval);
        tokio::time::sleep(interval * 3).await;
        for request in 0..8 {
            let due = pacer.next_due().await.unwrap();
            assert_eq!(due, start + interval * request);
            assert!(Instant::now() >= due);
        }
    }
}
