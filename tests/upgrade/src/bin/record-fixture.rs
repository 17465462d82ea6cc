//! Records a fixture with the released programs. Run it through `scripts/record-fixture`, which hides the host's name and paths.

use std::path::PathBuf;

use anyhow::{Result, bail};
use thermocline_harness::Programs;
use thermocline_upgrade::fixture;

fn main() -> Result<()> {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [directory, archive] = arguments.as_slice() else { bail!("usage: record-fixture EMPTY_DIRECTORY ARCHIVE") };
    fixture::record(&Programs::released()?, directory, archive)
}
