//! The fuzz target of a cell's backup.

use bytes::Bytes;

use super::format::{CellBackup, FORMAT, checksum, decode_page, encode_page};
use crate::format::{ObjectRef, sha256};
use crate::manifest;

/// Any manifest is read without a panic, and a page is refused or round-trips. The input lacks the page's checksum.
pub fn cell_backup(input: &[u8]) {
    let _ = manifest::decode::<CellBackup>(input, "manifest", FORMAT);
    let _ = decode_page("id", 0, Bytes::copy_from_slice(input));
    let checksum = checksum("id", 0, &ObjectRef { sha256: sha256(input), size: input.len() as u64 });
    let Ok(page) = decode_page("id", 0, [checksum.as_bytes(), input].concat().into()) else { return };
    let stored = encode_page("id", 0, &page);
    assert_eq!(decode_page("id", 0, stored), Ok(page));
}
