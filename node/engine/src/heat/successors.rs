//! A table of fixed size that links a key's hash to the key that was read next.

use std::ops::Range;

use parking_lot::Mutex;

const BUCKET_BYTES: usize = 512;
/// An entry is a 4-byte tag of the hash, the confidence, the successor's length, and the successor.
const CONFIDENCE: usize = 4;
const LENGTH: usize = 5;
const HEADER_BYTES: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Confidence {
    /// The link has replaced one that did not come true.
    Contradicted,
    New,
    /// It came true last time.
    Confirmed,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) successor: Vec<u8>,
    pub(super) confidence: Confidence,
}

/// Learned successors, shared between threads. Internal to Thermocline.
#[doc(hidden)]
#[derive(Debug)]
pub struct Successors(Box<[Mutex<Bucket>]>);

// The public `Prefetcher` is unwind safe, and no update of a bucket panics halfway.
impl std::panic::RefUnwindSafe for Successors {}

impl Successors {
    /// A table that grows to at most this size.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let buckets = bytes / (BUCKET_BYTES + size_of::<Mutex<Bucket>>());
        Self((0..buckets.max(1)).map(|_| Mutex::default()).collect())
    }

    /// Notes that `next` followed the key with this hash. A confirmed link survives one exception.
    pub(super) fn learn(&self, hash: u64, next: &[u8]) {
        let mut bucket = self.bucket(hash).lock();
        let Some(entry) = bucket.find(hash) else { return bucket.push(hash, next, Confidence::New) };
        let is_same = bucket.successor(&entry) == next;
        if is_same || !bucket.unconfirm(&entry) {
            bucket.0.drain(entry);
            bucket.push(hash, next, if is_same { Confidence::Confirmed } else { Confidence::Contradicted });
        }
    }

    pub(super) fn after(&self, hash: u64) -> Option<Link> {
        let bucket = self.bucket(hash).lock();
        let entry = bucket.find(hash)?;
        Some(Link { successor: bucket.successor(&entry).to_vec(), confidence: bucket.confidence(&entry) })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.iter().map(|bucket| size_of_val(bucket) + bucket.lock().0.capacity()).sum()
    }

    fn bucket(&self, hash: u64) -> &Mutex<Bucket> {
        &self.0[(hash >> 32) as usize % self.0.len()]
    }
}

/// Packed entries, the least recently learned first.
#[derive(Debug, Default)]
struct Bucket(Vec<u8>);

impl Bucket {
    fn entry_at(&self, start: usize) -> Option<Range<usize>> {
        Some(start..start + HEADER_BYTES + usize::from(*self.0.get(start + LENGTH)?))
    }

    fn find(&self, hash: u64) -> Option<Range<usize>> {
        let mut entries = std::iter::successors(self.entry_at(0), |entry| self.entry_at(entry.end));
        entries.find(|entry| self.0[entry.start..].starts_with(&tag(hash)))
    }

    fn successor(&self, entry: &Range<usize>) -> &[u8] {
        &self.0[entry.start + HEADER_BYTES..entry.end]
    }

    fn confidence(&self, entry: &Range<usize>) -> Confidence {
        match self.0[entry.start + CONFIDENCE] {
            0 => Confidence::Contradicted,
            1 => Confidence::New,
            _ => Confidence::Confirmed,
        }
    }

    /// Returns whether the entry was confirmed.
    fn unconfirm(&mut self, entry: &Range<usize>) -> bool {
        let is_confirmed = self.confidence(entry) == Confidence::Confirmed;
        if is_confirmed {
            self.0[entry.start + CONFIDENCE] = Confidence::New as u8;
        }
        is_confirmed
    }

    /// Evicts the oldest entries, with a second chance for confirmed ones. Ignores a successor of more than 255 bytes.
    fn push(&mut self, hash: u64, successor: &[u8], confidence: Confidence) {
        let Ok(length) = u8::try_from(successor.len()) else { return };
        while self.0.len() + HEADER_BYTES + successor.len() > BUCKET_BYTES
            && let Some(oldest) = self.entry_at(0)
        {
            if self.unconfirm(&oldest) {
                self.0.rotate_left(oldest.end);
            } else {
                self.0.drain(oldest);
            }
        }
        self.0.reserve_exact(BUCKET_BYTES - self.0.len());
        self.0.extend(tag(hash));
        self.0.extend([confidence as u8, length]);
        self.0.extend_from_slice(successor);
    }
}

const fn tag(hash: u64) -> [u8; 4] {
    (hash as u32).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_stays_within_its_size_and_keeps_the_newest_link() {
        let successors = Successors::new(16 << 10);
        for number in 0..10_000_u64 {
            let (hash, key) = (number.wrapping_mul(0x9e37_79b9_7f4a_7c15), vec![number as u8; number as usize % 300]);
            (0..=number % 2).for_each(|_| successors.learn(hash, &key));
            assert_eq!(successors.after(hash).map(|link| link.successor), (key.len() <= 255).then_some(key));
        }
        assert!(successors.memory_bytes() <= 16 << 10);
    }
}
