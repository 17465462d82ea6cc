//! Followers place records as their leader does, so that a new leader does not start cold.
//!
//! Reads go to the leader. It names the keys that became hot in deltas, and all hot keys in a walk of its faster tiers. A
//! follower takes over their counts, promotes those that it lacks, and returns those that it had to skip.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::Mover;
use crate::error::Result;
use crate::format::keys;
use crate::placement::{Admitted, HOT_FROM, Hints, HotKey};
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

    /// The hinted keys that a tier lacks. It has nearly all of them, so they are looked up together and past the block cache.
    fn missing_from(&self, tier: usize, hinted: &[(&[u8], u8)]) -> Result<Vec<Admitted>> {
        let mut hinted: Vec<_> = hinted.iter().map(|(key, _)| (keys::encode(key), *key)).collect();
        hinted.sort_unstable();
        let data_keys: Vec<&[u8]> = hinted.iter().map(|(data_key, _)| &data_key[..]).collect();
        let missing =
            hinted.iter().zip(self.storage.headers_in_tier(tier, &data_keys)?).filter(|(_, header)| header.is_none());
        Ok(missing.map(|((_, key), _)| Admitted { key: Bytes::copy_from_slice(key), to: tier, read: None }).collect())
    }

    /// Promotes the keys that a leader named. Returns the hints that it skipped for lack of time or room, or beside a write.
    pub(crate) fn follow_placement(&self, hints: &[u8], budget: Duration) -> Result<Vec<u8>> {
        let Hints { tier, keys } = Hints::decode(hints)?;
        self.control.gets_hints.store(true, Ordering::Relaxed);
        // The leader may have more tiers.
        if tier + 1 >= self.storage.tiers.len() {
            return Ok(Vec::new());
        }
        keys.iter().for_each(|(key, count)| self.placer.heat.placement.follow(tier, key, *count));
        let clock = &self.storage.environment.clock;
        let deadline = clock.monotonic().saturating_add(budget);
        let (mut skipped, mut is_saturated) = (Vec::new(), false);
        for batch in keys.chunks(BATCH) {
            if is_saturated || clock.monotonic() >= deadline || !self.takes_promotions(tier) {
                skipped.extend_from_slice(batch);
                continue;
            }
            let (missing, started) = (self.missing_from(tier, batch)?, clock.monotonic());
            let lookups = missing.len() as u32;
            let moved = self.promote_admitted(missing)?;
            self.placer.heat.placement.followed(tier, moved.bytes);
            is_saturated = lookups > 0 && clock.monotonic().saturating_sub(started) > QUEUED_LOOKUP * lookups;
            // A write to its stripe cancels a promotion. A deleted key stays missing, so only progress earns a retry.
            if (1..u64::from(lookups)).contains(&moved.records) {
                let left = self.missing_from(tier, batch)?;
                skipped.extend(batch.iter().copied().filter(|(key, _)| left.iter().any(|record| record.key == *key)));
            }
        }
        Ok(Hints { tier, keys: skipped }.encode())
    }
}
