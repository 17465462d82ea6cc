//! The rows of the row cache: in each shard, a hash index over a [`RowLog`].
//!
//! Eviction is FIFO with reinsertion, which equals CLOCK: the oldest segment is dropped, and those of its rows that were read since
//! their last append are appended again.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use hashbrown::HashTable;
use parking_lot::RwLock;

use super::row::{Origin, Row, RowKey, RowRef};
use super::row_log::{Address, LARGEST_PACKED, MAX_SEGMENT_BYTES, RowLog};

/// A row takes at most this part of its shard: a larger one would push out hundreds that are asked for more often.
const LARGEST_ROW: usize = 4;
/// A segment is at most this part of its shard.
const MIN_SEGMENTS: usize = 32;
/// The bytes that one eviction reinserts before it drops referenced rows too. This bounds how long it holds the lock.
const REINSERTED_BYTES: usize = 1 << 20;
/// An index with less than one row in so many slots is made smaller.
const SPARSE: usize = 8;
/// How long a resize waits for a shard. The lock's holder may be in an allocation that waits for this resize.
const RESIZE_LOCK_TIMEOUT: Duration = Duration::from_millis(2);

/// The flags of a slot.
const REFERENCED: u8 = 1;
const PREFETCHED: u8 = 2;

struct Slot {
    address: Address,
    flags: AtomicU8,
    tier: AtomicU8,
}

/// The space of a removed row, which the key's next value may reuse.
#[derive(Clone, Copy)]
pub(super) struct Vacancy {
    address: Address,
    flags: u8,
}

/// On lines of its own: its lock is written by every reader.
#[derive(Default)]
#[repr(align(128))]
struct Shard {
    rows: RwLock<Rows>,
    /// The memory of its log and index; changed under the lock, read without.
    bytes: AtomicUsize,
}

/// The rows.
pub(super) struct RowTable {
    shards: Box<[Shard]>,
    shard_capacity: AtomicUsize,
}

impl RowTable {
    pub(super) fn new(bytes: u64) -> Self {
        // Up to 64 shards of at least 1 MiB, then up to 1024 of at least 8 MiB. A power of two, so that a mask selects one.
        let shards = 1_usize << (bytes >> 20).clamp(1, 64).max((bytes >> 23).min(1024)).ilog2();
        let table =
            Self { shards: (0..shards).map(|_| Shard::default()).collect(), shard_capacity: AtomicUsize::new(0) };
        table.set_capacity(bytes);
        table
    }

    fn shard_capacity(&self) -> usize {
        self.shard_capacity.load(Ordering::Relaxed)
    }

    /// Frees the memory beyond the new capacity. A shard that stays locked shrinks at its next insert or resize.
    pub(super) fn set_capacity(&self, bytes: u64) {
        let capacity = usize::try_from(bytes).unwrap_or(usize::MAX) / self.shards.len();
        self.shard_capacity.store(capacity, Ordering::Relaxed);
        for shard in self.shards.iter().filter(|shard| shard.bytes.load(Ordering::Relaxed) > capacity) {
            let Some(mut rows) = shard.rows.try_write_for(RESIZE_LOCK_TIMEOUT) else { continue };
            // In a large step, speed matters more than the choice of victims.
            let is_urgent = rows.bytes() > capacity + capacity / 16;
            rows.evict_to(capacity, if is_urgent { REINSERTED_BYTES / 8 } else { REINSERTED_BYTES });
            shard.bytes.store(rows.bytes(), Ordering::Relaxed);
        }
    }

    /// The shard of a hash. The table takes its slot from the low bits and its byte of hash from the highest.
    fn shard(&self, hash: u64) -> &Shard {
        &self.shards[(hash >> 40) as usize & (self.shards.len() - 1)]
    }

    fn with_slot<T>(&self, at: RowKey<'_>, visit: impl FnOnce(&Slot, RowRef<'_>, &RowLog) -> T) -> Option<T> {
        let hash = at.hash();
        let rows = self.shard(hash).rows.read();
        let mut found = None;
        let slot = rows.index.find(hash, |slot| {
            found = rows.log.row(slot.address).filter(|row| row.at == at);
            found.is_some()
        })?;
        Some(visit(slot, found?, &rows.log))
    }

    /// The row, if it is there; now it was asked for.
    pub(super) fn get(&self, at: RowKey<'_>) -> Option<Row> {
        self.with_slot(at, |slot, row, log| {
            let flags = slot.flags.load(Ordering::Relaxed);
            // A store at every hit would take the cache line from other readers.
            if flags & REFERENCED == 0 {
                slot.flags.fetch_or(REFERENCED, Ordering::Relaxed);
            }
            let origin = Origin { tier: slot.tier.load(Ordering::Relaxed), is_prefetched: flags & PREFETCHED != 0 };
            Row { version: row.version, attributes: row.attributes, value: log.owned(slot.address, row.value), origin }
        })
    }

    /// Whether the row is there; that is not asking for it.
    pub(super) fn holds(&self, at: RowKey<'_>) -> bool {
        self.with_slot(at, |_, _, _| ()).is_some()
    }

    pub(super) fn take_prefetched(&self, at: RowKey<'_>) -> bool {
        let flags = self.with_slot(at, |slot, _, _| slot.flags.fetch_and(!PREFETCHED, Ordering::Relaxed));
        flags.is_some_and(|flags| flags & PREFETCHED != 0)
    }

    pub(super) fn clear_source(&self, at: RowKey<'_>) {
        self.with_slot(at, |slot, _, _| slot.tier.store(0, Ordering::Relaxed));
    }

    pub(super) fn remove(&self, at: RowKey<'_>) -> Option<Vacancy> {
        let hash = at.hash();
        self.shard(hash).rows.write().remove(hash, at)
    }

    /// Adds or replaces a row, and evicts others until it fits. A row that is too large for the cache is not kept.
    /// `vacancy` must come from a removal of the same key.
    pub(super) fn insert(&self, row: &RowRef<'_>, origin: Origin, vacancy: Option<Vacancy>) {
        let hash = row.at.hash();
        let shard = self.shard(hash);
        let mut rows = shard.rows.write();
        let (vacancy, capacity) = (rows.remove(hash, row.at).or(vacancy), self.shard_capacity());
        if row.encoded_len() > capacity / LARGEST_ROW {
            return;
        }
        rows.add(hash, row, origin, vacancy, capacity);
        // Otherwise overwrites of a few keys would grow the log to the whole capacity.
        if rows.dead_bytes > (rows.bytes() / 2).max(2 * MAX_SEGMENT_BYTES) {
            rows.recycle_oldest(Keep::Live, capacity);
            rows.recycle_oldest(Keep::Live, capacity);
        }
        rows.evict_to(capacity, REINSERTED_BYTES.min(capacity / 2));
        shard.bytes.store(rows.bytes(), Ordering::Relaxed);
    }

    /// Whether the row would have to take another's place, now or at the next small change of the capacity.
    pub(super) fn is_full_for(&self, at: RowKey<'_>, value_bytes: usize) -> bool {
        let capacity = self.shard_capacity();
        let more = at.key.len() + value_bytes + capacity / 16;
        self.shard(at.hash()).bytes.load(Ordering::Relaxed) + more > capacity
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.shards.iter().map(|shard| shard.bytes.load(Ordering::Relaxed) as u64).sum()
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        (self.shard_capacity() * self.shards.len()) as u64
    }
}

fn segment_bytes(shard_capacity: usize) -> usize {
    1 << (shard_capacity / MIN_SEGMENTS).clamp(1, MAX_SEGMENT_BYTES).ilog2()
}

/// The rows of a recycled segment that stay cached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    Live,
    Referenced,
    Nothing,
}

#[derive(Default)]
struct Rows {
    index: HashTable<Slot>,
    log: RowLog,
    /// The bytes of the log's rows that have no slot.
    dead_bytes: usize,
}

impl Rows {
    fn bytes(&self) -> usize {
        self.log.allocated_bytes() + self.index.allocation_size()
    }

    fn remove(&mut self, hash: u64, at: RowKey<'_>) -> Option<Vacancy> {
        let Self { index, log, dead_bytes } = self;
        let entry = index.find_entry(hash, |slot| log.row(slot.address).is_some_and(|row| row.at == at)).ok()?;
        let (Slot { address, flags, .. }, _) = entry.remove();
        *dead_bytes += log.row(address)?.encoded_len();
        Some(Vacancy { address, flags: flags.into_inner() & REFERENCED })
    }

    fn add(&mut self, hash: u64, row: &RowRef<'_>, origin: Origin, vacancy: Option<Vacancy>, capacity: usize) {
        let Self { index, log, dead_bytes } = self;
        let address = if let Some(Vacancy { address, .. }) = vacancy
            && log.overwrite(address, row)
        {
            *dead_bytes -= row.encoded_len();
            address
        } else {
            log.append(row, segment_bytes(capacity))
        };
        let flags = vacancy.map_or(0, |vacancy| vacancy.flags) | if origin.is_prefetched { PREFETCHED } else { 0 };
        let slot = Slot { address, flags: AtomicU8::new(flags), tier: AtomicU8::new(origin.tier) };
        index.insert_unique(hash, slot, |slot| hash_of(log, slot));
    }

    /// Evicts until the shard fits, and copies about `budget` bytes at most.
    fn evict_to(&mut self, capacity: usize, mut budget: usize) {
        while self.bytes() > capacity {
            let keep = match budget {
                0 => Keep::Nothing,
                _ if self.dead_bytes > self.bytes() / 4 => Keep::Live,
                _ => Keep::Referenced,
            };
            let Some(copied) = self.recycle_oldest(keep, capacity) else { return };
            budget = budget.saturating_sub(copied);
        }
    }

    /// Drops the oldest segment. Returns the cost of its reinsertions in bytes, or `None` if the log is empty.
    fn recycle_oldest(&mut self, keep: Keep, capacity: usize) -> Option<usize> {
        let Self { index, log, dead_bytes } = self;
        let (number, segment) = log.pop()?;
        let mut copied = 0;
        for (address, row) in segment.rows(number) {
            let Ok(mut entry) = index.find_entry(row.at.hash(), |slot| slot.address == address) else {
                *dead_bytes -= row.encoded_len();
                continue;
            };
            let flags = entry.get_mut().flags.get_mut();
            if keep == Keep::Referenced && *flags & REFERENCED != 0 {
                *flags &= !REFERENCED;
            } else if keep != Keep::Live {
                entry.remove();
                continue;
            }
            entry.get_mut().address = log.reappend(&segment, &row, segment_bytes(capacity));
            // Larger rows move without a copy.
            copied += row.encoded_len().min(MAX_SEGMENT_BYTES / LARGEST_PACKED);
        }
        let len = index.len();
        if len * SPARSE < index.num_buckets() {
            index.shrink_to(2 * len, |slot| hash_of(log, slot));
        }
        Some(copied)
    }
}

fn hash_of(log: &RowLog, slot: &Slot) -> u64 {
    log.row(slot.address).map_or(0, |row| row.at.hash())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    const fn row<'a>(key: &'a [u8], value: &'a [u8]) -> RowRef<'a> {
        RowRef { at: at(key), version: 1, attributes: crate::Attributes::NONE, value }
    }

    fn put(table: &RowTable, key: &[u8], value: &[u8]) {
        table.insert(&row(key, value), Origin::default(), None);
    }

    const fn at(key: &[u8]) -> RowKey<'_> {
        RowKey { generation: 0, key }
    }

    #[test]
    fn it_serves_the_last_value_and_stays_within_a_changing_capacity() {
        let (table, mut model) = (RowTable::new(4 << 20), std::collections::HashMap::new());
        let mut random = ChaCha8Rng::seed_from_u64(7);
        let mut hits = 0;
        for step in 0..100_000_u32 {
            let key = random.random_range(0..5000_u32).to_be_bytes();
            let value = step.to_be_bytes().repeat([0, 10, 250, 250, 3000][random.random_range(0..5_usize)]);
            match random.random_range(0..1000) {
                0 => table.set_capacity(random.random_range(0..16_u64 << 20)),
                1..100 => _ = (table.remove(at(&key)), model.remove(&key)),
                100..500 => {
                    let vacancy = table.remove(at(&key));
                    // This may evict the segment of the vacancy.
                    put(&table, &u64::from(step).to_be_bytes(), &value);
                    table.insert(&row(&key, &value), Origin::default(), vacancy);
                    model.insert(key, value);
                }
                _ => {
                    if let Some(row) = table.get(at(&key)) {
                        assert_eq!(row.value, model[&key]);
                        hits += 1;
                    }
                }
            }
            assert!(table.used_bytes() <= table.capacity_bytes());
        }
        assert!(hits > 1000, "{hits}");
        table.set_capacity(0);
        assert_eq!(table.used_bytes(), 0);
        assert!(table.shards.iter().all(|shard| shard.rows.read().dead_bytes == 0));
    }

    #[test]
    fn values_fill_most_of_the_capacity() {
        let table = RowTable::new(4 << 20);
        (0..10_000_u32).for_each(|key| put(&table, &key.to_be_bytes(), &[0; 1020]));
        let held = (0..10_000_u32).filter(|key| table.holds(at(&key.to_be_bytes()))).count();
        assert!(held * 1020 > (4 << 20) / 100 * 88, "{held}");
    }

    #[test]
    fn overwrites_of_one_key_neither_evict_others_nor_fill_the_cache() {
        let table = RowTable::new(1 << 20);
        (0..100_u32).for_each(|key| put(&table, &key.to_be_bytes(), &[0; 1000]));
        (0..20_000).for_each(|step| put(&table, b"busy", &vec![0; 500 + step % 7]));
        assert!((0..100_u32).all(|key| table.holds(at(&key.to_be_bytes()))));
        assert!(table.used_bytes() < 1 << 19, "{}", table.used_bytes());
    }

    #[test]
    fn a_row_that_is_asked_for_outlives_those_that_are_not() {
        let table = RowTable::new(1 << 20);
        put(&table, b"favourite", b"v");
        for number in 0..100_000_u32 {
            put(&table, &number.to_be_bytes(), &[b'v'; 500]);
            assert!(table.get(at(b"favourite")).is_some(), "after {number} others");
        }
    }

    #[test]
    fn a_row_too_large_for_the_cache_is_not_kept_and_takes_its_older_self_along() {
        let table = RowTable::new(1 << 20);
        put(&table, b"k", b"small");
        put(&table, b"k", &vec![b'v'; 1 << 19]);
        assert!(!table.holds(at(b"k")));
        assert!(table.used_bytes() < 1 << 16);
    }

    #[test]
    fn a_table_whose_rows_become_few_and_large_becomes_small() {
        let table = RowTable::new(1 << 20);
        (0..20_000_u32).for_each(|number| put(&table, &number.to_be_bytes(), b""));
        let many = table.shards[0].rows.read().index.num_buckets();
        (0..1000_u32).for_each(|number| put(&table, &number.to_be_bytes(), &[b'v'; 100_000]));
        let few = table.shards[0].rows.read().index.num_buckets();
        assert!(few * 8 < many, "{many} slots became {few}");
    }

    /// A tenth of the keys fits. The best that any cache can do is to hold the most popular tenth for ever.
    #[test]
    fn a_skewed_load_is_answered_nearly_as_often_as_by_the_best_choice() {
        const KEYS: usize = 20_000;
        const VALUE: usize = 400;
        let one = row(&0_u64.to_be_bytes(), &[0; VALUE]).encoded_len() as u64 + 20;
        let table = RowTable::new(one * KEYS as u64 / 10);
        // zipf(N) by its cumulative weights.
        let weights: Vec<f64> = (1..=KEYS)
            .scan(0.0, |sum, rank| {
                *sum += (rank as f64).powf(-0.99);
                Some(*sum)
            })
            .collect();
        let total = weights[KEYS - 1];
        let best = weights[KEYS / 10 - 1] / total;
        let mut random = ChaCha8Rng::seed_from_u64(11);
        let (mut hits, mut reads) = (0_u32, 0_u32);
        for number in 0..400_000 {
            let rank = weights.partition_point(|sum| *sum < random.random_range(0.0..total));
            let key = (rank as u64).to_be_bytes();
            let hit = table.get(at(&key)).is_some();
            if !hit {
                put(&table, &key, &[0; VALUE]);
            }
            if number >= 100_000 {
                reads += 1;
                hits += u32::from(hit);
            }
        }
        let ratio = f64::from(hits) / f64::from(reads);
        assert!(ratio > 0.85 * best, "{ratio:.3} of the reads, {best:.3} by the best choice");
    }
}
