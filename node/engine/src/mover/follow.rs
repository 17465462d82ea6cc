//! Followers place records as their leader does, so that a new leader does not start cold.
//!
//! Reads go to the leader. It names the keys that became hot in deltas, and all hot keys in a walk of its faster tiers. A
//! follower takes over their counts, promotes those that it lacks, and returns those that it had to skip. It gets their
//! [values](super::hint_values) from the leader where it can.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::Mover;
use crate::error::Result;
use crate::format::keys;
use crate::placement::{Admitted, HOT_FROM, Hints, HotKey, MAX_COUNT};
use crate::range::KeyRange;

/// A page passes at most so many bytes of records, and names at most so many bytes of keys.
const PAGE_BYTES: usize = 8 << 20;
const MESSAGE_BYTES: usize = 512 << 10;
/// Keys that a follower promotes between two checks for room and time.
const BATCH: usize = 64;
/// A lookup that takes this long has queued behind clients, even on a hard disk.
const QUEUED_LOOKUP: Duration = Duration::from_millis(40);

/// The position of a leader's walk over a range. A new cursor begins at the first key of the fastest tier.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HintCursor {
    tier: usize,
    key: Vec<u8>,
}

/// The keys that became hot or hotter since the last deltas.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct HintDeltas {
    /// The encoded hints of each range.
    pub messages: Vec<Vec<Bytes>>,
    /// False if keys were dropped, which only a walk finds.
    pub is_complete: bool,
}

/// Where a follower gets the values of the hinted records that it lacks.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum HintSource<'a> {
    /// Its own slower tiers.
    Local,
    /// The leader, in a later message.
    Offered,
    /// This message, or its own slower tiers for a value that may be stale.
    Sent {
        /// One encoded record for each hint.
        values: &'a [Bytes],
        /// A write stamp of the follower from before the leader's read barrier.
        stamp: u64,
        /// The keys for which the follower has passed a read barrier since the leader's read.
        range: &'a KeyRange,
    },
}

/// The encoded hints that a follower has not finished.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HintsLeft {
    /// Skipped for lack of time or room, or beside a write.
    pub skipped: Vec<u8>,
    /// Waiting for the offered values.
    pub wanted: Vec<u8>,
}

/// A hint, with its position in the message.
#[derive(Clone, Copy)]
struct Hinted<'a> {
    key: &'a [u8],
    count: u8,
    position: usize,
}

fn encode(tier: usize, hinted: &[Hinted<'_>]) -> Vec<u8> {
    Hints { tier, keys: hinted.iter().map(|hint| (hint.key, hint.count)).collect() }.encode()
}

/// The start of a range in one tier.
struct Page {
    /// Its hot keys with their counts.
    hot: Vec<(Bytes, u8)>,
    /// The first key of the next page.
    next: Option<Vec<u8>>,
}

impl Mover {
    /// The hot keys of the next page of a range, encoded.
    pub(crate) fn placement_hints(&self, range: &KeyRange, cursor: &mut HintCursor) -> Result<Vec<u8>> {
        // An empty tier costs no call of its own.
        for _ in 1..self.storage.tiers.len() {
            let hints = self.hint_page(range, cursor)?;
            if !hints.is_empty() || !cursor.key.is_empty() {
                return Ok(hints);
            }
        }
        Ok(Vec::new())
    }

    /// The hot keys of exactly one page. After the last page the cursor equals a new one.
    pub(crate) fn hint_page(&self, range: &KeyRange, cursor: &mut HintCursor) -> Result<Vec<u8>> {
        let faster_tiers = self.storage.tiers.len() - 1;
        let Some(tier) = cursor.tier.checked_rem(faster_tiers) else { return Ok(Vec::new()) };
        // The range may have shrunk since the last page.
        let rest = if range.contains(&cursor.key) { range.from_key(&cursor.key) } else { range.clone() };
        // After an error the walk goes on with the next tier.
        *cursor = HintCursor { tier: (tier + 1) % faster_tiers, key: Vec::new() };
        let Page { hot, next } = self.hot_page(tier, &rest)?;
        if let Some(key) = next {
            *cursor = HintCursor { tier, key };
        }
        Ok(Hints { tier, keys: hot.iter().map(|(key, count)| (&key[..], *count)).collect() }.encode())
    }

    pub(crate) fn take_hint_deltas(&self, ranges: &[KeyRange]) -> HintDeltas {
        let (hot, is_complete) = self.placer.heat.placement.hot_keys.take();
        let delta = |range: &KeyRange| {
            let rest = &hot[hot.partition_point(|(key, _)| &key[..] < range.start())..];
            self.encode_delta(&rest[..rest.partition_point(|(key, _)| range.contains(key))])
        };
        HintDeltas { messages: ranges.iter().map(delta).collect(), is_complete }
    }

    /// Names the keys that are still hot, with their current counts.
    fn encode_delta(&self, hot: &[HotKey]) -> Vec<Bytes> {
        let longest = hot.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
        let mut messages = Vec::new();
        for tier in 0..self.storage.tiers.len() - 1 {
            let counted: Vec<(&[u8], u8)> = hot
                .iter()
                .filter(|(_, of)| *of == tier)
                .map(|(key, _)| (&key[..], self.placer.heat.placement.count(tier, key)))
                .filter(|(_, count)| *count >= HOT_FROM)
                .collect();
            for part in counted.chunks(MESSAGE_BYTES.div_ceil(longest + 3)) {
                messages.push(Bytes::from(Hints { tier, keys: part.to_vec() }.encode()));
            }
        }
        messages
    }

    pub(crate) fn requeue_hints(&self, hints: &[u8]) -> Result<()> {
        let Hints { tier, keys } = Hints::decode(hints)?;
        keys.iter().for_each(|(key, _)| self.placer.heat.placement.hot_keys.record(tier, key));
        Ok(())
    }

    fn hot_page(&self, tier: usize, range: &KeyRange) -> Result<Page> {
        let mut iterator = self.passing(tier, range);
        let (mut hot, mut passed, mut named) = (Vec::new(), 0, 0);
        while let Some((data_key, value)) = iterator.item() {
            let key = keys::decode(data_key).unwrap_or(data_key);
            if passed >= PAGE_BYTES || named >= MESSAGE_BYTES {
                return Ok(Page { hot, next: Some(key.to_vec()) });
            }
            passed += data_key.len() + value.len();
            let count = self.placer.heat.placement.count(tier, key);
            if count >= HOT_FROM {
                named += key.len() + 3;
                hot.push((Bytes::copy_from_slice(key), count));
            }
            iterator.next();
        }
        iterator.status().map_err(|error| self.storage.read_error(tier, range.start(), error))?;
        Ok(Page { hot, next: None })
    }

    /// The hinted keys that a tier lacks. They are looked up together and past the block cache.
    fn missing_from<'a>(&self, tier: usize, hinted: &[Hinted<'a>]) -> Result<Vec<Hinted<'a>>> {
        if hinted.is_empty() {
            return Ok(Vec::new());
        }
        let mut hinted: Vec<_> = hinted.iter().map(|hint| (keys::encode(hint.key), *hint)).collect();
        hinted.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        let data_keys: Vec<&[u8]> = hinted.iter().map(|(data_key, _)| &data_key[..]).collect();
        let headers = self.storage.headers_in_tier(tier, &data_keys)?;
        Ok(hinted.iter().zip(headers).filter(|(_, header)| header.is_none()).map(|((_, hint), _)| *hint).collect())
    }

    /// Takes over a hint's count. Returns whether the key needs a lookup.
    ///
    /// A key that merely got hotter was promoted at its first hint, so the Bloom filters are trusted, which costs no I/O. A false
    /// positive is corrected when the count saturates.
    fn adopt_count(&self, tier: usize, Hinted { key, count, .. }: Hinted<'_>) -> bool {
        let (placement, database) = (&self.placer.heat.placement, &self.storage.database);
        let is_refresh = count < MAX_COUNT && (HOT_FROM..count).contains(&placement.count(tier, key));
        placement.follow(tier, key, count);
        !(is_refresh
            && database.raw().key_may_exist_cf_opt(database.tier(tier), keys::encode(key), &database.point_read))
    }

    fn admitted(&self, tier: usize, Hinted { key, position, .. }: Hinted<'_>, source: HintSource<'_>) -> Admitted {
        let read = match source {
            HintSource::Sent { values, stamp, range } if range.contains(key) => {
                values.get(position).and_then(|value| self.proven_read(key, value, stamp))
            }
            _ => None,
        };
        Admitted { key: Bytes::copy_from_slice(key), to: tier, read }
    }

    /// Whether the tiers slower than `tier` are empty, so that there is nothing to promote.
    pub(crate) fn is_empty_below(&self, tier: usize) -> bool {
        let database = &self.storage.database;
        let is_empty = |slower: usize| {
            let buffers = ["rocksdb.num-entries-active-mem-table", "rocksdb.num-entries-imm-mem-tables"];
            buffers.iter().all(|name| database.property(slower, name) == 0) && database.file_bytes(slower) == 0
        };
        (tier + 1..self.storage.tiers.len()).all(is_empty)
    }

    /// Promotes the keys that a leader named, or asks for their values.
    pub(crate) fn follow_hints(&self, hints: &[u8], source: HintSource<'_>, budget: Duration) -> Result<HintsLeft> {
        let Hints { tier, keys } = Hints::decode(hints)?;
        self.control.gets_hints.store(true, Ordering::Relaxed);
        // The leader may have more tiers.
        if tier + 1 >= self.storage.tiers.len() {
            return Ok(HintsLeft::default());
        }
        if self.is_empty_below(tier) {
            keys.iter().for_each(|(key, count)| self.placer.heat.placement.follow(tier, key, *count));
            return Ok(HintsLeft::default());
        }
        let clock = &self.storage.environment.clock;
        let deadline = clock.monotonic().saturating_add(budget);
        let hinted: Vec<Hinted<'_>> =
            keys.into_iter().enumerate().map(|(position, (key, count))| Hinted { key, count, position }).collect();
        let (mut skipped, mut wanted, mut is_saturated) = (Vec::new(), Vec::new(), false);
        for batch in hinted.chunks(BATCH) {
            if is_saturated || clock.monotonic() >= deadline || !self.takes_promotions(tier) {
                batch.iter().for_each(|hint| self.placer.heat.placement.follow(tier, hint.key, hint.count));
                skipped.extend_from_slice(batch);
                continue;
            }
            let mut missing = batch.to_vec();
            // Values are sent only for keys that were found missing.
            if !matches!(source, HintSource::Sent { .. }) {
                missing.retain(|hint| self.adopt_count(tier, *hint));
                missing = self.missing_from(tier, &missing)?;
            }
            if matches!(source, HintSource::Offered) {
                wanted.append(&mut missing);
                continue;
            }
            let records: Vec<Admitted> = missing.iter().map(|hint| self.admitted(tier, *hint, source)).collect();
            let lookups = records.iter().filter(|record| record.read.is_none()).count() as u32;
            let started = clock.monotonic();
            let moved = self.promote_admitted(records)?;
            self.placer.heat.placement.followed(tier, moved.bytes);
            is_saturated = lookups > 0 && clock.monotonic().saturating_sub(started) > QUEUED_LOOKUP * lookups;
            // A write to its stripe cancels a promotion. A deleted key stays missing, so only progress earns a retry.
            if (1..missing.len() as u64).contains(&moved.records) {
                skipped.extend(self.missing_from(tier, &missing)?);
            }
        }
        Ok(HintsLeft { skipped: encode(tier, &skipped), wanted: encode(tier, &wanted) })
    }
}
