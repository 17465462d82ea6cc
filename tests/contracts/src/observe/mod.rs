//! Reads the files and runs the programs of a build, and hands what they hold and print to the extractors.

mod api_server;
mod cluster;
pub mod files;
pub mod flags;
pub mod manifests;
pub mod node;
pub mod operator;
pub mod plugin;
mod process;
pub mod thermoctl;

use std::path::{Path, PathBuf};

/// A file or directory under `inputs/`.
fn input(name: &str) -> PathBuf {
    Path::new(crate::build::CRATE).join("inputs").join(name)
}
