//! Reads the elements of a large string as its bytes.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use thermocline_proto::v1::CollectionElement;
use thermocline_structures::string::portable::offset_of;

/// Yields zeros after the last element without end, so the caller must stop at the length.
pub(super) struct StringReader<I> {
    elements: I,
    position: usize,
    /// What is left of the current element: the zeros before it, and its bytes.
    zeros: usize,
    bytes: Bytes,
}

impl<I: Iterator<Item = io::Result<CollectionElement>>> StringReader<I> {
    /// Also returns the length of the string.
    pub(super) fn new(mut elements: I) -> io::Result<(Self, u64)> {
        let first = elements.next().ok_or_else(corrupt)??;
        let length = offset_of(&first.name, &first.value).ok_or_else(corrupt)? + first.value.len();
        Ok((Self { elements, position: 0, zeros: 0, bytes: Bytes::new() }, length as u64))
    }
}

impl<I: Iterator<Item = io::Result<CollectionElement>>> Read for StringReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.zeros == 0 && self.bytes.is_empty() {
            (self.zeros, self.bytes) = match self.elements.next().transpose()? {
                Some(CollectionElement { name, value, .. }) => {
                    let zeros = offset_of(&name, &value).and_then(|offset| offset.checked_sub(self.position));
                    (zeros.ok_or_else(corrupt)?, value)
                }
                None => (usize::MAX, Bytes::new()),
            };
        }
        let read = buffer.len().min(if self.zeros > 0 { self.zeros } else { self.bytes.len() });
        if self.zeros > 0 {
            buffer[..read].fill(0);
            self.zeros -= read;
        } else {
            self.bytes.copy_to_slice(&mut buffer[..read]);
        }
        self.position += read;
        Ok(read)
    }
}

fn corrupt() -> io::Error {
    io::Error::other("the elements of a large string do not have ascending offsets")
}
