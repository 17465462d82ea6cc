//! Detects compression by its magic bytes, and decompresses as a stream.

use std::io::{self, BufReader, Read};

use super::{
    Source, SourcePosition, Tracked,
    frames::{Lz4Frames, ZstdFrames},
    read_head, rejoin, zip_archive,
};

/// The longest signature is that of bzip2.
const MAGIC_BYTES: u64 = 10;
/// `xz -9` needs 65 MiB.
const XZ_MEMORY_LIMIT_KIB: u32 = 256 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compression {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
    Lz4,
    Zip,
}

impl Compression {
    const fn detect(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            // The second is a skippable frame, which pzstd writes first.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            // "BZh" alone could be text, so the signature of a block or of the stream's end must follow.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, 0x38, ..] => Some(Self::Bzip2),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => Some(Self::Lz4),
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Some(Self::Zip),
            _ => None,
        }
    }
}

/// The content of `source`. Concatenated members or frames are read as one stream.
pub(super) fn decompress(mut source: Source, position: &SourcePosition) -> io::Result<Box<dyn Read>> {
    let head = read_head(&mut source, MAGIC_BYTES)?;
    let compression = Compression::detect(&head);
    let stored = |head: Vec<u8>, source: Source| {
        BufReader::new(Tracked { input: rejoin(head, source), position: position.clone() })
    };
    let (name, decoder): (_, Box<dyn Read>) = match compression {
        None => return Ok(Box::new(stored(head, source))),
        Some(Compression::Gzip) => ("gzip", Box::new(flate2::bufread::MultiGzDecoder::new(stored(head, source)))),
        Some(Compression::Zstd) => ("zstd", Box::new(ZstdFrames::new(stored(head, source)))),
        Some(Compression::Bzip2) => ("bzip2", Box::new(bzip2::bufread::MultiBzDecoder::new(stored(head, source)))),
        Some(Compression::Xz) => {
            ("xz", Box::new(lzma_rust2::XzReader::new_mem_limit(stored(head, source), true, XZ_MEMORY_LIMIT_KIB)))
        }
        Some(Compression::Lz4) => ("lz4", Box::new(Lz4Frames::new(stored(head, source)))),
        Some(Compression::Zip) => ("zip", zip_archive::open_data_file(head, source, position)?),
    };
    Ok(Box::new(Decompressed { name, decoder, position: position.clone() }))
}

#[derive(Debug, thiserror::Error)]
enum DecompressionError {
    #[error("the {0} data is truncated")]
    Truncated(&'static str, #[source] io::Error),
    #[error("the {0} data is corrupt or cannot be decompressed")]
    Corrupt(&'static str, #[source] io::Error),
}

/// Names the format in a decoder's errors, and tells truncation from corruption.
struct Decompressed {
    name: &'static str,
    decoder: Box<dyn Read>,
    position: SourcePosition,
}

impl Read for Decompressed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(buffer).map_err(|source| {
            io::Error::other(if self.position.at_end.get() {
                DecompressionError::Truncated(self.name, source)
            } else {
                DecompressionError::Corrupt(self.name, source)
            })
        })
    }
}
