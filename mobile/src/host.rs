//! The device's clock and randomness, which the simulation replaces.

use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) trait Host: Send + Sync {
    /// Unix time.
    fn now_ms(&self) -> u64;
    /// An id that no other device or batch has.
    fn unique_id(&self) -> String;
}

pub(crate) struct SystemHost;

impl Host for SystemHost {
    #[allow(clippy::disallowed_methods, reason = "the one place where the store reads the wall clock")]
    fn now_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_millis() as u64)
    }

    fn unique_id(&self) -> String {
        format!("{:032x}", rand::random::<u128>())
    }
}
