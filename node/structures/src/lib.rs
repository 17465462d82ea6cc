//! Redis data structures on ordered records.
//!
//! The Redis front end builds a [`Program`] from commands. A shard's leader [`run`]s it against its [`Records`] and replicates
//! the resulting [`Effects`]. In a mixed cluster every replica runs it, so this crate has no I/O, clock or entropy, and must not
//! panic on any input. Scripts are the exception: their time limit needs a clock, so only a leader runs them.
//!
//! A string is a plain record, unless it is large or a sparse bitmap. A collection has a *head* under its key, which every write to it rewrites. A small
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
#[doc(hidden)]
pub mod field_expiry;
mod glob;
mod handlers;
#[doc(hidden)]
pub mod keys;
mod layout;
mod limits;
mod mix;
#[doc(hidden)]
pub mod namespaces;
mod number;
mod options;
mod output;
mod partition;
#[doc(hidden)]
pub mod portable;
mod program;
#[doc(hidden)]
pub mod rdb;
mod records;
mod reply;
#[doc(hidden)]
pub mod stream;
#[doc(hidden)]
pub mod string;
mod subcommands;
#[cfg(test)]
mod tests;
mod transaction;
mod wire;

#[doc(hidden)]
pub use collection::Buckets;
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
#[doc(hidden)]
pub use layout::{has_elements, is_sweep_marker};
pub use number::parse_integer;
#[doc(hidden)]
pub use options::{Answer, Grant, Options};
#[doc(hidden)]
pub use output::{Block, Output, Publication};
#[doc(hidden)]
pub use partition::Partition;
pub use program::{Program, only_deletes};
#[doc(hidden)]
pub use program::{has_oversized_argument, is_dynamic, needs_values, with_failed_watch};
pub use records::{Effects, Entry, Kind, Memory, Records};
pub use reply::{Protocol, Reply, reply_len};
