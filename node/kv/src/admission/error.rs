//! The errors of admission.

/// Why a call did not run, or did not finish in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// As many calls wait as may.
    #[error("the node is overloaded: {waiting} requests are already queued; retry later")]
    QueueFull {
        /// How many may.
        waiting: usize,
    },
    /// The requests at hand, or the answers on their way, hold as many bytes as they may.
    #[error("the node is overloaded: {what} would exceed their limit of {limit} bytes; retry later")]
    BytesFull {
        /// Which of them.
        what: &'static str,
        /// How many they may.
        limit: usize,
    },
    /// The deadline passed before the call began: it had no effect.
    #[error("the deadline passed before the request was started; it had no effect")]
    ExpiredWaiting,
    /// The deadline passed while the call ran: it ends by itself, its outcome is not known here.
    #[error("the deadline passed while the request was running; a write may still take effect")]
    ExpiredRunning,
    /// The call panicked or the runtime is shutting down.
    #[error("the request failed with an internal error: {reason}")]
    Lost {
        /// What the runtime says.
        reason: String,
    },
}

/// The error of a call on any tier. [`AdmissionError`] is released, and cannot grow.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TierError {
    #[error("the node is overloaded: reads are timing out in the queue of a slow tier; retry later")]
    Shed,
    #[error(transparent)]
    Admission(#[from] AdmissionError),
}

impl TierError {
    /// The fastest tier never sheds.
    pub(super) fn on_fastest(self) -> AdmissionError {
        if let Self::Admission(error) = self { error } else { lost(Self::Shed) }
    }
}

pub(super) fn lost(error: impl std::fmt::Display) -> AdmissionError {
    AdmissionError::Lost { reason: error.to_string() }
}
