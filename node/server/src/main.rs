//! The storage node's process: command line in, exit code out. See [`thermocline_node`] for what is in between.

mod mapped_arrays;

use std::process::ExitCode;

use clap::Parser;
use thermocline_node::args::Args;
use thermocline_node::process;

#[global_allocator]
static ALLOCATOR: mapped_arrays::MappedArrays = mapped_arrays::MappedArrays;

fn main() -> ExitCode {
    process::main(&Args::parse())
}
