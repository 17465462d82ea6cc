//! Tests of whole connections. Most run on Tokio's paused clock.

mod commands;
mod limits;
mod reference;
mod support;
