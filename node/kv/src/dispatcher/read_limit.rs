//! Bounds the memory of reads that hold all their values at once.

use tokio::sync::{Mutex, MutexGuard};

use crate::{ErrorKind, Result};

/// Reads that hold more than this take turns.
pub(crate) const LARGE_READ_BYTES: usize = 1 << 20;

/// The limit of one read. A large read keeps its turn until this is dropped.
pub(crate) struct ReadLimit<'a> {
    max_bytes: usize,
    turns: Option<&'a Mutex<()>>,
    turn: Option<MutexGuard<'a, ()>>,
}

impl<'a> ReadLimit<'a> {
    /// For a read whose keys bound it.
    pub(crate) const fn none() -> Self {
        Self::new(usize::MAX, None)
    }

    pub(crate) const fn new(max_bytes: usize, turns: Option<&'a Mutex<()>>) -> Self {
        Self { max_bytes, turns, turn: None }
    }

    /// Whether the read may hold this much now. If not, it must drop its values and [wait](Self::await_turn).
    pub(super) fn try_hold(&mut self, bytes: usize) -> Result<bool> {
        if bytes > self.max_bytes {
            return Err(ErrorKind::TooLarge.error(format!("the values exceed the limit of {} bytes", self.max_bytes)));
        }
        let Some(turns) = self.turns.filter(|_| bytes > LARGE_READ_BYTES && self.turn.is_none()) else {
            return Ok(true);
        };
        self.turn = turns.try_lock().ok();
        Ok(self.turn.is_some())
    }

    pub(super) async fn await_turn(&mut self) {
        if let Some(turns) = self.turns {
            self.turn = Some(turns.lock().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_read_goes_on_unless_another_has_the_turn() {
        let (turns, large) = (Mutex::new(()), LARGE_READ_BYTES + 1);
        let [mut first, mut second] = [large; 2].map(|max_bytes| ReadLimit::new(max_bytes, Some(&turns)));
        assert!(first.try_hold(large).unwrap());
        assert!(second.try_hold(LARGE_READ_BYTES).unwrap());
        assert!(!second.try_hold(large).unwrap());
        drop(first);
        second.await_turn().await;
        assert!(second.try_hold(large).unwrap());
        assert_eq!(second.try_hold(large + 1).unwrap_err().kind(), ErrorKind::TooLarge);
    }
}
