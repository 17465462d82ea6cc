//! `thermoctl` as a person or a script runs it, in one program.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod command_line;
mod partly_done;
mod plugin;
#[path = "../../../tests/client/shards/scripted.rs"]
#[allow(dead_code)] // Shared with the client's tests.
mod scripted;
mod stats;
#[path = "../../../tests/client/support/mod.rs"]
#[allow(dead_code)]
mod support;
mod transfer;
