//! The front end's view of its node's slow log, which other protocols share.

use std::time::Duration;

use bytes::Bytes;

/// The largest `slowlog-max-len`.
pub(crate) const MAX_LEN: usize = 1024;

/// Commands that ran together. It has no other arguments than keys, because those may be values or passwords.
pub struct SlowCommands<'a> {
    /// The first command, or `exec`.
    pub name: &'static str,
    /// The number of commands.
    pub commands: usize,
    /// The names of their keys.
    pub keys: &'a mut dyn Iterator<Item = Bytes>,
    /// The client's address.
    pub address: &'a str,
    /// From `CLIENT SETNAME`.
    pub client_name: &'a str,
    /// Without the time for which a command was blocked.
    pub took: Duration,
}

/// The slow requests of one node.
pub trait SlowLog: Send + Sync {
    /// The current task starts a command.
    fn begin(&self);

    /// Whether a command that took this long belongs in the log.
    fn is_slow(&self, took: Duration) -> bool;

    /// Adds an entry, with the waits of the current task since [`begin`](Self::begin).
    fn record(&self, commands: SlowCommands<'_>);

    /// The newest entries, as the elements of a `SLOWLOG GET` reply.
    fn newest(&self, count: usize) -> Vec<thermocline_structures::Reply>;

    /// The number of entries.
    fn count(&self) -> usize;

    /// Removes all entries.
    fn reset(&self);

    /// The threshold in microseconds, and the number of entries to keep.
    fn settings(&self) -> (i64, usize);

    /// Changes the given [`settings`](Self::settings).
    fn configure(&self, threshold_us: Option<i64>, max_len: Option<usize>);
}
