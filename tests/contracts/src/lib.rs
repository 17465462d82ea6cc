//! Checks that the public contracts of every released commit still hold.
//!
//! Each [`Contract`] is reduced to an [`Outline`]: one fact per line, without prose. The outlines of a [`Release`] are
//! committed, and [`compare()`] lists the facts that the current [`Build`] lost or changed. Additions pass.
//!
//! `extract` and `compare` are pure. `observe` reads the files and runs the programs of a build.

mod build;
mod compare;
mod contract;
mod extract;
mod observe;
mod outline;
mod release;

pub use build::Build;
pub use compare::{Break, compare};
pub use contract::Contract;
pub use outline::Outline;
pub use release::{Release, Verdict};
