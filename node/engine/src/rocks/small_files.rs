//! Chooses the small files of a last level that are worth merging. Pure decisions.
//!
//! Each load leaves a file there, and RocksDB never compacts files that nothing overlaps. A merge compresses the records again,
//! so it waits until the files are tiny or many.

use std::ops::Range;

/// Up to this many files, only tiny ones are merged.
const MANY_FILES: usize = 4096;
const TINY_BYTES: u64 = 1 << 20;
/// A load may continue after one of the newest files. A merged file across that gap would keep it out of the last level.
const NEWEST_FILES: usize = 64;
const MOST_INPUTS: usize = 128;

/// The first adjacent files to merge. `files` are numbers and sizes in key order, and `file_bytes` is the tier's target size.
pub(super) fn next_group(files: &[(u64, u64)], file_bytes: u64) -> Option<Range<usize>> {
    let small = if files.len() > MANY_FILES { file_bytes / 4 } else { TINY_BYTES.min(file_bytes / 4) };
    let mut numbers: Vec<u64> = files.iter().map(|(number, _)| *number).collect();
    let newest = *numbers.select_nth_unstable(files.len().checked_sub(NEWEST_FILES)?).1;
    let (mut start, mut total) = (0, 0);
    for (index, &(number, bytes)) in files.iter().enumerate() {
        if bytes < small && number < newest {
            total += bytes;
            if total >= file_bytes || index + 1 - start == MOST_INPUTS {
                return Some(start..index + 1);
            }
        } else if total >= 2 * small && number < newest {
            return Some(start..index);
        } else {
            (start, total) = (index + 1, 0);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn files(count: u64, bytes: u64) -> Vec<(u64, u64)> {
        (0..count).map(|number| (number, bytes)).collect()
    }

    #[test]
    fn files_are_merged_if_they_are_tiny_or_many() {
        let groups = [(60, 1), (1000, 1), (1000, MIB / 2), (4096, 2 * MIB), (4097, 2 * MIB), (40_000, 4 * MIB)]
            .map(|(count, bytes)| next_group(&files(count, bytes), 16 * MIB));
        assert_eq!(groups, [None, Some(0..128), Some(0..32), None, Some(0..8), None]);
    }

    #[test]
    fn a_group_has_no_large_file_and_spans_no_place_where_a_load_continues() {
        let mut files = files(1000, MIB / 2);
        files[10].0 = 1000;
        files[20].1 = 16 * MIB;
        assert_eq!(next_group(&files, 16 * MIB), Some(11..20));
    }
}
