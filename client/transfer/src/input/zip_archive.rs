//! Reads the one data file of a zip archive.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

use flate2::{CrcReader, bufread::DeflateDecoder};
use zip::{CompressionMethod, ZipArchive, result::ZipError};

use super::{Source, SourcePosition, Tracked, invalid, rejoin};
use crate::parse::quoted_list;

const DATA_EXTENSIONS: [&str; 5] = ["csv", "tsv", "json", "jsonl", "ndjson"];
/// Entries by which Office Open XML and OpenDocument files are recognised.
const WORKBOOK_ENTRIES: [&str; 2] = ["[Content_Types].xml", "mimetype"];

#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error("the zip archive is truncated or corrupt")]
    Unreadable(#[from] ZipError),
    #[error("copying the zip archive to a temporary file failed; set TMPDIR, or import it as a file")]
    Spool(#[source] io::Error),
}

fn unreadable(error: ZipError) -> io::Error {
    io::Error::other(ArchiveError::from(error))
}

/// `head` was already read from `source`.
pub(super) fn open_data_file(head: Vec<u8>, source: Source, position: &SourcePosition) -> io::Result<Box<dyn Read>> {
    let file = match source {
        Source::File(file) => file,
        // The directory of an archive is at its end.
        Source::Stream(stream) => {
            spool(rejoin(head, stream)).map_err(|error| io::Error::other(ArchiveError::Spool(error)))?
        }
    };
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(unreadable)?;
    let names: Result<Vec<String>, _> = archive.file_names().map(|name| name.map(String::from)).collect();
    let index = choose(&names.map_err(unreadable)?).map_err(invalid)?;

    // The library's reader borrows the archive, so the entry is located with it and then read directly.
    let (start, length, method, checksum) = {
        let entry = archive.by_index_raw(index).map_err(unreadable)?;
        if entry.encrypted() {
            return Err(invalid("the zip archive is encrypted; extract it first"));
        }
        let start = entry.data_start().ok_or_else(|| unreadable(ZipError::FileNotFound))?;
        (start, entry.compressed_size(), entry.compression(), entry.crc32())
    };
    let mut file = archive.into_inner();
    file.seek(SeekFrom::Start(start))?;
    let stored = Tracked { input: file, position: position.clone() }.take(length);
    let content: Box<dyn Read> = match method {
        CompressionMethod::Stored => Box::new(stored),
        CompressionMethod::Deflated => Box::new(DeflateDecoder::new(BufReader::new(stored))),
        _ => return Err(invalid("the zip archive uses a compression method other than Deflate; extract it first")),
    };
    Ok(Box::new(Verified { content: CrcReader::new(content), checksum }))
}

fn spool(mut stream: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut stream, &mut file)?;
    Ok(file)
}

/// The index of the only file, or else of the only file with the extension of a data format.
fn choose(names: &[String]) -> Result<usize, String> {
    if names.iter().any(|name| WORKBOOK_ENTRIES.contains(&name.as_str())) {
        return Err("the file is a workbook or another office document; save the sheet as CSV".to_owned());
    }
    let is_visible = |name: &str| {
        let file_name = name.rsplit('/').next().unwrap_or_default();
        !file_name.is_empty() && !file_name.starts_with('.')
    };
    let is_data = |name: &str| {
        let extension = Path::new(name).extension().unwrap_or_default();
        DATA_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
    };
    let files: Vec<usize> = (0..names.len()).filter(|index| is_visible(&names[*index])).collect();
    let data: Vec<usize> = files.iter().copied().filter(|index| is_data(&names[*index])).collect();
    match (files.as_slice(), data.as_slice()) {
        ([only], _) | (_, [only]) => Ok(*only),
        ([], _) => Err("the zip archive contains no file".to_owned()),
        _ => Err(format!(
            "the zip archive contains several files: {}; import one with `unzip -p ARCHIVE NAME | thermoctl import`",
            quoted_list(files.iter().map(|index| &names[*index]))
        )),
    }
}

/// Fails at the end of the content if its CRC-32 differs.
struct Verified {
    content: CrcReader<Box<dyn Read>>,
    checksum: u32,
}

impl Read for Verified {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.content.read(buffer)?;
        if length == 0 && !buffer.is_empty() && self.content.crc().sum() != self.checksum {
            return Err(invalid("the checksum does not match"));
        }
        Ok(length)
    }
}
