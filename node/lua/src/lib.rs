//! Sandboxed Lua 5.1 with the scripting API of Redis.
//!
//! [`run`] executes a script or a library's function against a [`Host`], which serves its commands. Runs share a pool
//! of VMs and their compiled chunks, but no state that a script can change: a run may be repeated, and the next one may
//! belong to another user.

mod budget;
mod chunks;
mod commands;
mod convert;
mod errors;
mod functions;
mod header;
mod libraries;
mod native;
mod number;
mod pool;
#[cfg(test)]
mod tests;
mod vm;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use crate::budget::Limits;
use crate::pool::Pool;

static LIMITS: OnceLock<Limits> = OnceLock::new();
static POOL: LazyLock<Pool> = LazyLock::new(|| Pool::new(*LIMITS.get_or_init(|| Limits::DEFAULT)));

/// Bounds the scripts that run at once by the process's memory limit: the large ones get a quarter of it. Only the first call
/// counts, and only before the first script.
pub fn fit_to_memory(limit_bytes: u64) {
    let large_runs = (limit_bytes / 4 / Limits::DEFAULT.memory as u64).clamp(1, 64) as usize;
    LIMITS.get_or_init(|| Limits { large_runs, ..Limits::DEFAULT });
}

/// The reply of a command or of a script.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Null.
    Null,
    /// A boolean. A script returns one only after `redis.setresp(3)`.
    Bool(bool),
    /// An integer.
    Integer(i64),
    /// A double.
    Double(f64),
    /// A binary string.
    Bulk(Bytes),
    /// A simple string.
    Status(String),
    /// An error text that starts with its code, such as `ERR`.
    Error(String),
    /// An array.
    Array(Vec<Self>),
    /// A set.
    Set(Vec<Self>),
    /// A map.
    Map(Vec<(Self, Self)>),
}

/// The host's request to end a run. The script cannot catch it, and the host keeps the cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Abort;

/// Why a run ended without a reply. The caller must discard its writes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The host returned [`Abort`].
    #[error("ERR script aborted")]
    Aborted,
    /// The script exceeded a limit. The text starts with its error code.
    #[error("{0}")]
    Limit(String),
}

/// The database as a script sees it.
pub trait Host {
    /// Runs a command; `words` is not empty. A command's error is `Ok(Value::Error)`.
    ///
    /// Without `resp3`, the reply must have RESP2 shapes. `read_only` is the script's `no-writes` flag.
    fn call(&mut self, words: &[Bytes], resp3: bool, read_only: bool) -> Result<Value, Abort>;

    /// Whether the user may run a command, or `None` if it is unknown. `words` is not empty.
    fn permits(&mut self, words: &[Bytes]) -> Option<bool>;

    /// Called at most once, when the run turns out to be too long for an async worker.
    fn before_long_work(&mut self) -> Result<(), Abort>;

    /// The part of the time in [`call`](Self::call) so far that does not count against the time limit.
    fn exempt_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// A script or function, and its input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation<'a> {
    /// The source of the script, or of the function's library.
    pub source: &'a [u8],
    /// The function's name in any case, or `None` for a script.
    pub function: Option<&'a [u8]>,
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub args: &'a [Bytes],
    /// The seed of `math.random`.
    pub seed: u64,
}

/// A function that a library registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Function {
    /// The name, as registered.
    pub name: String,
    /// The description for `FUNCTION LIST`.
    pub description: Option<String>,
    /// Flags such as `no-writes`, in lower case and in the order of `FUNCTION LIST`.
    pub flags: Vec<String>,
}

/// A function library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Library {
    /// The name in the shebang.
    pub name: String,
    /// At least one function, in the order of registration.
    pub functions: Vec<Function>,
}

/// Runs a script or function. An error of the script is `Ok(Value::Error)`.
///
/// The calling thread needs 1 MiB of free stack, plus the needs of the host.
pub fn run(invocation: &Invocation<'_>, host: &mut dyn Host) -> Result<Value, Failure> {
    POOL.run(invocation, host)
}

/// Compiles a script without running it. The error is the reply for `SCRIPT LOAD`.
pub fn check(source: &[u8]) -> Result<(), String> {
    POOL.check(source).map_err(|error| error.to_string())
}

/// Runs a library's body to list its functions. The error is the reply for `FUNCTION LOAD`.
pub fn library(source: &[u8]) -> Result<Library, String> {
    POOL.library(source).map_err(|error| error.to_string())
}

/// Whether a script has a shebang without the `no-writes` flag. `EVAL_RO` refuses such a script.
pub fn declares_writes(source: &[u8]) -> bool {
    matches!(header::script_flags(source), Ok(Some(flags)) if !flags.is_read_only())
}

/// The SHA-1 digest in lower-case hexadecimal, which names a script.
pub fn sha1_hex(bytes: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let nibbles = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect()
}
