//! When each part of the key space is swept next. The engine's writes keep it current, on followers too.
//!
//! It is only in memory. After a restart every part is unknown, and the shard's leader reads it once, as a routine sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use thermocline_engine::{Attributes, KeyRange, RecordType, WriteObserver};
use thermocline_structures::field_expiry::Deadlines;
use thermocline_structures::{elements_end, head_of, is_sweep_marker};

use super::segment::{NEVER, SWEEP_WEIGHT, Segment};

/// With each so many segments, new ones may be twice as heavy. Their number thus grows with the logarithm of the data.
const SEGMENTS_PER_DOUBLING: usize = 8192;
/// The orphans of a forgotten head wait for the daily sweep of their segment.
const MAX_HEADS: usize = 1 << 17;

pub(super) struct Schedule {
    state: Mutex<State>,
    /// While this is false, a plain write takes no lock.
    has_heads: AtomicBool,
}

struct State {
    /// By first key. Together they cover all keys.
    segments: BTreeMap<Vec<u8>, Segment>,
    /// The key hashes of the collections that have element records.
    heads: BTreeSet<u64>,
    /// The time of the last claim.
    now_ms: u64,
}

impl Schedule {
    pub(super) fn new() -> Self {
        let segments = BTreeMap::from([(Vec::new(), Segment::UNKNOWN)]);
        Self {
            state: Mutex::new(State { segments, heads: BTreeSet::new(), now_ms: 0 }),
            has_heads: AtomicBool::new(false),
        }
    }

    /// Takes the first due segment in a range. The caller then takes its snapshot, and must call [`finish`](Self::finish).
    pub(super) fn claim(&self, within: &KeyRange, now_ms: u64) -> Option<KeyRange> {
        let mut state = self.state.lock();
        state.now_ms = now_ms;
        let (start, _) = state.overlapping(within).find(|(_, segment)| segment.due_ms() <= now_ms)?;
        let mut claimed = within.from_key(start.as_slice().max(within.start()));
        let mut later = state.segments.range::<[u8], _>((Excluded(claimed.start()), Unbounded));
        if let Some((next, _)) = later.next().filter(|(next, _)| within.contains(next)) {
            claimed = claimed.until_key(next);
        }
        if let Some(end) = claimed.end() {
            let outside = state.containing(end).map_or(Segment::UNKNOWN, |segment| *segment);
            state.segments.insert(end.to_vec(), outside);
        }
        state.segments.insert(claimed.start().to_vec(), Segment::due_at(NEVER));
        Some(claimed)
    }

    /// Keeps a shard's writes from making its neighbours urgent.
    pub(super) fn split_at_bounds(&self, shard: &KeyRange) {
        let mut state = self.state.lock();
        for key in std::iter::once(shard.start()).chain(shard.end()) {
            if !state.segments.contains_key(key)
                && let Some(segment) = state.containing(key).filter(|segment| segment.is_unknown())
            {
                // Its writes may lie on either side.
                *segment = Segment::UNKNOWN;
                state.segments.insert(key.to_vec(), Segment::UNKNOWN);
            }
        }
    }

    /// Whether the range is due for more than a routine sweep.
    pub(super) fn is_urgent(&self, within: &KeyRange, now_ms: u64) -> bool {
        self.state.lock().overlapping(within).any(|(_, segment)| segment.urgent_ms() <= now_ms)
    }

    /// Whether a record in the range may have expired since its segment's last sweep.
    pub(super) fn has_expired(&self, within: &KeyRange, now_ms: u64) -> bool {
        self.state.lock().overlapping(within).any(|(_, segment)| segment.first_expiry_ms <= now_ms)
    }

    /// Makes each segment in the range due at its first expiry, however little a sweep gains.
    pub(super) fn expedite(&self, within: &KeyRange) {
        self.state.lock().overlapping(within).for_each(|(_, segment)| segment.sweep_by(segment.first_expiry_ms));
    }

    /// Stores the result of a sweep of `shard` from `start` on. It stopped early if there is an `unread` key.
    pub(super) fn finish(&self, shard: &KeyRange, start: &[u8], unread: Option<&[u8]>, mut swept: Segment) {
        let segments = &mut self.state.lock().segments;
        segments.extend(unread.map(|key| (key.to_vec(), Segment::UNKNOWN)));
        if let Some(written_since) = segments.remove(start) {
            swept.absorb(written_since);
        }
        let limit = SWEEP_WEIGHT << (segments.len() / SEGMENTS_PER_DOUBLING).min(32);
        match segments.range_mut::<[u8], _>((Included(shard.start()), Excluded(start))).next_back() {
            Some((_, previous)) if previous.weight + swept.weight <= limit => previous.absorb(swept),
            _ => _ = segments.insert(start.to_vec(), swept),
        }
    }

    /// From now on, a write that ends this collection makes its elements due.
    pub(super) fn watch(&self, head: &[u8]) {
        let heads = &mut self.state.lock().heads;
        if heads.len() == MAX_HEADS {
            heads.pop_first();
        }
        heads.insert(hash(head));
        self.has_heads.store(true, Ordering::Relaxed);
    }
}

impl WriteObserver for Schedule {
    fn written(&self, key: &[u8], attributes: Attributes) {
        let is_element = attributes.record_type == RecordType::Element;
        if is_element && let Some(head) = head_of(key) {
            self.watch(head);
            if is_sweep_marker(key) {
                self.state.lock().sweep_elements(head);
            }
        }
        if attributes.expires_at_ms == 0 && !self.has_heads.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        if attributes.expires_at_ms != 0
            && let Some(segment) = state.containing(key)
        {
            segment.note_expiry(attributes.expires_at_ms);
        }
        // New elements may replace an older generation.
        let garbage_at_ms = if is_element { state.now_ms.max(1) } else { attributes.expires_at_ms };
        if state.heads.contains(&hash(key)) {
            state.head_written(key, attributes);
        } else if garbage_at_ms != 0
            && let Some(segment) = state.containing(key)
        {
            segment.note_write(garbage_at_ms);
        }
    }

    fn collection_written(&self, key: &[u8], head: &[u8]) {
        if let Some(deadlines) = Deadlines::of_head(head)
            && let Some(earliest_ms) = deadlines.reclaimable_ms()
            && let Some(segment) = self.state.lock().containing(key)
        {
            segment.note_fields(earliest_ms, deadlines.fields as u64);
        }
    }

    fn replaced(&self, range: &KeyRange) {
        self.state.lock().overlapping(range).for_each(|(_, segment)| segment.sweep_routinely_by(0));
    }
}

impl State {
    /// A collection's weight is unknown, so its end causes a sweep without delay.
    fn head_written(&mut self, key: &[u8], attributes: Attributes) {
        let now_ms = self.now_ms;
        if attributes.record_type != RecordType::Collection {
            self.heads.remove(&hash(key));
            self.sweep_elements(key);
        } else if let Some(segment) = self.containing(key) {
            segment.note_write(now_ms);
            if attributes.expires_at_ms != 0 {
                segment.sweep_by(attributes.expires_at_ms);
            }
        }
    }

    fn sweep_elements(&mut self, head: &[u8]) {
        let elements = KeyRange::all().from_key(head).until_key(&elements_end(head));
        self.overlapping(&elements).for_each(|(_, segment)| segment.sweep_by(0));
    }

    fn containing(&mut self, key: &[u8]) -> Option<&mut Segment> {
        self.segments.range_mut::<[u8], _>((Unbounded, Included(key))).next_back().map(|(_, segment)| segment)
    }

    fn overlapping(&mut self, range: &KeyRange) -> impl Iterator<Item = (&Vec<u8>, &mut Segment)> {
        let first = self.segments.range::<[u8], _>((Unbounded, Included(range.start()))).next_back();
        let first = first.map(|(start, _)| start.clone()).unwrap_or_default();
        self.segments.range_mut::<[u8], _>((Included(first.as_slice()), range.end().map_or(Unbounded, Excluded)))
    }
}

fn hash(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}
