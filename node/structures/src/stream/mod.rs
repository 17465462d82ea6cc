//! Streams. Internal to Thermocline's crates.

mod contents;
mod items;

pub use contents::{Consumer, Contents, Group, Pending};
