//! Followers place records as their leader does, so that a new leader does not start cold.
//!
//! Reads go to the leader. It walks its faster tiers page by page, again and again, and names the keys that are hot there. A
//! follower takes over their counts and promotes those that it lacks. A lost page or a restart is made good by the next walk.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::Mover;
use crate::error::Result;
use crate::format::keys;
use crate::placement::{Admitted, Hints};
use crate::range::KeyRange;

/// A page passes at most so many bytes of records, and names at most so many bytes of keys.
const PAGE_BYTES: usize = 8 << 20;
const MESSAGE_BYTES: usize = 512 << 10;
/// A key that was read once may have been scanned.
const HOT_FROM: u8 = 2;
/// Keys that a follower promotes between two checks for room.
const BATCH: usize = 256;
/// A lookup that takes this long has queued behind clients, even on a hard disk.
const QUEUED_LOOKUP: Duration = Duration::from_millis(40);

/// The position of a leader's walk over a range. A new cursor begins at the first key of the fastest tier.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HintCursor {
    tier: usize,
    key: Vec<u8>,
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
        let faster_tiers = self.storage.tiers.len() - 1;
        // An empty tier costs no call of its own.
        for _ in 0..faster_tiers {
            let tier = cursor.tier % faster_tiers;
            // The range may have shrunk since the last page.
            let rest = if range.contains(&cursor.key) { range.from_key(&cursor.key) } else { range.clone() };
            // After an error the walk goes on with the next tier.
            *cursor = HintCursor { tier: (tier + 1) % faster_tiers, key: Vec::new() };
            let Page { hot, next } = self.hot_page(tier, &rest)?;
            let is_last_page = next.is_none();
            if let Some(key) = next {
                *cursor = HintCursor { tier, key };
            }
            if !hot.is_empty() || !is_last_page {
                return Ok(Hints { tier, keys: hot.iter().map(|(key, count)| (&key[..], *count)).collect() }.encode());
            }
        }
        Ok(Vec::new())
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

    /// Promotes the keys that a leader named. While the device is saturated, the rest of them wait for the next walk.
    pub(crate) fn follow_placement(&self, hints: &[u8]) -> Result<()> {
        let Hints { tier, keys } = Hints::decode(hints)?;
        self.control.gets_hints.store(true, Ordering::Relaxed);
        // The leader may have more tiers.
        if tier + 1 >= self.storage.tiers.len() {
            return Ok(());
        }
        keys.iter().for_each(|(key, count)| self.placer.heat.placement.follow(tier, key, *count));
        let clock = &self.storage.environment.clock;
        for batch in keys.chunks(BATCH) {
            let (missing, started) = (self.missing_from(tier, batch)?, clock.monotonic());
            let lookups = missing.len() as u32;
            let moved = self.promote_admitted(missing)?;
            self.placer.heat.placement.followed(tier, moved.bytes);
            if lookups > 0 && clock.monotonic().saturating_sub(started) > QUEUED_LOOKUP * lookups {
                break;
            }
        }
        Ok(())
    }
}
