//! Selects a bounded number of changes from frames. Pure.

use bytes::Bytes;
use thermocline_proto::replica::v1::FeedChange;

use super::Span;
use super::frame::{Change, Excerpt};

/// The frames that one page may search. This bounds the work for a narrow range that is far behind.
const MAX_SEARCHED_BYTES: usize = 16 << 20;
/// The least that a lookup counts. This bounds the work for a cursor with many ranges.
const LOOKUP_BYTES: usize = 64 << 10;

/// The room that a change takes in a page. It is more than its size in any message.
#[must_use]
pub const fn change_bytes(key: &[u8], value: &[u8]) -> usize {
    size_of::<FeedChange>() + key.len() + value.len()
}

/// Changes for a consumer. Those of one key are in order.
#[derive(Debug)]
pub struct Page {
    changes: Vec<FeedChange>,
    room: usize,
    searched: usize,
    must_progress: bool,
    keys_only: bool,
}

impl Page {
    /// A page of at most `bytes`, or of one larger change.
    #[must_use]
    pub const fn new(bytes: usize, keys_only: bool) -> Self {
        Self { changes: Vec::new(), room: bytes, searched: 0, must_progress: true, keys_only }
    }

    /// A page of at most `bytes`, which stays empty if the next write is larger.
    #[must_use]
    pub fn strict(bytes: usize, keys_only: bool) -> Self {
        Self { must_progress: false, ..Self::new(bytes, keys_only) }
    }

    /// Whether it has no change.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Its content.
    #[must_use]
    pub fn into_changes(self) -> Vec<FeedChange> {
        self.changes
    }

    pub(super) const fn is_full(&self) -> bool {
        self.room == 0 || self.searched >= MAX_SEARCHED_BYTES
    }

    /// Adds the changes of a span at `after + 1..=until`, as far as they fit. Returns the keys that advanced, and their position.
    pub(super) fn fill(&mut self, excerpt: &Excerpt, span: Span, after: u64, until: u64) -> (Span, u64) {
        self.searched += excerpt.frames.iter().map(Bytes::len).sum::<usize>().max(LOOKUP_BYTES);
        let keys_only = self.keys_only;
        let changes = excerpt.frames.iter().flat_map(|frame| Change::all(frame));
        let changes =
            changes.skip_while(|change| change.position <= after).take_while(|change| change.position <= until);
        let mut changes = changes.filter_map(|change| change.within(&span, keys_only)).peekable();
        while let Some(position) = changes.peek().map(|change| change.position) {
            let write = last_of_each_key(std::iter::from_fn(|| changes.next_if(|next| next.position == position)));
            let fitting = write.iter().take_while(|change| self.reserve(change)).count();
            if fitting < write.len() && !(self.must_progress && self.is_empty()) {
                return (span.clone(), position - 1);
            }
            let (taken, rest) = write.split_at(fitting.max(1));
            self.changes.extend(taken.iter().map(Change::to_message));
            // A write that is larger than a page is delivered by key range, which a cursor can express.
            if let Some(next) = rest.first() {
                return (span.until(&Bytes::copy_from_slice(next.key)), position);
            }
        }
        (span.clone(), until)
    }

    /// The page is full after the first change that does not fit.
    const fn reserve(&mut self, change: &Change<'_>) -> bool {
        let bytes = change_bytes(change.key, change.value);
        let fits = bytes <= self.room;
        self.room = self.room.saturating_sub(bytes);
        fits
    }
}

/// The effect of one write, in key order.
fn last_of_each_key<'a>(changes: impl Iterator<Item = Change<'a>>) -> Vec<Change<'a>> {
    let mut changes: Vec<_> = changes.collect();
    changes.reverse();
    changes.sort_by_key(|change| change.key);
    changes.dedup_by_key(|change| change.key);
    changes
}
