//! The memory that requests, responses and open streams hold.

use std::pin::pin;
use std::sync::atomic::Ordering;

use thermocline_shard::waits::{self, Stage};
use tokio::time::{Duration, Instant, timeout_at};

use super::{AdmissionError, AdmissionPool};
use crate::byte_bound::HeldBytes;

/// How long a read waits for memory for its answer before it is refused, and how often it checks.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
const ANSWER_POLL: Duration = Duration::from_millis(1);

impl AdmissionPool {
    /// What a request holds, nothing yet; [`grow`](Self::grow) counts what there is of it.
    pub fn request_bytes(&self) -> HeldBytes {
        self.inner.bytes.nothing()
    }

    /// What a large answer holds, nothing yet; all answers have as much room together as all requests.
    pub fn answer_bytes(&self) -> HeldBytes {
        self.inner.answers.nothing()
    }

    /// Counts more bytes of a request or an answer.
    pub fn grow(&self, held: &mut HeldBytes, bytes: usize) -> Result<(), AdmissionError> {
        if held.grow(bytes) {
            return Ok(());
        }
        self.inner.refused.fetch_add(1, Ordering::Relaxed);
        Err(AdmissionError::BytesFull { what: held.what(), limit: self.inner.limits.bytes })
    }

    /// Reserves memory for an answer, in the order of arrival. Other answers leave soon, so it waits for them a while.
    #[doc(hidden)]
    pub async fn reserve_answer(&self, bytes: usize, deadline: Option<Instant>) -> Result<HeldBytes, AdmissionError> {
        let mut held = self.answer_bytes();
        let until = answer_deadline(deadline);
        let _turn = waits::during(Stage::Queue, pin!(timeout_at(until, self.inner.answer_turn.lock()))).await;
        self.grow_soon(&mut held, bytes, Some(until)).await?;
        Ok(held)
    }

    /// As [`grow`](Self::grow), but waits a while for room. Of those that wait, one can always take the overdraft.
    #[doc(hidden)]
    pub async fn grow_soon(
        &self,
        held: &mut HeldBytes,
        bytes: usize,
        deadline: Option<Instant>,
    ) -> Result<(), AdmissionError> {
        let until = answer_deadline(deadline);
        while Instant::now() < until {
            if held.grow(bytes) {
                return Ok(());
            }
            waits::during(Stage::Queue, pin!(tokio::time::sleep(ANSWER_POLL))).await;
        }
        self.grow(held, bytes)
    }

    /// Corrects a reservation to the size that the answer turned out to have.
    #[doc(hidden)]
    pub async fn settle(&self, held: &mut HeldBytes, reserved: usize, actual: usize) -> Result<(), AdmissionError> {
        held.release(reserved.saturating_sub(actual));
        self.grow_soon(held, actual.saturating_sub(reserved), None).await
    }

    /// Whether responses hold more than half of their memory.
    #[doc(hidden)]
    pub fn answers_are_scarce(&self) -> bool {
        self.inner.answers.is_half_full()
    }

    /// Counts the memory that an open stream holds even while it is idle.
    #[doc(hidden)]
    pub fn open_stream(&self, bytes: usize) -> Result<HeldBytes, AdmissionError> {
        let mut held = self.inner.streams.nothing();
        self.grow(&mut held, bytes)?;
        Ok(held)
    }
}

fn answer_deadline(deadline: Option<Instant>) -> Instant {
    let latest = Instant::now() + ANSWER_WAIT;
    deadline.map_or(latest, |deadline| deadline.min(latest))
}
