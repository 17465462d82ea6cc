//! The keys and prefixes that the connections of a node track. It does no I/O.
//!
//! The feed lags, so it also reports changes that a read has already seen. Each reader therefore keeps the state of its key from before
//! its first read, and only a later change invalidates it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::keys::{self, Listed};

use super::{Change, Inbox, Stamp};
use crate::memory::Reservation;

/// The memory of a key besides its bytes and its readers.
const KEY_OVERHEAD: usize = 256;
/// Each change is compared with every prefix.
const MAX_PREFIXES: usize = 1024;

/// The state of a key before a tracker's read.
#[derive(Clone, Copy)]
enum Seen {
    /// The lookup is running. The read follows it, and so sees all changes that arrive meanwhile.
    Pending {
        last_put: Option<u64>,
    },
    Missing,
    Present(Stamp),
}

impl Seen {
    /// Returns whether a put outdates the read.
    fn note_put(&mut self, version: u64) -> bool {
        match self {
            Self::Pending { last_put } => {
                *last_put = Some(version);
                false
            }
            Self::Missing => true,
            Self::Present(stamp) => stamp.version < version,
        }
    }

    /// If the key was missing, the put between the two has outdated the read.
    fn precedes_delete(self, version: u64) -> bool {
        matches!(self, Self::Present(stamp) if stamp.version < version)
    }

    /// Ends the lookup, and returns whether a put has overtaken it. The key's deadline is then unknown.
    fn confirm(&mut self, stamp: Option<Stamp>) -> bool {
        let earlier = std::mem::replace(self, stamp.map_or(Self::Missing, Self::Present));
        matches!(earlier, Self::Pending { last_put } if last_put > stamp.map(|stamp| stamp.version))
    }

    const fn deadline_ms(self) -> Option<u64> {
        if let Self::Present(stamp) = self { stamp.deadline_ms } else { None }
    }
}

struct Reader {
    tracker: u64,
    seen: Seen,
}

struct Tracked {
    name: Bytes,
    /// Those of removed trackers stay until the key is read again, changes or is evicted.
    readers: Vec<Reader>,
}

impl Tracked {
    fn bytes(&self, key: &[u8]) -> usize {
        KEY_OVERHEAD + key.len() + self.name.len() + self.readers.capacity() * size_of::<Reader>()
    }

    fn deadline_ms(&self) -> Option<u64> {
        self.readers.iter().filter_map(|reader| reader.seen.deadline_ms()).min()
    }
}

pub(crate) struct Table {
    /// By tracker.
    inboxes: BTreeMap<u64, Arc<Inbox>>,
    last_tracker: u64,
    /// By stored key.
    keys: BTreeMap<Bytes, Tracked>,
    deadlines: BTreeSet<(u64, Bytes)>,
    /// The trackers of each prefix of names.
    prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
    bytes: usize,
    limit: usize,
    memory: Reservation,
    /// Evictions go round the keys.
    last_evicted: Bytes,
}

impl Table {
    pub(super) const fn new(memory: Reservation, limit: usize) -> Self {
        Self {
            inboxes: BTreeMap::new(),
            last_tracker: 0,
            keys: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            prefixes: BTreeMap::new(),
            bytes: 0,
            limit,
            memory,
            last_evicted: Bytes::new(),
        }
    }

    pub(super) fn has_trackers(&self) -> bool {
        !self.inboxes.is_empty()
    }

    pub(super) fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// The numbers of keys and of prefixes.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.keys.len(), self.prefixes.len())
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn add_tracker(&mut self, inbox: Arc<Inbox>) -> u64 {
        self.last_tracker += 1;
        self.inboxes.insert(self.last_tracker, inbox);
        self.last_tracker
    }

    pub(super) fn remove_tracker(&mut self, tracker: u64) {
        self.inboxes.remove(&tracker);
        self.prefixes.retain(|_, trackers| !(trackers.remove(&tracker) && trackers.is_empty()));
        if self.inboxes.is_empty() {
            self.flush();
        }
    }

    pub(super) fn add_prefixes(&mut self, tracker: u64, prefixes: &[Bytes]) -> bool {
        let added = prefixes.iter().filter(|prefix| !self.prefixes.contains_key(*prefix)).count();
        if self.prefixes.len() + added > MAX_PREFIXES {
            return false;
        }
        for prefix in prefixes {
            self.prefixes.entry(prefix.clone()).or_default().insert(tracker);
        }
        true
    }

    /// Takes stored keys with their names. Returns the keys that are new to the tracker, which it must [`confirm`](Self::confirm).
    pub(super) fn add_keys(&mut self, tracker: u64, keys: &[(Bytes, Bytes)]) -> Vec<Bytes> {
        let mut added = Vec::new();
        for (key, name) in keys {
            if self.keys.get(key).is_some_and(|tracked| tracked.readers.iter().any(|reader| reader.tracker == tracker))
            {
                continue;
            }
            let (key, mut tracked) = self.take(key).unwrap_or_else(|| {
                // Copied, because an argument may share its buffer with a whole request.
                let copy = Bytes::copy_from_slice(key);
                let name = if name == key { copy.clone() } else { Bytes::copy_from_slice(name) };
                (copy, Tracked { name, readers: Vec::with_capacity(1) })
            });
            tracked.readers.retain(|reader| self.inboxes.contains_key(&reader.tracker));
            tracked.readers.push(Reader { tracker, seen: Seen::Pending { last_put: None } });
            added.push(key.clone());
            self.put(key, tracked);
            self.fit();
        }
        added
    }

    /// Records the state of each key. Without `stamps`, the lookup has failed.
    pub(super) fn confirm(&mut self, tracker: u64, keys: &[Bytes], stamps: Option<&[Option<Stamp>]>) {
        for (index, key) in keys.iter().enumerate() {
            let stamp = stamps.and_then(|stamps| stamps.get(index));
            self.invalidate(key, |reader| {
                reader.tracker == tracker && stamp.is_none_or(|stamp| reader.seen.confirm(*stamp))
            });
        }
        self.fit();
    }

    pub(super) fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Put { key, version } => {
                    self.invalidate(key, |reader| reader.seen.note_put(*version));
                    self.broadcast(key);
                }
                Change::Delete { key, version } => {
                    self.invalidate(key, |reader| reader.seen.precedes_delete(*version));
                    self.broadcast(key);
                }
                Change::DeleteRange { start, end, version } if start < end => self.delete_range(start, end, *version),
                Change::DeleteRange { .. } => {}
            }
        }
        self.fit();
    }

    /// Anticipates the feed for keys that have just changed. The trackers of prefixes wait for it, or they would be told twice.
    pub(super) fn written(&mut self, keys: &[Bytes]) {
        for key in keys {
            self.invalidate(key, |reader| !matches!(reader.seen, Seen::Pending { .. }));
        }
        self.fit();
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        while let Some((_, key)) = self.deadlines.first().filter(|(at_ms, _)| *at_ms < now_ms).cloned() {
            self.invalidate(&key, |reader| reader.seen.deadline_ms().is_some_and(|at_ms| at_ms < now_ms));
        }
        self.fit();
    }

    /// Makes all clients empty their caches.
    pub(crate) fn flush(&mut self) {
        self.inboxes.values().for_each(|inbox| inbox.flush());
        self.keys.clear();
        self.deadlines.clear();
        self.bytes = 0;
        self.fit();
    }

    /// As after `FLUSHDB` in Redis, the affected clients empty their caches.
    fn delete_range(&mut self, start: &Bytes, end: &Bytes, version: u64) {
        let overlaps =
            |prefix: &Bytes| keys::ranges_in_all_databases(prefix).any(|(from, to)| from < *end && *start < to);
        let of_prefixes = self.prefixes.iter().filter(|(prefix, _)| overlaps(prefix));
        let mut affected: BTreeSet<u64> = of_prefixes.flat_map(|(_, trackers)| trackers).copied().collect();
        let keys: Vec<Bytes> = self.keys.range(start.clone()..end.clone()).map(|(key, _)| key.clone()).collect();
        for key in keys {
            let Some((key, mut tracked)) = self.take(&key) else { continue };
            let outdated = tracked.readers.extract_if(.., |reader| reader.seen.precedes_delete(version));
            affected.extend(outdated.map(|reader| reader.tracker));
            self.put(key, tracked);
        }
        affected.iter().filter_map(|tracker| self.inboxes.get(tracker)).for_each(|inbox| inbox.flush());
    }

    fn broadcast(&self, key: &Bytes) {
        if self.prefixes.is_empty() {
            return;
        }
        let inboxes = |trackers: &BTreeSet<u64>| Vec::from_iter(trackers.iter().filter_map(|id| self.inboxes.get(id)));
        match keys::listed(key) {
            Listed::Name(_, name) => {
                for (_, trackers) in self.prefixes.iter().filter(|(prefix, _)| name.starts_with(prefix)) {
                    // Copied, because a slice would keep the feed's whole page in memory.
                    let name = Bytes::copy_from_slice(&name);
                    inboxes(trackers).into_iter().for_each(|inbox| inbox.push(&name));
                }
            }
            // The name is unknown, so it may have any prefix.
            Listed::Hashed(_) => self.prefixes.values().flat_map(inboxes).for_each(|inbox| inbox.flush()),
            Listed::Internal => {}
        }
    }

    /// Notifies and removes the outdated readers of a key.
    fn invalidate(&mut self, key: &[u8], is_outdated: impl FnMut(&mut Reader) -> bool) {
        let Some((key, mut tracked)) = self.take(key) else { return };
        for reader in tracked.readers.extract_if(.., is_outdated) {
            if let Some(inbox) = self.inboxes.get(&reader.tracker) {
                inbox.push(&tracked.name);
            }
        }
        self.put(key, tracked);
    }

    /// Evicts keys until the table is within its limit and the pool has room for it.
    fn fit(&mut self) {
        while (self.bytes > self.limit || !self.memory.try_resize(self.bytes))
            && let Some((key, _)) = self.keys.range(self.last_evicted.clone()..).chain(&self.keys).next()
        {
            let key = key.clone();
            self.invalidate(&key, |_| true);
            self.last_evicted = key;
        }
    }

    fn take(&mut self, key: &[u8]) -> Option<(Bytes, Tracked)> {
        let (key, tracked) = self.keys.remove_entry(key)?;
        self.bytes -= tracked.bytes(&key);
        if let Some(at_ms) = tracked.deadline_ms() {
            self.deadlines.remove(&(at_ms, key.clone()));
        }
        Some((key, tracked))
    }

    fn put(&mut self, key: Bytes, tracked: Tracked) {
        if !tracked.readers.is_empty() {
            self.bytes += tracked.bytes(&key);
            self.deadlines.extend(tracked.deadline_ms().map(|at_ms| (at_ms, key.clone())));
            self.keys.insert(key, tracked);
        }
    }
}
