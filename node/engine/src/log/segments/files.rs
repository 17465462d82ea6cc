//! The names of segment files, and reads of their entries.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::index::Location;

pub(in crate::log) const EXTENSION: &str = "seg";
/// Entries share a read if at most this lies between them, up to [`MAX_READ_BYTES`].
const MAX_GAP_BYTES: u32 = 32 << 10;
const MAX_READ_BYTES: u32 = 256 << 10;

/// A segment has the sequence number of its first frame.
pub(in crate::log) fn path(directory: &Path, segment: u64) -> PathBuf {
    directory.join(format!("{segment:020}.{EXTENSION}"))
}

/// The segments in a directory, in ascending order.
pub(super) fn list(directory: &Path) -> io::Result<Vec<u64>> {
    let mut segments = Vec::new();
    for file in fs::read_dir(directory)? {
        let name = file?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(EXTENSION)?.strip_suffix('.'));
        segments.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    segments.sort_unstable();
    Ok(segments)
}

/// Opens a segment for writing, creates it if needed, and makes its name durable.
pub(super) fn open(directory: &Path, segment: u64) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(false).open(path(directory, segment))?;
    File::open(directory)?.sync_all()?;
    Ok(file)
}

/// Reads entries in file order, with one file open at a time.
pub(in crate::log) struct SegmentReader<'d> {
    directory: &'d Path,
    file: Option<(u64, File)>,
    // The bytes of that file from `start` on.
    buffer: Vec<u8>,
    start: u32,
}

impl<'d> SegmentReader<'d> {
    pub(in crate::log) fn new(directory: &'d Path) -> Self {
        Self { directory, file: None, buffer: Vec::new(), start: 0 }
    }

    /// The sealed value at `location`, unchecked. Reads ahead for the `upcoming` ones.
    pub(in crate::log) fn read(
        &mut self,
        location: Location,
        upcoming: impl Iterator<Item = Location>,
    ) -> io::Result<&[u8]> {
        let file = match self.file.take() {
            Some((segment, file)) if segment == location.segment => file,
            _ => {
                self.buffer.clear();
                File::open(path(self.directory, location.segment))?
            }
        };
        let mut end = location.offset + location.bytes;
        if location.offset < self.start || (end - self.start) as usize > self.buffer.len() {
            self.start = location.offset;
            for next in upcoming.take_while(|next| next.segment == location.segment) {
                let is_near = next.offset.checked_sub(end).is_some_and(|gap| gap <= MAX_GAP_BYTES);
                if !is_near || next.offset + next.bytes - self.start > MAX_READ_BYTES {
                    break;
                }
                end = next.offset + next.bytes;
            }
            self.buffer.resize((end - self.start) as usize, 0);
            file.read_exact_at(&mut self.buffer, u64::from(self.start)).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::new(io::ErrorKind::InvalidData, "the segment is truncated"),
                _ => error,
            })?;
        }
        self.file = Some((location.segment, file));
        Ok(&self.buffer[(location.offset - self.start) as usize..][..location.bytes as usize])
    }
}
