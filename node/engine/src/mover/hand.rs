//! The key ranges in front of an evictor's hand. Pure decisions.

use crate::range::KeyRange;
use crate::rocks::{FileFacts, last_level};

/// Consecutive segments from `hand` to the end of the key space. There is at least one.
pub(super) fn segments<'a>(
    files: &'a [FileFacts],
    hand: &[u8],
    bytes: u64,
) -> impl Iterator<Item = KeyRange> + use<'a> {
    std::iter::successors(Some(segment(files, hand, bytes)), move |before| Some(segment(files, before.end()?, bytes)))
}

/// The range from `hand` on in which files of about so many bytes begin. `files` are in the order of their first keys.
fn segment(files: &[FileFacts], hand: &[u8], bytes: u64) -> KeyRange {
    let rest = KeyRange::all().from_key(hand);
    let all: u64 = files.iter().map(|file| file.bytes).sum();
    if bytes >= all {
        return rest;
    }
    // The levels above spread over the key space like the last one.
    let sorted: u64 = last_level(files).map(|file| file.bytes).sum();
    let mut left = (bytes as f64 * sorted as f64 / all as f64) as u64;
    for file in last_level(files).filter(|file| file.first.as_slice() >= hand) {
        if left == 0 && file.first != hand {
            return rest.until_key(&file.first);
        }
        left = left.saturating_sub(file.bytes);
    }
    rest
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_ends_at_a_file_once_it_is_large_enough_and_is_never_empty() {
        let file = |first: &str| FileFacts { level: 6, first: first.into(), last: first.into(), bytes: 10 };
        let files = ["a", "c", "e", "g"].map(file);
        let range = |start: &str, end: &str| KeyRange::new(start, end).unwrap();
        assert_eq!(segment(&files, b"", 20), range("", "e"));
        assert_eq!(segment(&files, b"c", 0), range("c", "e"));
        assert_eq!(segment(&files, b"d", 30), range("d", ""));
        assert_eq!(segment(&[], b"", 5), KeyRange::all());
        assert_eq!(segments(&files, b"", 20).collect::<Vec<_>>(), [range("", "e"), range("e", "")]);
    }
}
