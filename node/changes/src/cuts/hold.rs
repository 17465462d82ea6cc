//! Pauses a node's proposals for one attempt at a time. No caller can prolong a pause, or leave writers less than most of the time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use prometheus::Histogram;
use thermocline_kv::{ErrorKind, Result};
use tokio::sync::{Mutex, RwLock, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Well below the 2 s after which a transaction's locks count as abandoned, and the 3 s of a client's attempt.
pub(super) const MAX_HOLD: Duration = Duration::from_secs(1);
/// After a hold, writers run for this many times as long.
const COOLDOWN_FACTOR: u32 = 3;

pub(super) struct Holds {
    /// Locked during a hold and its cooldown.
    turn: Arc<Mutex<()>>,
    /// The latest attempt. Dropping the sender ends its hold.
    current: parking_lot::Mutex<Option<(u64, oneshot::Sender<()>)>>,
    pauses: Histogram,
}

impl Holds {
    pub(super) fn new(pauses: Histogram) -> Self {
        Self { turn: Arc::default(), current: parking_lot::Mutex::default(), pauses }
    }

    /// Waits until a hold could begin.
    pub(super) async fn ready(&self) {
        drop(self.turn.lock().await);
    }

    /// Closes the gates for at most `limit`, and waits for the proposals in flight.
    pub(super) async fn begin(&self, attempt: u64, gates: Vec<Arc<RwLock<()>>>, limit: Duration) -> Result<()> {
        // Two attempts that waited here could each hold the node that the other needs.
        let turn = Arc::clone(&self.turn)
            .try_lock_owned()
            .map_err(|_| ErrorKind::Unavailable.error("another cut is being taken"))?;
        let (release, released) = oneshot::channel();
        let (report_drained, drained) = oneshot::channel();
        *self.current.lock() = Some((attempt, release));
        let (pauses, limit) = (self.pauses.clone(), limit.min(MAX_HOLD));
        tokio::spawn(async move {
            let started = Instant::now();
            let hold = async move {
                let _guards = join_all(gates.into_iter().map(RwLock::write_owned)).await;
                if report_drained.send(()).is_ok() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                () = hold => {}
                _ = timeout(limit, released) => {}
            }
            let pause = started.elapsed();
            pauses.observe(pause.as_secs_f64());
            sleep(pause.min(limit) * COOLDOWN_FACTOR).await;
            drop(turn);
        });
        drained
            .await
            .map_err(|_| ErrorKind::Unavailable.error(format!("writes in flight were not applied within {limit:?}")))
    }

    pub(super) fn release(&self, attempt: u64) {
        drop(self.current.lock().take_if(|(holder, _)| *holder == attempt));
    }
}

#[cfg(test)]
mod tests {
    use prometheus::HistogramOpts;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(80);

    fn fixture() -> (Holds, Vec<Arc<RwLock<()>>>, Instant) {
        let pauses = Histogram::with_opts(HistogramOpts::new("pauses", "Pauses.")).unwrap();
        (Holds::new(pauses), vec![Arc::default(), Arc::default()], Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_hold_expires_and_writers_get_their_turn() {
        let (holds, gates, started) = fixture();
        holds.begin(1, gates.clone(), LIMIT).await.unwrap();
        holds.begin(2, gates.clone(), LIMIT).await.unwrap_err();
        holds.release(2);
        drop(gates[0].read().await);
        assert_eq!(started.elapsed(), LIMIT);
        holds.begin(3, gates.clone(), LIMIT).await.unwrap_err();
        holds.ready().await;
        assert_eq!(started.elapsed(), 4 * LIMIT);

        holds.begin(4, gates.clone(), LIMIT).await.unwrap();
        holds.release(4);
        drop(gates[0].read().await);
        assert_eq!(started.elapsed(), 4 * LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_proposal_fails_the_hold_and_opens_all_gates() {
        let (holds, gates, started) = fixture();
        let _stuck = gates[1].read().await;
        holds.begin(1, gates.clone(), Duration::MAX).await.unwrap_err();
        assert_eq!(started.elapsed(), MAX_HOLD);
        assert!(gates.iter().all(|gate| gate.try_read().is_ok()));
    }
}
