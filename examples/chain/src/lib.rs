//! A blockchain's state and history on Thermocline. Start with README.md and [`Chain`].

mod block;
mod chain;
pub mod history;
pub mod trace;
pub mod transfers;

pub use block::{Block, Tip, Write};
pub use chain::{Chain, block_key, state_key};
