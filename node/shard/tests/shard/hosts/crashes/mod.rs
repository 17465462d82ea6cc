//! A node that is killed before each of its writes in turn: of its log, of what is applied, of a snapshot that is installed, of
//! a split, a merge and a removal.

mod changes;
mod hosts;
mod machines;
mod process;
mod slow_wipe;
pub mod stopping;
