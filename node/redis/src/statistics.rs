//! The counters behind `INFO` and the node's metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::table;

/// The error codes that are counted separately. Any other counts as the first.
const ERROR_CODES: [&str; 8] = ["ERR", "EXECABORT", "NOAUTH", "NOPERM", "OOM", "TRYAGAIN", "WRONGPASS", "WRONGTYPE"];

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter {
    total: AtomicU64,
    /// The total at the last `CONFIG RESETSTAT`, which affects `INFO` but not the metrics.
    baseline: AtomicU64,
}

impl Counter {
    /// The current value.
    pub fn get(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn since_reset(&self) -> u64 {
        self.get().saturating_sub(self.baseline.load(Ordering::Relaxed))
    }

    pub(crate) fn add(&self, amount: usize) {
        if amount > 0 {
            self.total.fetch_add(amount as u64, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommandStatistics {
    pub(crate) calls: Counter,
    pub(crate) micros: Counter,
}

/// The counters of one node since its start.
#[derive(Debug, Default)]
pub struct Statistics {
    /// Connections that were closed because the client stalled or fell behind its subscriptions.
    pub slow_clients: Counter,
    /// Attempts of cross-shard commands that a concurrent write invalidated.
    pub conflicts: Counter,
    /// Error replies to valid commands that the server failed.
    #[doc(hidden)]
    pub server_errors: Counter,
    #[doc(hidden)]
    pub received_bytes: Counter,
    #[doc(hidden)]
    pub sent_bytes: Counter,
    pub(crate) connections: Counter,
    pub(crate) hits: Counter,
    pub(crate) misses: Counter,
    /// In the order of the command table.
    pub(crate) commands: Vec<CommandStatistics>,
    errors: [Counter; ERROR_CODES.len()],
}

impl Statistics {
    pub(crate) fn new() -> Self {
        Self { commands: table::all().iter().map(|_| CommandStatistics::default()).collect(), ..Self::default() }
    }

    /// The number of error replies by their code.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ERROR_CODES.into_iter().zip(self.errors.iter().map(Counter::get))
    }

    pub(crate) fn errors_since_reset(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ERROR_CODES.into_iter().zip(self.errors.iter().map(Counter::since_reset))
    }

    pub(crate) fn reset(&self) {
        let Self { slow_clients, received_bytes, sent_bytes, connections, hits, misses, commands, errors, .. } = self;
        let totals = [slow_clients, received_bytes, sent_bytes, connections, hits, misses];
        for counter in commands.iter().flat_map(|command| [&command.calls, &command.micros]).chain(errors).chain(totals)
        {
            counter.baseline.store(counter.get(), Ordering::Relaxed);
        }
    }

    pub(crate) fn count_error(&self, text: &[u8]) {
        self.errors[ERROR_CODES.iter().position(|code| text.starts_with(code.as_bytes())).unwrap_or(0)].add(1);
    }
}
