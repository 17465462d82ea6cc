//! A consumer's positions, by key range. Pure.

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::replica::v1 as wire;

/// The position of a range of which the consumer has nothing.
pub const UNSYNCED: u64 = 0;

/// A range of clients' keys. It is never empty, and always has an end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Inclusive.
    pub start: Bytes,
    /// Exclusive.
    pub end: Bytes,
}

impl Span {
    /// All keys of clients.
    pub const ALL: Self = Self { start: Bytes::new(), end: Bytes::from_static(FIRST_OWN_KEY) };

    /// The clients' keys between two bounds, if there are any. An empty `end` is no bound.
    #[must_use]
    pub fn new(start: &[u8], end: &[u8]) -> Option<Self> {
        let end = if end.is_empty() { FIRST_OWN_KEY } else { end.min(FIRST_OWN_KEY) };
        (start < end).then(|| Self { start: Bytes::copy_from_slice(start), end: Bytes::copy_from_slice(end) })
    }

    /// The clients' keys in a range. `None` for the meta shard.
    #[must_use]
    pub fn of(range: &KeyRange) -> Option<Self> {
        Self::new(range.start(), range.end().unwrap_or_default())
    }

    /// The same keys for the engine.
    #[must_use]
    pub fn range(&self) -> KeyRange {
        KeyRange::all().from_key(&self.start).until_key(&self.end)
    }

    /// Whether a key is in it.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref() <= key && key < self.end.as_ref()
    }

    /// Whether it has all keys of another.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// Its keys before `end`, which must be after its start.
    #[must_use]
    pub fn until(&self, end: &Bytes) -> Self {
        Self { start: self.start.clone(), end: end.min(&self.end).clone() }
    }

    /// The keys that both have.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let (start, end) = ((&self.start).max(&other.start), (&self.end).min(&other.end));
        (start < end).then(|| Self { start: start.clone(), end: end.clone() })
    }
}

/// A position for every key of a span. The consumer has all changes of a key up to its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The start and position of each part. There is at least one, and neighbours differ in position.
    parts: Vec<(Bytes, u64)>,
    end: Bytes,
}

impl Cursor {
    /// One position for a whole span.
    #[must_use]
    pub fn new(span: Span, position: u64) -> Self {
        Self { parts: vec![(span.start, position)], end: span.end }
    }

    /// `None` if the message is malformed.
    #[must_use]
    pub fn decode(message: &wire::FeedCursor) -> Option<Self> {
        let (end, starts) = message.bounds.split_last()?;
        let is_valid = !starts.is_empty()
            && starts.len() == message.positions.len()
            && message.bounds.is_sorted_by(|left, right| left < right)
            && end.as_ref() <= FIRST_OWN_KEY;
        // Copies, because a slice would keep the whole message in memory.
        let starts = starts.iter().map(|start| Bytes::copy_from_slice(start));
        let mut parts: Vec<_> = starts.zip(message.positions.iter().copied()).collect();
        parts.dedup_by_key(|(_, position)| *position);
        is_valid.then(|| Self { parts, end: Bytes::copy_from_slice(end) })
    }

    /// The message for [`decode`](Self::decode).
    #[must_use]
    pub fn encode(&self) -> wire::FeedCursor {
        let (mut bounds, positions): (Vec<_>, _) = self.parts.iter().cloned().unzip();
        bounds.push(self.end.clone());
        wire::FeedCursor { bounds, positions }
    }

    /// All its keys.
    #[must_use]
    pub fn span(&self) -> Span {
        Span { start: self.parts[0].0.clone(), end: self.end.clone() }
    }

    /// Its ranges and their positions, in key order.
    pub fn parts(&self) -> impl Iterator<Item = (Span, u64)> {
        let ends = self.parts.iter().skip(1).map(|(start, _)| start).chain([&self.end]);
        let parts = self.parts.iter().zip(ends);
        parts.map(|((start, position), end)| (Span { start: start.clone(), end: end.clone() }, *position))
    }

    /// The first range without a position.
    #[must_use]
    pub fn unsynced(&self) -> Option<Span> {
        self.parts().find(|(_, position)| *position == UNSYNCED).map(|(span, _)| span)
    }

    /// The positions of a span. Keys outside this cursor are [`UNSYNCED`].
    #[must_use]
    pub fn slice(&self, span: &Span) -> Self {
        let mut parts = vec![(span.start.clone(), self.position(&span.start))];
        let later = self.parts[self.parts.partition_point(|(start, _)| *start <= span.start)..].iter().cloned();
        let beyond = (self.end > span.start).then(|| (self.end.clone(), UNSYNCED));
        parts.extend(later.chain(beyond).take_while(|(start, _)| *start < span.end));
        parts.dedup_by_key(|(_, position)| *position);
        Self { parts, end: span.end.clone() }
    }

    /// Sets the position of its keys in a span.
    pub fn set(&mut self, span: &Span, position: u64) {
        let Some(Span { start, end }) = span.intersection(&self.span()) else { return };
        let first = self.parts.partition_point(|(known, _)| *known < start);
        let beyond = self.parts.partition_point(|(known, _)| *known <= end);
        let rest = (end < self.end).then(|| (end.clone(), self.position(&end)));
        self.parts.splice(first..beyond, [(start, position)].into_iter().chain(rest));
        self.parts.dedup_by_key(|(_, position)| *position);
    }

    /// Takes over the positions of another cursor.
    pub fn update(&mut self, other: &Self) {
        other.parts().for_each(|(span, position)| self.set(&span, position));
    }

    /// The position of a key.
    #[must_use]
    pub fn position(&self, key: &[u8]) -> u64 {
        let part = self.parts.partition_point(|(start, _)| start.as_ref() <= key).checked_sub(1);
        part.filter(|_| key < self.end.as_ref()).map_or(UNSYNCED, |part| self.parts[part].1)
    }
}
