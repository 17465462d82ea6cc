//! The separate TCP connections from one node to another.
//!
//! A gRPC stream delivers its messages in order, and the streams of one connection share its socket buffers. Only a connection of
//! their own keeps heartbeats from waiting behind entries.

use std::time::Duration;

use thermocline_shard::offload::LARGE_BYTES;

/// A class of traffic with its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats, votes, read indexes and greetings.
    Control,
    /// Ordinary log entries, and every call without another lane.
    Data,
    /// Large log entries and snapshots.
    Bulk,
    /// Polls of the change feed.
    Feed,
}

impl Lane {
    /// The lane of an append request with this many bytes of entries.
    pub(crate) const fn of_entries(bytes: usize) -> Self {
        match bytes {
            0 => Self::Control,
            1..LARGE_BYTES => Self::Data,
            _ => Self::Bulk,
        }
    }

    /// How long an HTTP/2 ping may go unanswered before the connection is closed.
    pub(super) const fn ping_timeout(self) -> Duration {
        match self {
            Self::Control | Self::Data | Self::Feed => Duration::from_secs(5),
            // The ping waits behind up to 4 MiB of data, which takes 16 s on the slowest supported link. Closing the connection
            // earlier would restart the same transfer for ever.
            Self::Bulk => Duration::from_secs(20),
        }
    }
}
