//! The encoding of changes in the journal. A reader skips the changes of other keys without allocating.
//!
//! A change is its kind and record type (a byte each), its position, version and expiry (8 bytes each), then its key and value (each
//! after a length of 4 bytes). Numbers are big-endian.

use bytes::{Buf, BufMut, Bytes};
use thermocline_engine::Attributes;
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_proto::v1::RecordType;

use super::Span;
use crate::record_type::is_string_head;

/// A key range and the positions `after + 1..=through`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) span: Span,
    pub(super) after: u64,
    pub(super) through: u64,
}

impl Extent {
    /// Whether it has the changes of a key that follow a position.
    pub(super) fn continues(&self, key: &[u8], position: u64) -> bool {
        (self.after..self.through).contains(&position) && self.span.contains(key)
    }
}

/// The frames that follow a position. They have all changes from the requested key to `end`, up to `through`.
pub(super) struct Excerpt {
    pub(super) end: Bytes,
    pub(super) through: u64,
    pub(super) frames: Vec<Bytes>,
}

/// Encodes the changes of one frame, in the order of their positions.
#[derive(Default)]
pub(crate) struct Changes(Vec<u8>);

impl Changes {
    /// The size of a change without its key and value.
    const HEADER_BYTES: usize = 2 + 3 * 8 + 2 * 4;

    /// Allocates once for changes whose keys and values have these sizes.
    pub(crate) fn reserve(&mut self, sizes: impl Iterator<Item = usize>) {
        self.0.reserve_exact(sizes.map(|bytes| Self::HEADER_BYTES + bytes).sum());
    }

    /// A put, or a delete if there is no value.
    pub(crate) fn write(&mut self, position: u64, key: &[u8], value: Option<&[u8]>, attributes: Attributes) {
        let kind = if value.is_some() { FeedChangeKind::Put } else { FeedChangeKind::Delete };
        self.push(kind, position, key, value.unwrap_or_default(), attributes);
    }

    pub(crate) fn delete_range(&mut self, position: u64, span: &Span) {
        self.push(FeedChangeKind::DeleteRange, position, &span.start, &span.end, Attributes::NONE);
    }

    fn push(&mut self, kind: FeedChangeKind, position: u64, key: &[u8], value: &[u8], attributes: Attributes) {
        self.0.reserve(Self::HEADER_BYTES + key.len() + value.len());
        self.0.put_slice(&[kind as u8, attributes.record_type as u8]);
        self.0.put_u64(position);
        self.0.put_u64(if attributes.visible_version == 0 { position } else { attributes.visible_version });
        self.0.put_u64(attributes.expires_at_ms);
        put_field(&mut self.0, key);
        put_field(&mut self.0, value);
    }

    pub(super) fn finish(self) -> Bytes {
        self.0.into_boxed_slice().into()
    }
}

/// A change within a frame.
pub(super) struct Change<'a> {
    kind: FeedChangeKind,
    record_type: u8,
    pub(super) position: u64,
    version: u64,
    expires_at_ms: u64,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> Change<'a> {
    pub(super) fn all(mut frame: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            Some(Self {
                kind: FeedChangeKind::try_from(i32::from(frame.try_get_u8().ok()?)).ok()?,
                record_type: frame.try_get_u8().ok()?,
                position: frame.try_get_u64().ok()?,
                version: frame.try_get_u64().ok()?,
                expires_at_ms: frame.try_get_u64().ok()?,
                key: take_field(&mut frame)?,
                value: take_field(&mut frame)?,
            })
        })
    }

    /// The part that a consumer of a span gets.
    pub(super) fn within(self, span: &'a Span, keys_only: bool) -> Option<Self> {
        if self.kind == FeedChangeKind::DeleteRange {
            let (key, value) = (self.key.max(span.start.as_ref()), self.value.min(span.end.as_ref()));
            return (key < value).then_some(Self { key, value, ..self });
        }
        let change = span.contains(self.key).then_some(self)?;
        if !keys_only {
            return Some(change);
        }
        // Only the value would tell the head of a string from that of a collection.
        let is_string =
            RecordType::try_from(i32::from(change.record_type)).is_ok_and(|of| is_string_head(of, change.value));
        Some(Self {
            value: &[],
            record_type: if is_string { RecordType::Plain as u8 } else { change.record_type },
            ..change
        })
    }

    /// A copy, so that a slow consumer keeps no frame in memory.
    pub(super) fn to_message(&self) -> FeedChange {
        FeedChange {
            kind: self.kind.into(),
            key: Bytes::copy_from_slice(self.key),
            value: Bytes::copy_from_slice(self.value),
            position: self.position,
            version: self.version,
            expires_at_ms: self.expires_at_ms,
            record_type: self.record_type.into(),
        }
    }
}

/// No field is near 4 GiB: the largest is one apply batch.
pub(super) fn put_field(output: &mut Vec<u8>, field: &[u8]) {
    output.put_u32(u32::try_from(field.len()).unwrap_or(u32::MAX));
    output.put_slice(field);
}

pub(super) fn take_field<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = input.try_get_u32().ok()?;
    input.split_off(..length as usize)
}
