//! Tests of whole connections. Most run on Tokio's paused clock.

mod blocking;
mod buffers;
mod commands;
mod databases;
mod disconnects;
mod journal;
mod large_strings;
mod limits;
mod notifications;
mod pair;
mod pipelines;
mod reference;
mod scripts;
mod server;
mod support;
mod tracking;
