//! The row cache: whole records of hot keys, above RocksDB.
//!
//! Writers remove a row before they write (rule 1 of docs/internals/architecture.md); replicated apply then caches the new value in its place.
//! A reader may insert what it read only if no write to
//! the key's stripe was under way when it began and none has begun since. The check and the insert happen while the
//! reader holds the stripe, taken without waiting: a writer's sequence and its removal come before or after
//! both. Keys carry the generation of their range, so a range that left and came back serves no old rows.

pub(crate) mod row;
mod row_log;
mod row_table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use xxhash_rust::xxh3::xxh3_64;

use self::row::{Origin, Row, RowKey, RowRef};
use self::row_table::{RowTable, Vacancy};
use crate::format::attributes::Attributes;
use crate::guard::Guard;
use crate::range::KeyRange;
use crate::spread::SpreadCounter;
use crate::stripes::{Sequence, StripeIndex, Stripes};
use crate::value::Record;

/// Ranges with a generation of their own, at most.
const MAX_GENERATIONS: usize = 64;
/// What a reader notes before it reads: a row that it read may be cached if none of it has changed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BeforeRead {
    stripe: StripeIndex,
    sequence: Sequence,
    /// A row read before its range left is cached under the old generation, where nobody finds it.
    generation: u64,
}

impl BeforeRead {
    pub(crate) const fn sequence(self) -> Sequence {
        self.sequence
    }
}

/// Ranges with a generation of their own; a key in none has generation 0. Bounded by the ranges a store holds.
type Generations = Vec<(KeyRange, u64)>;

/// Remembers which keys missed lately, roughly: a full cache takes a row at its second miss only, so that a load without
/// favourites does not pay for filling it.
struct Doorkeeper(Box<[AtomicU16]>);

impl Doorkeeper {
    fn new(items: usize) -> Self {
        let slots = items.next_power_of_two().clamp(1 << 10, 1 << 24);
        Self((0..slots).map(|_| AtomicU16::new(0)).collect())
    }

    /// Whether the key was here before; now it was.
    fn seen(&self, key: &[u8]) -> bool {
        let hash = xxh3_64(key);
        let slot = &self.0[hash as usize & (self.0.len() - 1)];
        let mark = (hash >> 48) as u16 | 1;
        slot.swap(mark, Ordering::Relaxed) == mark
    }
}

/// The place of a row that a writer has removed.
pub(crate) struct Vacated<'a>(RowKey<'a>, Vacancy);

/// The cache.
pub(crate) struct RowCache {
    doorkeeper: Doorkeeper,
    /// Whether a row was ever inserted: until then writers have nothing to remove. Set inside the stripe, before the
    /// insert, so a writer that enters the stripe later sees it.
    inserted: AtomicBool,
    last_generation: AtomicU64,
    /// How many ranges have a generation of their own: mostly none, then nobody looks.
    renewed: AtomicUsize,
    rows: RowTable,
    generations: ArcSwap<Generations>,
    hits: SpreadCounter,
    misses: SpreadCounter,
}

impl RowCache {
    pub(crate) fn new(bytes: u64) -> Self {
        let items = usize::try_from(bytes / 512).unwrap_or(usize::MAX).max(16);
        Self {
            doorkeeper: Doorkeeper::new(items),
            inserted: AtomicBool::new(false),
            last_generation: AtomicU64::new(0),
            renewed: AtomicUsize::new(0),
            rows: RowTable::new(bytes),
            generations: ArcSwap::from_pointee(Vec::new()),
            hits: SpreadCounter::default(),
            misses: SpreadCounter::default(),
        }
    }

    fn generation(&self, key: &[u8]) -> u64 {
        if self.renewed.load(Ordering::Acquire) == 0 {
            return 0;
        }
        let generations = self.generations.load();
        generations.iter().rev().find(|(range, _)| range.contains(key)).map_or(0, |(_, generation)| *generation)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Row> {
        self.rows.get(RowKey { generation: self.generation(key), key })
    }

    /// Whether the hit that returned `row` is the first since its prefetch.
    pub(crate) fn take_prefetched(&self, key: &[u8], row: &Row) -> bool {
        row.origin.is_prefetched && self.rows.take_prefetched(RowKey { generation: self.generation(key), key })
    }

    /// Notes that the key's row was offered for promotion.
    pub(crate) fn clear_source(&self, key: &[u8]) {
        self.rows.clear_source(RowKey { generation: self.generation(key), key });
    }

    pub(crate) fn count_hit(&self) {
        self.hits.add(1);
    }

    pub(crate) fn count_miss(&self) {
        self.misses.add(1);
    }

    /// Whether the key is cached, without counting it as an access.
    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        let generation = self.generation(key);
        self.rows.holds(RowKey { generation, key })
    }

    /// Removes a key's row before a write. If there was one, the writer may [`refill`](Self::refill) its place.
    pub(crate) fn remove<'a>(&self, key: &'a [u8]) -> Option<Vacated<'a>> {
        if !self.inserted.load(Ordering::SeqCst) {
            return None;
        }
        let at = RowKey { generation: self.generation(key), key };
        self.rows.remove(at).map(|vacancy| Vacated(at, vacancy))
    }

    /// Caches the value that was just written. The writer still holds the stripe under which it removed the old row.
    pub(crate) fn refill(&self, vacated: &Vacated<'_>, version: u64, attributes: Attributes, value: &[u8]) {
        let row = RowRef { at: vacated.0, version: attributes.version_or(version), attributes, value };
        self.rows.insert(&row, Origin::default(), Some(vacated.1));
    }

    /// What an insert is checked against: noted before the read.
    pub(crate) fn before_read(&self, stripes: &Stripes, key: &[u8]) -> BeforeRead {
        let stripe = Stripes::of(key);
        BeforeRead { stripe, sequence: stripes.sequence(stripe), generation: self.generation(key) }
    }

    /// Inserts what a reader read after `before` was noted, if nothing was written since. A full cache takes it at its
    /// second miss.
    pub(crate) fn insert(&self, stripes: &Stripes, before: BeforeRead, key: &[u8], record: &Record, tier: usize) {
        let full = || self.rows.is_full_for(RowKey { generation: before.generation, key }, record.value.len());
        if Guard::CacheInsertCheck.on() && (!before.sequence.quiet() || (full() && !self.doorkeeper.seen(key))) {
            return;
        }
        self.insert_unchanged(stripes, before, key, record, tier, false);
    }

    /// Inserts what was read after `before` was noted, if nothing was written since, whether or not it was missed before:
    /// what is fetched ahead has no miss of its own. Whether it did.
    pub(crate) fn insert_unchanged(
        &self,
        stripes: &Stripes,
        before: BeforeRead,
        key: &[u8],
        record: &Record,
        tier: usize,
        is_prefetched: bool,
    ) -> bool {
        let BeforeRead { stripe, sequence, generation } = before;
        let insert = || {
            // Looked at first: a store to it by every reader would pass its cache line around.
            if !self.inserted.load(Ordering::Relaxed) {
                self.inserted.store(true, Ordering::SeqCst);
            }
            let (at, attributes) = (RowKey { generation, key }, record.value.attributes());
            let row = RowRef { at, version: record.version, attributes, value: &record.value };
            self.rows.insert(&row, Origin { tier: tier as u8, is_prefetched }, None);
            true
        };
        if !Guard::CacheInsertCheck.on() {
            return insert();
        }
        if sequence.quiet()
            && let Some(_held) = stripes.try_hold(stripe)
            && stripes.sequence(stripe) == sequence
        {
            return insert();
        }
        false
    }

    /// Gives a range a new generation: what was cached of it is never served again. The number is the cache's own: an
    /// operation on a range may be repeated under one lease.
    pub(crate) fn renew(&self, range: &KeyRange) {
        if !Guard::RangeGeneration.on() {
            return;
        }
        let generation = self.last_generation.fetch_add(1, Ordering::SeqCst) + 1;
        self.generations.rcu(|old| {
            // A newer range hides the ones it covers wholly.
            let mut next: Generations = old.iter().filter(|(known, _)| !range.covers(known)).cloned().collect();
            next.push((range.clone(), generation));
            if next.len() > MAX_GENERATIONS {
                // Every lookup searches them: forget everything cached rather than grow.
                next = vec![(KeyRange::all(), generation)];
            }
            Arc::new(next)
        });
        self.renewed.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn hits(&self) -> u64 {
        self.hits.sum()
    }

    pub(crate) fn misses(&self) -> u64 {
        self.misses.sum()
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.rows.used_bytes()
    }

    pub(crate) fn set_capacity(&self, bytes: u64) {
        self.rows.set_capacity(bytes);
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.rows.capacity_bytes()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn record(version: u64) -> Record {
        Record { value: bytes::Bytes::from_static(b"v").into(), version }
    }

    #[test]
    fn a_reader_that_saw_a_write_begin_does_not_cache() {
        let (cache, stripes) = (RowCache::new(1 << 20), Stripes::new());
        let stripe = Stripes::of(b"k");
        let before = cache.before_read(&stripes, b"k");
        drop(stripes.write_one(stripe));
        cache.insert(&stripes, before, b"k", &record(1), 0);
        assert!(cache.get(b"k").is_none());
        cache.insert(&stripes, cache.before_read(&stripes, b"k"), b"k", &record(2), 0);
        let row = cache.get(b"k").unwrap();
        assert_eq!((row.version, &row.value[..]), (2, b"v".as_slice()));
    }

    #[test]
    fn a_reader_that_began_during_a_write_does_not_cache() {
        let (cache, stripes) = (RowCache::new(1 << 20), Stripes::new());
        let stripe = Stripes::of(b"k");
        let writer = stripes.write_one(stripe);
        let before = cache.before_read(&stripes, b"k");
        drop(writer);
        cache.insert(&stripes, before, b"k", &record(1), 0);
        assert!(cache.get(b"k").is_none());
    }

    #[test]
    fn a_hot_set_that_fits_stays_cached_beside_cold_reads_and_overwrites() {
        const HOT: u32 = 6500;
        let (cache, stripes) = (RowCache::new(8 << 20), Stripes::new());
        let record = Record { value: bytes::Bytes::from(vec![0; 1000]).into(), version: 1 };
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(3);
        let mut hot_misses = 0;
        for step in 0..600_000 {
            let number = random.random_range(0..if step % 20 == 0 { 20 * HOT } else { HOT });
            let key = number.to_be_bytes();
            if step % 20 == 1 {
                if let Some(vacated) = cache.remove(&key) {
                    cache.refill(&vacated, 2, Attributes::NONE, &record.value);
                }
            } else if cache.get(&key).is_none() {
                hot_misses += u32::from(number < HOT && step >= 300_000);
                cache.insert(&stripes, cache.before_read(&stripes, &key), &key, &record, 0);
            }
        }
        assert!(hot_misses < 1500, "{hot_misses} misses of hot keys in 300,000 requests");
    }

    #[test]
    fn a_range_that_came_back_serves_no_old_rows() {
        let (cache, stripes) = (RowCache::new(1 << 20), Stripes::new());
        cache.insert(&stripes, cache.before_read(&stripes, b"k"), b"k", &record(1), 0);
        cache.renew(&KeyRange::prefix(b"k"));
        assert!(cache.get(b"k").is_none());
        cache.renew(&KeyRange::all());
        assert!(cache.get(b"k").is_none());
        assert_eq!(cache.generations.load().len(), 1);
    }

    #[test]
    fn what_was_read_before_its_range_left_is_not_cached_after() {
        let (cache, stripes) = (RowCache::new(1 << 20), Stripes::new());
        let before = cache.before_read(&stripes, b"k");
        cache.renew(&KeyRange::prefix(b"k"));
        cache.insert(&stripes, before, b"k", &record(1), 0);
        assert!(cache.get(b"k").is_none());
    }
}
