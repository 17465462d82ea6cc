//! Edge and Authority pools, and the link between the Active layer and its archive.
//!
//! Their nodes are rendered, started, restarted and reported like Active nodes, but the planner never sees them.

pub(crate) mod archive;
pub(crate) mod cell;
pub(crate) mod hot_keys;
pub(crate) mod nodes;
pub(crate) mod periodic;
pub(crate) mod sections;

#[cfg(test)]
mod tests;
