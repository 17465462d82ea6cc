//! Reads a file from its device, without using or filling the page cache.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

/// Direct I/O needs offsets, lengths and buffers that are multiples of the device's sector.
const ALIGNMENT: usize = 4096;

pub(super) struct DirectFile(File);

impl DirectFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        match File::options().read(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path) {
            // The file system has no direct I/O.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => File::open(path),
            opened => opened,
        }
        .map(Self)
    }

    /// Reads `length` bytes, or fewer at the end of the file.
    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let skipped = (offset % ALIGNMENT as u64) as usize;
        let wanted = (skipped + length).next_multiple_of(ALIGNMENT);
        let mut buffer = vec![0; wanted + ALIGNMENT];
        let start = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        let mut filled = 0;
        while filled < wanted && filled % ALIGNMENT == 0 {
            match self.0.read_at(&mut buffer[start + filled..start + wanted], offset - skipped as u64 + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buffer.truncate(start + filled.min(skipped + length));
        buffer.drain(..buffer.len().min(start + skipped));
        Ok(buffer)
    }
}
