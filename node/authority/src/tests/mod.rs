//! Tests of the state machine, and of whole cells in one process.

mod backup;
mod byzantine;
mod cell;
pub(crate) mod fixtures;
mod proxy;
mod recovery;
mod requests;
mod retention;
mod state;
