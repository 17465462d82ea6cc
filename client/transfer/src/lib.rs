//! Import and export, for `thermoctl`. This crate is internal, and its API may change in any release.
//!
//! It prints nothing and handles no signal: warnings and progress go to an [`Observer`], and an [`Interrupt`] stops a transfer.

mod error;
pub mod export;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod import;
mod input;
mod interrupt;
mod parse;
mod sort;
mod spool;
mod tally;
pub mod text;
mod typed_line;

pub use error::{ErrorKind, TransferError};
pub use input::{Input, TextEncoding};
pub use interrupt::Interrupt;
pub use parse::{FileFormat, ReadOptions, Selection};
pub use tally::{Counts, Observer, Tally};
