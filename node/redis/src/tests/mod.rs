//! Tests of whole connections. Most run on Tokio's paused clock.

mod commands;
mod databases;
mod limits;
mod reference;
mod scripts;
mod server;
mod support;
