//! Fuzz targets for the readers of `thermoctl import`. A target takes any bytes, and panics on a finding.

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

use std::io::{self, Cursor, Read};

use thermocline_client::Record;

pub use crate::import::follow::fuzz::replication_stream;
use crate::{
    export::RecordWriter,
    input::{Content, Source, SourcePosition, TextEncoding},
    parse::{FileFormat, Mark, ReadOptions, RecordReader, Selection},
};

/// A short compressed input can stand for gigabytes.
const MAX_TEXT_BYTES: u64 = 64 * 1024;

/// Decompression and transcoding yield the same text for any size of reads. The first byte selects `--encoding`.
pub fn import_input(input: &[u8]) {
    let Some((&selector, bytes)) = input.split_first() else { return };
    let label = ["", "utf-16le", "windows-1252", "shift_jis"][usize::from(selector & 3)];
    let text = |stream: Box<dyn Read>| {
        let encoding = label.parse::<TextEncoding>().ok();
        let reader =
            Content::open(Source::Stream(stream), &SourcePosition::default()).ok()?.into_text(encoding).ok()?;
        let mut text = Vec::new();
        reader.take(MAX_TEXT_BYTES).read_to_end(&mut text).ok()?;
        Some(text)
    };
    let whole = text(Box::new(Cursor::new(bytes.to_vec())));
    if whole.as_ref().is_some_and(|text| (text.len() as u64) < MAX_TEXT_BYTES) {
        assert_eq!(text(Box::new(ByteByByte(Cursor::new(bytes.to_vec())))), whole);
    }
}

/// Records are the same for any size of reads, after a resume, and after an export. The first byte selects the options.
pub fn import_records(input: &[u8]) {
    let Some((&flags, text)) = input.split_first() else { return };
    let format = [None, Some(FileFormat::Csv), Some(FileFormat::Jsonl), None][usize::from(flags & 3)];
    let options = ReadOptions {
        selection: Selection {
            key: (flags & 4 != 0).then(|| "k".to_owned()),
            value: (flags & 8 != 0).then(|| "v".to_owned()),
        },
        trim: flags & 16 != 0,
        delimiter: (flags & 32 != 0).then_some(b'\t'),
        skip_lines: u64::from(flags >> 7),
    };
    let (records, ends) = read(text, format, &options);
    assert_eq!(read(ByteByByte(text), format, &options).0, records);
    assert!(ends.is_sorted_by(|left, right| left.offset < right.offset));

    let Some(&middle) = ends.get(ends.len() / 2) else { return };
    let resumed =
        RecordReader::with_options(ByteByByte(text), format, &options).and_then(|mut reader| reader.skip_to(middle));
    assert_eq!(resumed.ok(), Some(true));

    for format in [FileFormat::Jsonl, FileFormat::Csv] {
        // A store has no empty keys.
        let stored: Vec<Record> = records.iter().filter(|record| !record.key.is_empty()).cloned().collect();
        assert_eq!(read(export(&stored, format).as_slice(), Some(format), &ReadOptions::default()).0, stored);
    }
}

/// The records before the first error, and where each ends.
fn read(input: impl Read, format: Option<FileFormat>, options: &ReadOptions) -> (Vec<Record>, Vec<Mark>) {
    let Ok(mut reader) = RecordReader::with_options(input, format, options) else { return (Vec::new(), Vec::new()) };
    std::iter::from_fn(|| reader.next_record().ok().flatten())
        .map(|record| (Record { key: record.key, value: record.value, version: 1 }, record.end))
        .unzip()
}

fn export(records: &[Record], format: FileFormat) -> Vec<u8> {
    let is_binary = |bytes: &[u8]| std::str::from_utf8(bytes).is_err();
    let base64 = records.iter().any(|record| is_binary(&record.key) || is_binary(&record.value));
    let mut output = Vec::new();
    let mut writer = RecordWriter::new(&mut output, format, base64, String::new());
    let written = writer.begin().and_then(|()| records.iter().try_for_each(|record| writer.write(record)));
    assert!(written.is_ok(), "{written:?}");
    output
}

/// Yields one byte per read, as a pipe may.
struct ByteByByte<R>(R);

impl<R: Read> Read for ByteByByte<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(1);
        self.0.read(&mut buffer[..length])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edited_compressed_input_is_refused_or_read_in_any_chunks() {
        replay::check("import-input", import_input);
    }

    #[test]
    fn edited_records_are_refused_or_round_trip() {
        replay::check("import-records", import_records);
    }

    #[test]
    fn an_edited_replication_stream_is_refused_or_decoded_in_any_chunks() {
        replay::check("replication-stream", replication_stream);
    }
}
