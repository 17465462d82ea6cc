//! Cancellation of long operations.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::{EngineError, Result};

/// Asks a move or a scan to end.
#[derive(Debug, Default)]
pub struct Cancel(AtomicBool);

impl Cancel {
    /// Asks; it ends at its next step. A move undoes nothing: what was moved stays moved.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.0.load(Ordering::SeqCst) {
            return Err(EngineError::Cancelled);
        }
        Ok(())
    }
}
