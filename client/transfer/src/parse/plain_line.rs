//! Recognizes the most common JSON line without allocating: a key and a value that are strings without escapes.

use std::{io::Read, ops::Range};

use super::Scanner;

/// Far below the limit of a value.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// Consumes the next line if it has this form and is completely buffered, and returns its key and value.
pub(super) fn read<R: Read>(scanner: &mut Scanner<R>, max_key_bytes: usize) -> Option<(&[u8], &[u8])> {
    let key = member(scanner, 0, b'{', b"\"key\":")?;
    let value = member(scanner, key.end + 1, b',', b"\"value\":")?;
    let length = match scanner.peeked(MAX_LINE_BYTES).get(value.end + 1..)? {
        [b'}', b'\n', ..] => value.end + 3,
        [b'}', b'\r', b'\n', ..] => value.end + 4,
        _ => return None,
    };
    if key.is_empty() || key.len() > max_key_bytes || std::str::from_utf8(scanner.peeked(length)).is_err() {
        return None;
    }
    let line = scanner.take(length);
    Some((&line[key], &line[value]))
}

/// The content of the string that follows `separator` and `name` at `index`.
fn member<R: Read>(scanner: &Scanner<R>, index: usize, separator: u8, name: &[u8]) -> Option<Range<usize>> {
    let text = scanner.peeked(MAX_LINE_BYTES);
    let rest = skip_space(text.get(index..)?.strip_prefix(&[separator])?).strip_prefix(name)?;
    let start = text.len() - skip_space(rest).strip_prefix(b"\"")?.len();
    let end = start + scanner.plain_run(start, MAX_LINE_BYTES, |byte| (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    (text.get(end) == Some(&b'"')).then_some(start..end)
}

fn skip_space(text: &[u8]) -> &[u8] {
    text.strip_prefix(b" ").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use crate::parse::{FileFormat, RecordReader};

    /// Whether the line is recognized. If so, the general parser must agree.
    fn is_recognized(text: &[u8]) -> bool {
        let open = || RecordReader::new(text, FileFormat::Jsonl).unwrap();
        let mut reader = open();
        let Some((key, value)) = reader.next_plain(3) else { return false };
        let record = open().next_record().unwrap().unwrap();
        assert_eq!((key, value), (&record.key[..], &record.value[..]));
        assert_eq!(reader.mark(), record.end);
        true
    }

    #[test]
    fn a_plain_line_agrees_with_the_general_parser_whatever_byte_changes() {
        for line in ["{\"key\":\"abc\",\"value\":\"\"}\n", "{\"key\": \"é\", \"value\": \"n }\"}\r\n"] {
            assert!(is_recognized(line.as_bytes()));
            for index in 0..line.len() {
                assert!(!is_recognized(&line.as_bytes()[..index]));
                for byte in *b"\0\n\r \"\\,{}x\x7f\xff" {
                    let mut changed = line.as_bytes().to_vec();
                    changed[index] = byte;
                    is_recognized(&changed);
                }
            }
        }
        assert!(!is_recognized(b"{\"key\":\"abcd\",\"value\":\"\"}\n"));
        assert!(!is_recognized(b"{\"key\":\"\",\"value\":\"\"}\n"));
    }
}
