//! The environment variables that vary a test.

use std::str::FromStr;

/// The value of an environment variable, or `default` if it is not set.
#[allow(clippy::panic, reason = "a test must not run with another value than the requested one")]
pub fn setting<T: FromStr>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} cannot be {text:?}")))
}

/// The seed in `THERMOCLINE_SEED`, or `default`. It is printed, so that a failure can be replayed.
pub fn seed(default: u64) -> u64 {
    let seed = setting("THERMOCLINE_SEED", default);
    println!("THERMOCLINE_SEED={seed}");
    seed
}
