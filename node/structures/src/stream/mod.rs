//! Streams. Internal to Thermocline's crates.
//!
//! A stream is a collection of items in the order of their names: its metadata, entries, groups, consumers and pending
//! entries. An entry is written once, so old entries move to slower tiers like any cold record.

mod contents;
mod entries;
mod groups;
mod items;
mod lag;
mod trim;

pub use contents::{Consumer, Contents, Group, Pending};
pub(crate) use entries::{ALL_IDS, Stream, StreamEntry};
pub(crate) use items::{ConsumerState, GroupState, Id, Metadata, Part, entry_item, entry_name};
pub(crate) use trim::{Threshold, Trim};
