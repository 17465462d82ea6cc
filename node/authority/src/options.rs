//! The configuration of a validator.

use std::path::PathBuf;
use std::time::Duration;

use thermocline_engine::{Clock, SystemClock};

/// The configuration of a validator. Its peers come from the operator at run time.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// Its name in the membership.
    pub name: String,
    /// The id of its cell.
    pub cell: String,
    /// Whether it only votes, and stores no records.
    pub witness: bool,
    /// Holds its key, its vote journal and recent blocks.
    pub directory: PathBuf,
    /// The interval between the blocks of an idle cell. All timeouts of consensus are multiples of it. Default: 1 s.
    pub heartbeat: Duration,
    /// The size above which the blocks that all validators have applied are deleted. Default: 256 MiB.
    pub block_store_bytes: u64,
    /// The size above which the blocks that a peer still needs are deleted too. That peer then transfers state. Default: 4 GiB.
    pub max_block_store_bytes: u64,
    /// How long a version is kept after it was overwritten or deleted. All four validators must agree. Default: forever.
    pub retention: Option<Duration>,
    /// The time since the Unix epoch. Only retention reads it. Default: the system's clock.
    pub wall_clock: fn() -> Duration,
}

impl Options {
    /// Options with the default heartbeat and block store sizes.
    #[must_use]
    pub const fn new(name: String, cell: String, witness: bool, directory: PathBuf) -> Self {
        Self {
            name,
            cell,
            witness,
            directory,
            heartbeat: Duration::from_secs(1),
            block_store_bytes: 256 << 20,
            max_block_store_bytes: 4 << 30,
            retention: None,
            wall_clock: system_time,
        }
    }
}

fn system_time() -> Duration {
    SystemClock::default().wall()
}
