//! The sum by which the files of an export are known, to those who write, send and install them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use crate::error::{IoContext, Result};

/// Read at once: it stays in the processor's cache, and no memory of a file's size is taken from the node.
const PART_BYTES: usize = 128 << 10;

/// The length of a file, and XXH3 of its content.
///
/// # Errors
/// When it cannot be read.
pub fn checksum(path: &Path) -> Result<(u64, u64)> {
    checksum_in_steps(path, |_| Ok(()))
}

/// As [`checksum`]; `after` is told the bytes of each step, and may end it.
pub(super) fn checksum_in_steps(path: &Path, mut after: impl FnMut(usize) -> Result<()>) -> Result<(u64, u64)> {
    let mut file = File::open(path).on("open", path)?;
    let (mut hasher, mut bytes, mut buffer) = (Xxh3::new(), 0, vec![0; PART_BYTES]);
    loop {
        let read = file.read(&mut buffer).on("read", path)?;
        if read == 0 {
            return Ok((bytes, hasher.digest()));
        }
        hasher.update(&buffer[..read]);
        bytes += read as u64;
        after(read)?;
    }
}
