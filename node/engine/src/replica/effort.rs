//! How fast a copy is checked and a range is hashed.
//!
//! Giving way is not enough for those who write meanwhile: beside two threads that hashed without a break, on two cores, their p99 was
//! four times as long although they gave way. Beside the export, which works for a millisecond or two at a time, it was not.

use std::io;
use std::time::Duration;

use crate::aside::{NICENESS, URGENT_NICENESS, aside, lower_priority, yield_after};
use crate::error::{EngineError, Result};
use crate::storage::Storage;

/// Light work takes a break after so many bytes of records ...
const STEP_BYTES: usize = 256 << 10;
/// ... of this length: it reads 128 MiB a second at most.
const BREAK: Duration = Duration::from_millis(2);

/// How much of a processor work on a whole range takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// No breaks, and a priority between that of requests and that of light work: a copy is missing until it ends.
    Full,
    /// Some, in short steps, and giving way. It ends with [`EngineError::Cancelled`] where the store closes.
    Light,
}

impl Effort {
    /// That of a job that may take so many bytes a second; 0: it has no budget.
    #[must_use]
    pub const fn of_budget(bytes_per_second: u64) -> Self {
        if bytes_per_second == 0 { Self::Full } else { Self::Light }
    }

    /// Does some work on a thread that gives way, and waits for it.
    ///
    /// # Errors
    /// When no thread can be started, or the work panicked there.
    pub fn spend<T: Send>(self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        aside(self.niceness(), work)
    }

    /// Lowers the calling thread's priority to that of this effort, for good.
    #[doc(hidden)]
    pub fn give_way(self) {
        lower_priority(self.niceness());
    }

    const fn niceness(self) -> i32 {
        match self {
            Self::Full => URGENT_NICENESS,
            Self::Light => NICENESS,
        }
    }
}

/// Takes the breaks of some work.
pub(super) struct Breaks<'a> {
    storage: &'a Storage,
    effort: Effort,
    bytes: usize,
}

impl<'a> Breaks<'a> {
    pub(super) const fn new(storage: &'a Storage, effort: Effort) -> Self {
        Self { storage, effort, bytes: 0 }
    }

    /// So many more bytes are done.
    pub(super) fn after(&mut self, bytes: usize) -> Result<()> {
        yield_after(bytes);
        self.bytes += bytes;
        if self.effort == Effort::Full || self.bytes < STEP_BYTES {
            return Ok(());
        }
        let steps = u32::try_from(self.bytes / STEP_BYTES).unwrap_or(u32::MAX);
        self.bytes %= STEP_BYTES;
        self.storage.environment.clock.sleep(BREAK * steps);
        if self.storage.is_closing() { Err(EngineError::Cancelled) } else { Ok(()) }
    }
}
