//! Holds a collection until all of it is known, so that no part of a broken one is written. A large one goes to a temporary file.

use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use bytes::Bytes;
use tempfile::SpooledTempFile;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};
use thermocline_structures::portable::Type;

const MEMORY_BYTES: usize = 4 << 20;
/// The weight of one part, unless it has a single element.
pub(super) const PART_BYTES: usize = 1 << 20;

/// The elements of one collection.
#[derive(Debug)]
pub struct Spool {
    /// Its key, type and expiry. `length` counts the elements so far.
    head: TypedRecord,
    file: BufWriter<SpooledTempFile>,
    /// The size of the names and values.
    bytes: usize,
    has_field_ttls: bool,
}

impl Spool {
    /// Starts with the first part of a collection.
    pub fn new(mut first: TypedRecord) -> io::Result<Self> {
        let elements = std::mem::take(&mut first.elements);
        let file = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES));
        let mut spool =
            Self { head: TypedRecord { length: 0, offset: 0, ..first }, file, bytes: 0, has_field_ttls: false };
        spool.append(&elements)?;
        Ok(spool)
    }

    /// The collection without its elements.
    pub const fn head(&self) -> &TypedRecord {
        &self.head
    }

    /// Whether any element expires.
    pub(crate) const fn has_field_ttls(&self) -> bool {
        self.has_field_ttls
    }

    /// Replaces the key, the type and the expiry.
    pub fn with_head(self, head: TypedRecord) -> Self {
        Self { head: TypedRecord { length: self.head.length, ..head }, ..self }
    }

    /// Whether an import can write the collection at once.
    pub const fn fits_one_request(&self) -> bool {
        self.bytes + self.head.length as usize * element_overhead(self.head.key.len()) <= PART_BYTES
    }

    /// The whole collection, in memory.
    pub fn into_record(self) -> io::Result<TypedRecord> {
        let mut parts = self.into_parts(usize::MAX, 0)?;
        let elements = (0..parts.next.length).map(|_| parts.read_element()).collect::<io::Result<_>>()?;
        Ok(TypedRecord { elements, ..parts.next })
    }

    /// The elements, in order.
    pub(crate) fn into_elements(self) -> io::Result<impl Iterator<Item = io::Result<CollectionElement>>> {
        let mut parts = self.into_parts(usize::MAX, 0)?;
        Ok((0..parts.next.length).map(move |_| parts.read_element().map_err(explained)))
    }

    /// Adds the next elements.
    pub fn append(&mut self, elements: &[CollectionElement]) -> io::Result<()> {
        for element in elements {
            for bytes in [&element.name, &element.value] {
                self.file.write_all(&bytes.len().to_ne_bytes()).map_err(explained)?;
                self.file.write_all(bytes).map_err(explained)?;
                self.bytes += bytes.len();
            }
            self.file.write_all(&element.score.to_ne_bytes()).map_err(explained)?;
            self.file.write_all(&element.expires_at_ms.to_ne_bytes()).map_err(explained)?;
            self.has_field_ttls |= element.expires_at_ms != 0;
        }
        self.head.length += elements.len() as u64;
        Ok(())
    }

    /// Divides the collection into parts of at most `max_elements`. An element weighs its bytes and `overhead`.
    pub(super) fn into_parts(self, max_elements: usize, overhead: usize) -> io::Result<Parts> {
        let mut file = self.file.into_inner().map_err(|error| explained(error.into_error()))?;
        file.rewind().map_err(explained)?;
        Ok(Parts { next: self.head, file: BufReader::new(file), held_back: None, max_elements, overhead })
    }
}

/// The parts of a spooled collection, in order.
pub(super) struct Parts {
    /// The next part, without its elements.
    next: TypedRecord,
    file: BufReader<SpooledTempFile>,
    held_back: Option<CollectionElement>,
    max_elements: usize,
    overhead: usize,
}

impl Parts {
    /// `None` after the last part.
    pub(super) fn next_part(&mut self) -> io::Result<Option<TypedRecord>> {
        let (mut part, mut bytes) = (self.next.clone(), 0);
        while self.next.offset < part.length && part.elements.len() < self.max_elements {
            let element = self.held_back.take().map_or_else(|| self.read_element(), Ok).map_err(explained)?;
            bytes += weight(&element, self.overhead);
            if bytes > PART_BYTES && !part.elements.is_empty() {
                self.held_back = Some(element);
                break;
            }
            part.elements.push(element);
            self.next.offset += 1;
        }
        part.more = self.next.offset < part.length;
        Ok((!part.elements.is_empty()).then_some(part))
    }

    fn read_element(&mut self) -> io::Result<CollectionElement> {
        let (name, value, mut score, mut expiry) = (self.read_bytes()?, self.read_bytes()?, [0; 8], [0; 8]);
        self.file.read_exact(&mut score)?;
        self.file.read_exact(&mut expiry)?;
        Ok(CollectionElement {
            name,
            value,
            score: f64::from_ne_bytes(score),
            expires_at_ms: u64::from_ne_bytes(expiry),
        })
    }

    fn read_bytes(&mut self) -> io::Result<Bytes> {
        let mut length = [0; size_of::<usize>()];
        self.file.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from_ne_bytes(length)];
        self.file.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

pub(super) fn weight(element: &CollectionElement, overhead: usize) -> usize {
    element.name.len() + element.value.len() + overhead
}

/// What an element takes on a node besides its bytes: up to two records, each with the collection's key.
pub(super) const fn element_overhead(key_bytes: usize) -> usize {
    2 * (key_bytes + 128)
}

/// The bytes that a record counts towards its batch.
pub fn record_weight(record: &TypedRecord) -> usize {
    let overhead = element_overhead(record.key.len());
    let elements: usize = record.elements.iter().map(|element| weight(element, overhead)).sum();
    record.key.len() + record.value.len() + elements
}

pub(crate) const fn value_type(of: Type) -> ValueType {
    match of {
        Type::Hash => ValueType::Hash,
        Type::Set => ValueType::Set,
        Type::SortedSet => ValueType::SortedSet,
        Type::List => ValueType::List,
        Type::Stream => ValueType::Stream,
    }
}

fn explained(error: io::Error) -> io::Error {
    io::Error::other(format!("cannot keep a large collection in a temporary file; check $TMPDIR: {error}"))
}
