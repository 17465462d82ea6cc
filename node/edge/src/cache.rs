//! A byte-bounded LRU cache that knows how fresh each entry is. It does no I/O and reads no clock.
//!
//! A fill creates its entry *before* it sends a linearizable read. A change that the feed delivered earlier is therefore in the
//! response, and a later one finds the entry. Versions order two records. Where there are none to compare, the entry is removed,
//! which also cancels its fills. So an entry has every write acknowledged before its read, or before the feed's progress mark.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use lru::LruCache;
use thermocline_proto::v1::RecordType;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Larger values are not cached.
pub(crate) const MAX_VALUE_BYTES: usize = 256 << 10;
/// The memory of an entry apart from its key and value: the LRU node, both indexes and the allocator's headers.
const ENTRY_OVERHEAD: usize = 384;

/// A cached record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) value: Bytes,
    pub(crate) version: u64,
    pub(crate) record_type: RecordType,
    /// By the clock of its shard. 0: never.
    pub(crate) expires_at_ms: u64,
    /// The earliest local time at which it can expire.
    pub(crate) valid_until: Duration,
}

/// The state of a key, with every write that was acknowledged before `as_of`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cached {
    pub(crate) record: Option<Record>,
    pub(crate) as_of: Duration,
}

/// A read in flight. Dropping it wakes the requests that wait for the same key.
pub(crate) struct Fill {
    entry: u64,
    _loading: Option<DropGuard>,
}

struct Entry {
    /// Tells the entry from earlier ones of its key.
    id: u64,
    record: Option<Record>,
    state: State,
}

enum State {
    /// No fill has completed. The token is cancelled when the first one ends.
    Loading(CancellationToken),
    /// The latest completed fill started at this time.
    ReadAt(Duration),
    /// A fill found a value that cannot be cached.
    TooLarge,
}

pub(crate) struct Cache {
    entries: LruCache<Bytes, Entry>,
    /// The same keys in order, so that a range delete visits only its own.
    keys: BTreeSet<Bytes>,
    last_id: u64,
    pub(crate) capacity: usize,
    pub(crate) bytes: usize,
    pub(crate) evictions: u64,
    /// The feed has delivered every write that was acknowledged before this time.
    pub(crate) complete_through: Option<Duration>,
}

impl Cache {
    pub(crate) fn new(capacity: usize) -> Self {
        let (entries, keys) = (LruCache::unbounded(), BTreeSet::new());
        Self { entries, keys, last_id: 0, capacity, bytes: 0, evictions: 0, complete_through: None }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// A record that may have expired is a miss: only its shard's clock can tell.
    pub(crate) fn get(&mut self, key: &[u8], now: Duration) -> Option<Cached> {
        let Entry { record, state: State::ReadAt(read_at), .. } = self.entries.get(key)? else { return None };
        let as_of = self.complete_through.unwrap_or_default().max(*read_at);
        record.as_ref().is_none_or(|record| now < record.valid_until).then(|| Cached { record: record.clone(), as_of })
    }

    /// A token that is cancelled when the first fill of the key ends.
    pub(crate) fn loading(&self, key: &[u8]) -> Option<CancellationToken> {
        match &self.entries.peek(key)?.state {
            State::Loading(ended) => Some(ended.clone()),
            State::ReadAt(_) | State::TooLarge => None,
        }
    }

    /// Call it before sending the read.
    pub(crate) fn begin_fill(&mut self, key: &[u8]) -> Fill {
        if let Some(entry) = self.entries.peek(key) {
            return Fill { entry: entry.id, _loading: None };
        }
        self.last_id += 1;
        // A slice of a request would keep the whole receive buffer alive.
        let (key, ended) = (Bytes::copy_from_slice(key), CancellationToken::new());
        self.bytes += ENTRY_OVERHEAD + key.len();
        self.keys.insert(key.clone());
        self.entries.put(key, Entry { id: self.last_id, record: None, state: State::Loading(ended.clone()) });
        self.evict();
        Fill { entry: self.last_id, _loading: Some(ended.drop_guard()) }
    }

    pub(crate) fn complete_fill(&mut self, key: &[u8], fill: &Fill, read: &Cached) {
        let Some(entry) = self.entries.peek_mut(key).filter(|entry| entry.id == fill.entry) else { return };
        let earlier = if let State::ReadAt(time) = entry.state { Some(time) } else { None };
        entry.state = State::ReadAt(earlier.unwrap_or_default().max(read.as_of));
        match (&entry.record, &read.record) {
            (None, None) => {}
            (Some(held), Some(read)) if held.version > read.version => {}
            (held, Some(read)) if held.is_some() || earlier.is_none() => self.store(key, read),
            _ => self.remove(key),
        }
    }

    /// Remembers that loading the key is of no use, until it changes.
    pub(crate) fn mark_too_large(&mut self, key: &[u8], fill: &Fill) {
        if let Some(entry) = self.entries.peek_mut(key).filter(|entry| entry.id == fill.entry && entry.record.is_none())
        {
            entry.state = State::TooLarge;
        }
    }

    pub(crate) fn is_too_large(&self, key: &[u8]) -> bool {
        self.entries.peek(key).is_some_and(|entry| matches!(entry.state, State::TooLarge))
    }

    /// Applies a put from the feed. It neither adds an entry nor makes one more recently used.
    pub(crate) fn update(&mut self, key: &[u8], put: &Record) {
        let Some(entry) = self.entries.peek(key) else { return };
        match (&entry.record, &entry.state) {
            (Some(held), _) if held.version < put.version => self.store(key, put),
            (Some(_), _) => {}
            (None, State::Loading(_)) => self.store(key, put),
            // A missing key has no version, so the put could be older than the read.
            _ => self.remove(key),
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Some(entry) = self.entries.pop(key) {
            self.keys.remove(key);
            self.bytes -= ENTRY_OVERHEAD + key.len() + entry.record.map_or(0, |record| record.value.len());
        }
    }

    /// An empty `end` is unbounded.
    pub(crate) fn remove_range(&mut self, start: &Bytes, end: &[u8]) {
        let is_inside = |key: &&Bytes| end.is_empty() || key[..] < *end;
        while let Some(key) = self.keys.range::<Bytes, _>(start..).next().filter(is_inside).cloned() {
            self.remove(&key);
        }
    }

    /// Empties the cache. Returns the old contents, to be freed outside the lock.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self { last_id: self.last_id, evictions: self.evictions, ..Self::new(self.capacity) };
        std::mem::replace(self, empty)
    }

    pub(crate) fn advance(&mut self, complete_through: Duration) {
        self.complete_through = self.complete_through.max(Some(complete_through));
    }

    fn store(&mut self, key: &[u8], record: &Record) {
        let Some(entry) = self.entries.peek_mut(key).filter(|_| record.value.len() <= MAX_VALUE_BYTES) else {
            return self.remove(key);
        };
        let old = entry.record.replace(Record { value: Bytes::copy_from_slice(&record.value), ..*record });
        self.bytes = self.bytes + record.value.len() - old.map_or(0, |old| old.value.len());
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > self.capacity
            && let Some(key) = self.entries.peek_lru().map(|(key, _)| key.clone())
        {
            self.remove(&key);
            self.evictions += 1;
        }
    }
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;
