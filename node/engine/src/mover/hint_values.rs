//! A follower promotes hinted records from the leader's values, which spares its slow device a read for each.
//!
//! 1. The follower takes a write stamp, and returns it with the hinted keys that it lacks.
//! 2. The leader reads those records from memory or its faster tiers, after a read barrier.
//! 3. The follower passes a read barrier, and copies each value whose stripe it has not written since the stamp.
//!
//! The leader's read shows a log position between the follower's at steps 1 and 3. An unwritten key has the same record at all
//! three, so the value is a clean copy of the one in the follower's slower tier. The caller provides the barriers.

use bytes::Bytes;

use super::Mover;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::{self, RecordKind, RecordRef};
use crate::placement::{Hints, TierRead};
use crate::range::KeyRange;
use crate::stripes::Stripes;
use crate::value::{Found, Record};

/// A page ends with the value that reaches this size. A larger value is left out: its seek is the smaller part of its cost.
const PAGE_BYTES: usize = 512 << 10;

/// The values of some hinted keys.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct HintValues {
    /// The encoded hints of the page.
    pub hints: Bytes,
    /// The encoded record of each hint. Empty if the follower is to read its own.
    pub values: Vec<Bytes>,
    /// The hints that did not fit.
    pub rest: Bytes,
}

impl Mover {
    /// Step 2. Drops the keys that are outside the range, deleted or evicted.
    pub(crate) fn hint_values(&self, wanted: &[u8], range: &KeyRange) -> Result<HintValues> {
        let Hints { tier, keys } = Hints::decode(wanted)?;
        let mut wanted = keys.into_iter().filter(|(key, _)| range.contains(key));
        let (mut keys, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < PAGE_BYTES
            && let Some((key, count)) = wanted.next()
        {
            let Some(value) = self.encoded_within(tier, key)? else { continue };
            bytes += value.len();
            keys.push((key, count));
            values.push(if value.len() > PAGE_BYTES { Bytes::new() } else { Bytes::from(value) });
        }
        let rest = Hints { tier, keys: wanted.collect() }.encode().into();
        Ok(HintValues { hints: Hints { tier, keys }.encode().into(), values, rest })
    }

    /// A key's live record, if the row cache or the tiers down to `last` have it.
    fn encoded_within(&self, last: usize, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut encoded = Vec::new();
        // A copy needs the stored version, and a row keeps only the visible one.
        if let Some(Record { value, version }) = self.reader.row_cache.get(key).map(Record::of_row)
            && value.attributes().visible_version == 0
        {
            record::encode_with(RecordKind::Value, version, value.attributes(), &value, &mut encoded);
            return Ok(Some(encoded));
        }
        let _reading = self.locks.readers.enter();
        let (data_key, quarantine) = (keys::encode(key), self.storage.quarantine.view());
        for tier in (0..self.storage.tiers.len()).take(last + 1) {
            if let Some(Found { kind, version, attributes, value, .. }) = self.storage.find_in_tier(tier, &data_key)? {
                let is_live = kind != RecordKind::Tombstone && quarantine.check(key, Some(version)).is_ok();
                record::encode_with(RecordKind::Value, version, attributes, &value, &mut encoded);
                return Ok(is_live.then_some(encoded));
            }
        }
        Ok(None)
    }

    /// Step 3: the leader's record as a read of the slowest tier, unless the key may have changed since `stamp`.
    pub(super) fn proven_read(&self, key: &[u8], encoded: &Bytes, stamp: u64) -> Option<TierRead<Bytes>> {
        let RecordRef { kind, version, attributes, payload } = record::decode(encoded).ok()?;
        // Taken first: the promotion checks it again under the stripe, which covers the writes from here on.
        let before = self.locks.stripes.sequence(Stripes::of(key));
        // In a lost range the copy might have no source.
        let is_proven = kind == RecordKind::Value
            && self.locks.last_written(key) <= stamp
            && self.storage.quarantine.view().check(key, None).is_ok();
        let tier = self.storage.tiers.len() - 1;
        is_proven.then(|| TierRead { tier, version, attributes, value: encoded.slice_ref(payload), before })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::mover::HintSource;
    use crate::mover::race_test::{move_all, open};
    use crate::{Attributes, Engine, RecordChange};

    fn apply(engine: &Engine, key: &'static str, value: Option<Bytes>, version: u64) {
        let change = RecordChange { key: key.into(), value, version, attributes: Attributes::NONE };
        engine.apply_changes(&[change], &[]).unwrap();
    }

    fn hints(keys: &[&str]) -> Vec<u8> {
        Hints { tier: 0, keys: keys.iter().map(|key| (key.as_bytes(), 4)).collect() }.encode()
    }

    #[test]
    fn a_hinted_value_is_copied_only_if_its_key_is_unwritten_and_still_in_the_shard() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [leader, follower] = directories.each_ref().map(|directory| open(directory.path(), 2));
        let keys = ["deleted", "kept", "overwritten", "split off"];
        // The values differ only to show where a copy came from.
        for key in keys {
            apply(&leader, key, Some("sent".into()), 1);
            apply(&follower, key, Some("own".into()), 1);
        }
        move_all(&follower, "cold");
        let stamp = follower.write_stamp();
        let asked = follower.follow_hints(&hints(&keys), HintSource::Offered, Duration::MAX).unwrap();
        assert_eq!(asked.wanted, hints(&keys));
        let page = leader.hint_values(&asked.wanted, &KeyRange::all()).unwrap();

        apply(&follower, "deleted", None, 2);
        apply(&follower, "overwritten", Some("new".into()), 2);
        move_all(&follower, "cold");
        let source = HintSource::Sent { values: &page.values, stamp, range: &KeyRange::all().until_key(b"s") };
        follower.follow_hints(&page.hints, source, Duration::MAX).unwrap();

        let read = keys.map(|key| follower.get(key.as_bytes()).unwrap().map(|record| Bytes::from(record.value)));
        assert_eq!(read, [None, Some("sent"), Some("new"), Some("own")].map(|value| value.map(Bytes::from)));
        assert_eq!(follower.stats().tiers[1].reads, 0);
        assert_eq!(follower.mover().storage.audit(&KeyRange::all()).unwrap().violation_count, 0);
    }

    #[test]
    fn a_page_is_bounded_and_omits_cold_and_deleted_records() {
        let directory = tempfile::tempdir().unwrap();
        let leader = open(directory.path(), 2);
        apply(&leader, "cold", Some("v".into()), 1);
        move_all(&leader, "cold");
        apply(&leader, "deleted", None, 2);
        apply(&leader, "large", Some(vec![0; PAGE_BYTES].into()), 3);
        let page = leader.hint_values(&hints(&["cold", "deleted", "large", "next"]), &KeyRange::all()).unwrap();
        assert_eq!((page.hints.to_vec(), page.rest.to_vec()), (hints(&["large"]), hints(&["next"])));
        assert_eq!(page.values, [Bytes::new()]);
    }
}
