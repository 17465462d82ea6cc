//! Turns the bytes of a file or pipe into UTF-8 text: decompresses them, then transcodes them.

mod compression;
mod encoding;
mod frames;
mod streamed;
mod supply;
mod zip_archive;

use std::{
    cell::Cell,
    fs::{self, File},
    io::{self, Cursor, Read},
    path::{Path, PathBuf},
    rc::Rc,
};

pub use encoding::TextEncoding;
use thermocline_structures::rdb;

pub(crate) use self::supply::Supply;
use self::{streamed::StreamedInput, supply::SharedStream};
use crate::{error::TransferError, interrupt::Interrupt, parse::LineError};

/// An open file or pipe.
pub struct Input {
    pub(crate) content: Content,
    pub(crate) position: SourcePosition,
    pub(crate) supply: Supply,
    pub(crate) path: PathBuf,
    /// `None` unless it is a regular file.
    pub length: Option<u64>,
}

impl Input {
    /// Whether it starts as an RDB file.
    pub fn is_rdb(&self) -> bool {
        rdb::is_header(&self.content.head)
    }

    /// Opens `path`, or standard input for `-`, and detects its compression.
    pub fn open(path: &Path, interrupt: &Interrupt) -> Result<Self, TransferError> {
        let ((source, supply), position) = (open(path, interrupt)?, SourcePosition::default());
        let content = Content::open(source, &position).map_err(|source| {
            if interrupt.asked() {
                TransferError::Interrupted { records: 0, resume: "run the same command again" }
            } else {
                TransferError::Refused { source: LineError::Read { line: 1, source } }
            }
        })?;
        let length = if let Supply::File(length) = &supply { Some(*length) } else { None };
        Ok(Self { content, position, supply, path: path.to_owned(), length })
    }
}

/// The input, and its length where it is a file. What else it may be, standard input, a pipe, a device, can wait for ever, and
/// is interrupted then.
fn open(path: &Path, interrupt: &Interrupt) -> Result<(Source, Supply), TransferError> {
    let streamed = |input: StreamedInput| {
        let shared = SharedStream::new(input);
        (Source::Stream(Box::new(shared.clone())), Supply::Stream(shared))
    };
    if path.as_os_str() == "-" {
        return Ok(streamed(StreamedInput::stdin(interrupt.clone())));
    }
    let failed = |source| TransferError::Read { path: path.to_owned(), source };
    let metadata = fs::metadata(path).map_err(failed)?;
    if metadata.is_dir() {
        return Err(TransferError::Usage(format!("{} is a directory; pass a CSV or JSON file", path.display())));
    }
    if !metadata.is_file() {
        return Ok(streamed(StreamedInput::file(path.to_owned(), interrupt.clone())));
    }
    let file = File::open(path).map_err(failed)?;
    Ok((Source::File(file), Supply::File(metadata.len())))
}

/// The bytes of an import, as they are stored.
pub enum Source {
    /// A regular file.
    File(File),
    /// Input that cannot seek.
    Stream(Box<dyn Read>),
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::File(file) => file.read(buffer),
            Self::Stream(stream) => stream.read(buffer),
        }
    }
}

/// How much of a [`Source`] was read. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct SourcePosition {
    bytes: Rc<Cell<u64>>,
    at_end: Rc<Cell<bool>>,
}

impl SourcePosition {
    /// Bytes read, before decompression.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }
}

/// Keeps a [`SourcePosition`] up to date.
struct Tracked<R> {
    input: R,
    position: SourcePosition,
}

impl<R: Read> Read for Tracked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.position.bytes.set(self.position.bytes() + length as u64);
        self.position.at_end.set(length == 0 && !buffer.is_empty());
        Ok(length)
    }
}

/// The decompressed bytes of a [`Source`].
pub struct Content {
    head: Vec<u8>,
    rest: Box<dyn Read>,
}

impl Content {
    /// Fails if the source cannot be read, or is an archive that is not supported.
    pub fn open(source: Source, position: &SourcePosition) -> io::Result<Self> {
        let mut rest = compression::decompress(source, position)?;
        Ok(Self { head: read_head(&mut rest, rdb::HEADER_BYTES as u64)?, rest })
    }

    /// The bytes as they are.
    pub fn into_bytes(self) -> Box<dyn Read> {
        Box::new(rejoin(self.head, self.rest))
    }

    /// UTF-8 passes through unchanged and unchecked, including its byte order mark. Fails if the encoding is not supported.
    pub fn into_text(self, encoding: Option<TextEncoding>) -> io::Result<Box<dyn Read>> {
        encoding::transcode(self.into_bytes(), encoding)
    }
}

/// Reads the first `length` bytes, or fewer if the input is shorter.
fn read_head(input: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(length).read_to_end(&mut head)?;
    Ok(head)
}

/// Undoes [`read_head`].
fn rejoin(head: Vec<u8>, rest: impl Read) -> impl Read {
    Cursor::new(head).chain(rest)
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
#[path = "input_test.rs"]
mod tests;
