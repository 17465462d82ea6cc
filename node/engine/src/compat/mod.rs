//! Released items of [`heat`](crate::heat) and [`classify`](crate::classify) that the engine does not use. Those modules
//! re-export and test them.

pub(crate) mod choice;
pub(crate) mod classifier;
pub(crate) mod explain;
pub(crate) mod sketch;
mod survey;
pub(crate) mod tracker;
