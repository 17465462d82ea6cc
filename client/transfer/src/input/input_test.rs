//! Compressed and transcoded input.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::io::Write;

use super::*;
use crate::text::decode_base64;

const TEXT: &str = "key,value\npear,green\nplum,blue\n";
/// `TEXT` as `xz` compresses it. The library's encoder is not compiled in.
const XZ: &str = "/Td6WFoAAATm1rRGAgAhARYAAAB0L+WjAQAea2V5LHZhbHVlCnBlYXIsZ3JlZW4KcGx1bSxibHVlCgAAgOtoBlUahy4AATcf6hiJPR+2830BAAAAAARZWg==";

/// The text that was read, and the error that followed it.
fn read(bytes: &[u8], encoding: Option<&str>) -> (String, Option<String>) {
    let source = Source::Stream(Box::new(Cursor::new(bytes.to_vec())));
    let mut text = Vec::new();
    let result = Content::open(source, &SourcePosition::default())
        .and_then(|content| content.into_text(encoding.map(|label| label.parse().unwrap())))
        .and_then(|mut input| input.read_to_end(&mut text));
    (String::from_utf8_lossy(&text).into_owned(), result.err().map(|error| error.to_string()))
}

fn written<W: Write>(mut encoder: W) -> W {
    encoder.write_all(TEXT.as_bytes()).unwrap();
    encoder
}

fn streams() -> [(&'static str, Vec<u8>); 5] {
    let checksummed = lz4_flex::frame::FrameInfo::new().content_checksum(true);
    [
        ("gzip", written(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast())).finish().unwrap()),
        ("zstd", ruzstd::encoding::compress_to_vec(TEXT.as_bytes(), ruzstd::encoding::CompressionLevel::Fastest)),
        ("bzip2", written(bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast())).finish().unwrap()),
        ("xz", decode_base64(XZ).unwrap()),
        ("lz4", written(lz4_flex::frame::FrameEncoder::with_frame_info(checksummed, Vec::new())).finish().unwrap()),
    ]
}

fn zipped(names: &[&str]) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for name in names {
        archive.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
        archive.write_all(if name.contains("fruit") { TEXT } else { "other" }.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn concatenated_members_are_read_as_one_stream() {
    for (name, bytes) in streams() {
        assert_eq!(read(&bytes, None), (TEXT.to_owned(), None), "{name}");
        assert_eq!(read(&bytes.repeat(3), None), (TEXT.repeat(3), None), "{name}");
    }
    let [_, (_, zstd), ..] = streams();
    assert_eq!(read(&[&b"\x50\x2a\x4d\x18\x02\0\0\0ab"[..], &zstd].concat(), None), (TEXT.to_owned(), None));
}

#[test]
fn truncation_at_any_byte_is_an_error() {
    for (name, bytes) in streams().into_iter().chain([("zip", zipped(&["fruit.csv"]))]) {
        for length in 10..bytes.len() {
            let error = read(&bytes[..length], None).1.unwrap_or_default();
            assert!(error.contains(name) && error.contains("truncated"), "{name} cut at {length}: {error}");
        }
    }
}

#[test]
fn a_changed_byte_is_an_error() {
    for (name, mut bytes) in streams() {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        assert!(read(&bytes, None).1.is_some_and(|error| error.contains(name)), "{name}");
    }
    let mut archive = zipped(&["fruit.csv"]);
    archive[50] ^= 1;
    assert!(read(&archive, None).1.is_some_and(|error| error.contains("zip")));
}

#[test]
fn a_zip_archive_must_have_one_data_file() {
    for names in [&["fruit"][..], &["README.txt", "__MACOSX/._x.csv", "data/fruit.CSV"]] {
        assert_eq!(read(&zipped(names), None), (TEXT.to_owned(), None), "{names:?}");
    }
    for (names, expected) in [
        (&["a.csv", "b.json"][..], r#"several files: "a.csv", "b.json""#),
        (&["[Content_Types].xml", "xl/workbook.xml"], "save the sheet as CSV"),
        (&[], "no file"),
    ] {
        let error = read(&zipped(names), None).1.unwrap();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn utf_16_is_detected_with_and_without_a_byte_order_mark() {
    // Long enough for characters to straddle the buffers.
    let long = "key,é😀\n".repeat(5000);
    for text in [format!("\u{feff}{long}"), long] {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
            assert_eq!(read(&bytes, None), (text.clone(), None));
            assert!(read(&bytes[..bytes.len() - 1], None).1.unwrap().contains("truncated"));
        }
    }
}

#[test]
fn a_legacy_encoding_is_used_only_when_named() {
    assert_eq!(read(b"caf\xe9 \x80", None).0, "caf\u{fffd} \u{fffd}");
    assert_eq!(read(b"caf\xe9 \x80", Some("Latin-1")), ("café €".to_owned(), None));
    assert_eq!(read("\u{feff}é".as_bytes(), Some("cp1252")).0, "\u{feff}é", "a byte order mark takes precedence");
    let (before, error) = read(b"a\n\x93\xfa\n\xff\n", Some("shift_jis"));
    assert!(before == "a\n日\n" && error.unwrap().contains("not valid Shift_JIS"));
    assert!("klingon".parse::<TextEncoding>().is_err());
}
