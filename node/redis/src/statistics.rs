//! The counters behind `INFO` and the node's metrics.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::{Striped, table};

/// The error codes that the metrics count separately. Any other counts as the first.
const ERROR_CODES: [&str; 8] = ["ERR", "EXECABORT", "NOAUTH", "NOPERM", "OOM", "TRYAGAIN", "WRONGPASS", "WRONGTYPE"];
/// Scripts can invent error codes. `INFO` counts those beyond these limits as `ERR`.
const MAX_CODES: usize = 128;
const MAX_CODE_BYTES: usize = 32;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter {
    /// Allocated on first use, because most commands are never called.
    total: OnceLock<Striped<AtomicU64>>,
    /// The total at the last `CONFIG RESETSTAT`, which affects `INFO` but not the metrics.
    baseline: AtomicU64,
}

impl Counter {
    /// The current value.
    pub fn get(&self) -> u64 {
        self.total.get().map_or(0, |total| total.all().map(|part| part.load(Ordering::Relaxed)).sum())
    }

    pub(crate) fn since_reset(&self) -> u64 {
        self.get().saturating_sub(self.baseline.load(Ordering::Relaxed))
    }

    pub(crate) fn add(&self, amount: usize) {
        if amount > 0 {
            let total = self.total.get_or_init(|| Striped::new(AtomicU64::default));
            total.local().fetch_add(amount as u64, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommandStatistics {
    pub(crate) calls: Counter,
    pub(crate) micros: Counter,
    /// Refused before they ran, and so not among the calls.
    pub(crate) rejected: Counter,
    pub(crate) failed: Counter,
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
    pub(crate) evicted_keys: Counter,
    /// The expired keys that this node has reclaimed as a leader.
    pub(crate) expired_keys: Counter,
    /// The host's count at the last `CONFIG RESETSTAT`.
    pub(crate) rejected_before_reset: AtomicU64,
    /// In the order of the command table.
    pub(crate) commands: Vec<CommandStatistics>,
    errors: [Counter; ERROR_CODES.len()],
    errors_since_reset: Mutex<BTreeMap<String, u64>>,
}

impl Statistics {
    pub(crate) fn new() -> Self {
        Self { commands: table::all().iter().map(|_| CommandStatistics::default()).collect(), ..Self::default() }
    }

    /// The number of error replies by their code.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ERROR_CODES.into_iter().zip(self.errors.iter().map(Counter::get))
    }

    pub(crate) fn errors_since_reset(&self) -> BTreeMap<String, u64> {
        self.errors_since_reset.lock().clone()
    }

    pub(crate) fn reset(&self) {
        let Self { slow_clients, received_bytes, sent_bytes, connections, hits, misses, commands, .. } = self;
        let totals = [slow_clients, received_bytes, sent_bytes, connections, hits, misses, &self.expired_keys];
        let by_command =
            commands.iter().flat_map(|command| [&command.calls, &command.micros, &command.rejected, &command.failed]);
        self.errors_since_reset.lock().clear();
        for counter in by_command.chain(totals).chain([&self.evicted_keys]) {
            counter.baseline.store(counter.get(), Ordering::Relaxed);
        }
    }

    pub(crate) fn count_error(&self, text: &[u8]) {
        self.errors[ERROR_CODES.iter().position(|code| text.starts_with(code.as_bytes())).unwrap_or(0)].add(1);
        let mut counts = self.errors_since_reset.lock();
        let code = error_code(text).filter(|code| counts.len() < MAX_CODES || counts.contains_key(*code));
        *counts.entry(code.unwrap_or("ERR").to_owned()).or_default() += 1;
    }
}

/// The first word of an error, if it can be part of a field name in `INFO`.
fn error_code(text: &[u8]) -> Option<&str> {
    let code = &text[..text.iter().take(MAX_CODE_BYTES + 1).position(|byte| *byte == b' ')?];
    let is_name = !code.is_empty() && code.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    str::from_utf8(code).ok().filter(|_| is_name)
}
