//! Estimates the live keys of each tier without reading a device.
//!
//! RocksDB counts a tombstone as a record, and also the older versions that it shadows. The running total of puts minus deletes
//! counts neither, and tier moves and compactions do not change it. It drifts with overwrites and with deletes of missing keys,
//! so each pass of the reclaimer corrects it. A store without tombstones reports RocksDB's estimates unchanged.

/// An early census needs this many deletes, and this part of the live keys.
const STALE_DELETES: u64 = 1000;
const STALE_SHARE: u64 = 10;

/// Records that were changed since the store opened.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Changes {
    /// Put, loaded or installed.
    pub(crate) added: u64,
    pub(crate) deleted: u64,
    /// Moved between tiers.
    pub(crate) moved: u64,
}

impl Changes {
    const fn net(self) -> i64 {
        self.added.cast_signed() - self.deleted.cast_signed()
    }
}

/// The counts of a pass over all tiers.
#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) at_start: Changes,
    /// Without promoted copies.
    pub(crate) values: u64,
    /// At most this many of the values are shadowed.
    pub(crate) shadowed: u64,
    /// The tombstones that the pass left in each tier.
    pub(crate) tombstones: Vec<u64>,
}

/// The state of the estimate.
#[derive(Debug)]
pub(crate) struct LiveKeys {
    /// The live keys minus [`Changes::net`].
    base: i64,
    /// By tier, at the last census.
    tombstones: Vec<u64>,
    /// [`Changes::deleted`] at the start of the last census.
    deleted: u64,
}

impl LiveKeys {
    /// Until the first census, every record that the tiers had at opening counts as live.
    pub(crate) fn new(records: &[u64]) -> Self {
        Self { base: records.iter().sum::<u64>().cast_signed(), tombstones: vec![0; records.len()], deleted: 0 }
    }

    /// A census reads no snapshot, so it only bounds the total: it may or may not have seen each concurrent change.
    pub(crate) fn correct(&mut self, census: &Census, now: Changes) {
        let (start, moved) = (census.at_start, now.moved - census.at_start.moved);
        let least = census.values.saturating_sub(census.shadowed + (now.deleted - start.deleted) + moved);
        let most = census.values + (now.added - start.added) + moved;
        self.base = self.base.clamp(least.cast_signed() - now.net(), most.cast_signed() - now.net());
        self.tombstones.clone_from(&census.tombstones);
        self.deleted = start.deleted;
    }

    /// Whether the deletes since the last census may have skewed the estimate. A single tier has no census.
    pub(crate) fn is_stale(&self, now: Changes) -> bool {
        let live = u64::try_from(self.base + now.net()).unwrap_or(0);
        self.tombstones.len() > 1 && now.deleted.saturating_sub(self.deleted) >= STALE_DELETES.max(live / STALE_SHARE)
    }

    /// The live keys among the records of each tier. A tier with any record has at least 1, because 0 permits its removal.
    pub(crate) fn estimate(&mut self, records: &[u64], now: Changes) -> Vec<u64> {
        let mut keys = records.to_vec();
        // A single tier uses RocksDB's own deletes.
        if records.len() == 1 {
            return keys;
        }
        let total: u64 = records.iter().sum();
        let live = u64::try_from(self.base + now.net()).unwrap_or(0).min(total);
        self.base = live.cast_signed() - now.net();

        let mut pending = now.deleted.saturating_sub(self.deleted);
        let faster: u64 = records.iter().rev().skip(1).sum();
        let tombstones = (pending + self.tombstones.iter().sum::<u64>()).min(faster);
        // A tombstone accounts for itself and for one record in each tier.
        let mut dead = (total - live).min(tombstones * (records.len() as u64 + 1));
        // Tombstones enter the fastest tier and move down, but not into the slowest.
        for (keys, counted) in keys.iter_mut().zip(&self.tombstones).take(records.len() - 1) {
            let here = (pending + counted).min(*keys).min(dead);
            pending = pending + counted - here;
            *keys -= here;
            dead -= here;
        }
        // The tiers of the shadowed records are unknown, so each tier loses the same share.
        let share = 1.0 - dead as f64 / keys.iter().sum::<u64>().max(1) as f64;
        let scaled = keys.iter().map(|keys| (*keys as f64 * share).round() as u64);
        scaled.zip(records).map(|(keys, records)| keys.max(u64::from(*records > 0))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPENED: [u64; 3] = [0, 0, 1000];

    const fn changes(added: u64, deleted: u64) -> Changes {
        Changes { added, deleted, moved: 0 }
    }

    #[test]
    fn only_tombstones_and_shadowed_records_are_subtracted() {
        for (case, records, now, expected) in [
            ("promoted copies", [300, 0, 1000], changes(0, 0), [300, 0, 1000]),
            ("some deleted", [400, 0, 1000], changes(0, 400), [1, 0, 600]),
            ("all deleted, tombstones evicted", [300, 700, 1000], changes(0, 1000), [1, 1, 1]),
            ("all deleted, half reclaimed", [500, 0, 500], changes(0, 1000), [1, 0, 1]),
            ("one missing key, deleted often", [1, 0, 1000], changes(0, 800), [1, 0, 997]),
            ("short-lived keys", [5000, 0, 1000], changes(5000, 5000), [1, 0, 1000]),
        ] {
            assert_eq!(LiveKeys::new(&OPENED).estimate(&records, now), expected, "{case}");
        }
    }

    #[test]
    fn compacted_overwrites_do_not_offset_later_deletes() {
        let mut live = LiveKeys::new(&[0, 0]);
        assert_eq!(live.estimate(&[0, 1000], changes(9000, 0)), [0, 1000]);
        assert_eq!(live.estimate(&[1000, 1000], changes(9000, 1000)), [1, 1]);
    }

    #[test]
    fn a_census_corrects_for_deletes_of_missing_keys() {
        let (mut live, now) = (LiveKeys::new(&OPENED), changes(0, 800));
        live.correct(&Census { at_start: now, values: 1000, shadowed: 0, tombstones: vec![800, 0, 0] }, now);
        assert_eq!(live.estimate(&[800, 0, 1000], now), [1, 0, 1000]);
    }

    #[test]
    fn a_census_does_not_undo_concurrent_deletes() {
        let (mut live, now) = (LiveKeys::new(&OPENED), changes(0, 1000));
        live.correct(&Census { at_start: changes(0, 0), values: 1000, shadowed: 0, tombstones: vec![0; 3] }, now);
        assert_eq!(live.estimate(&[1000, 0, 1000], now), [1, 0, 1]);
    }

    #[test]
    fn many_deletes_make_the_estimate_stale_until_a_census() {
        let (mut live, now) = (LiveKeys::new(&OPENED), changes(0, 1000));
        assert!(!live.is_stale(changes(0, 999)));
        assert!(!live.is_stale(changes(100_000, 1000)));
        assert!(!LiveKeys::new(&[1000]).is_stale(now));
        assert!(live.is_stale(now));
        live.correct(&Census { at_start: now, values: 1000, shadowed: 0, tombstones: vec![1000, 0, 0] }, now);
        assert!(!live.is_stale(now));
    }
}
