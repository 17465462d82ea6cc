//! Shorthands for the tests of this module.

use bytes::Bytes;

use super::write::{Key, Write};

pub(super) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

pub(super) fn key(name: &str) -> Key {
    Key { database: 0, name: name.to_owned().into() }
}

pub(super) fn lines(writes: &[Write]) -> Vec<String> {
    writes.iter().map(|write| String::from_utf8_lossy(&write.words.join(&b' ')).into_owned()).collect()
}
