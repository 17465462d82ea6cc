//! Work that goes on as long as a node runs: where it panics it is begun again, and whoever asks how the node is hears of it.
//! Without that a node would serve on while nobody carries out its jobs, keeps its logs short or tells where its shards are.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Before it is begun again: what panics each time is no reason to do nothing else.
const PAUSE: Duration = Duration::from_secs(1);
/// So long a panic is told of.
const TOLD: Duration = Duration::from_secs(600);

/// The upkeep of a node. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Upkeep(Arc<Mutex<BTreeMap<&'static str, Instant>>>);

impl Upkeep {
    /// Does some of it until it ends by itself.
    pub async fn go_on<Work: Future<Output = ()>>(self, what: &'static str, begin: impl Fn() -> Work) {
        while AssertUnwindSafe(begin()).catch_unwind().await.is_err() {
            tracing::error!(what, "a background task panicked and is being restarted; please report this bug");
            self.0.lock().insert(what, Instant::now());
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The parts of it that panicked of late.
    pub fn panicked(&self) -> Vec<&'static str> {
        self.0.lock().iter().filter(|(_, at)| at.elapsed() < TOLD).map(|(what, _)| *what).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_panics_is_begun_again_and_told_of_for_a_while() {
        let (upkeep, begun) = (Upkeep::default(), &AtomicU32::new(0));
        let work = || async move {
            assert!(begun.fetch_add(1, Ordering::Relaxed) >= 2, "as it was told");
        };
        upkeep.clone().go_on("test", work).await;
        assert_eq!(begun.load(Ordering::Relaxed), 3);
        assert_eq!(upkeep.panicked(), ["test"]);
        tokio::time::advance(TOLD).await;
        assert_eq!(upkeep.panicked(), Vec::<&str>::new());
    }
}
