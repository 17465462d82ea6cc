//! Redis data structures on ordered records.
//!
//! The Redis front end builds a [`Program`] from commands. A shard's leader [`run`]s it against its [`Records`] and replicates
//! the resulting [`Effects`]. In a mixed cluster every replica runs it, so this crate has no I/O, clock or entropy, and must not
//! panic on any input.
//!
//! A string is a plain record. A collection has a *head* under its key, which every write to it rewrites. A small
//! collection is stored in its head; a large one has *element records* directly after it. Deleting a collection deletes
//! only the head, and the store reclaims the elements later with [`is_orphan`].

#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod args;
mod collection;
mod command;
mod deadlines;
mod error;
#[doc(hidden)]
pub mod events;
mod execute;
mod glob;
mod handlers;
mod layout;
mod limits;
mod mix;
mod number;
#[doc(hidden)]
pub mod portable;
mod program;
#[doc(hidden)]
pub mod rdb;
mod records;
mod reply;
#[doc(hidden)]
pub mod stream;
#[cfg(test)]
mod tests;
mod transaction;
mod wire;

pub use command::{Command, commands, lookup};
#[doc(hidden)]
pub use deadlines::{DeadlineRules, sets_expiry};
#[doc(hidden)]
pub use error::exceeds_budget;
pub use error::wrong_type;
pub use execute::run;
pub use glob::{glob_matches, glob_prefix};
pub use layout::{
    check_key, elements_end, elements_start, generation_prefix, head_of, is_orphan, split_point, type_name,
};
pub use number::parse_integer;
#[doc(hidden)]
pub use program::needs_values;
pub use program::{Program, only_deletes};
pub use records::{Effects, Entry, Kind, Memory, Records};
pub use reply::{Protocol, Reply, reply_len};
