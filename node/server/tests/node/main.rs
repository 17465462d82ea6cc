//! The node as a process, by what it answers over the wire and on its command line.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin;
mod configuration;
mod data;
mod health;
mod lifecycle;
mod limits;
mod observability;
mod overload;
mod resources;
mod shards;
mod support;
mod tiering;
