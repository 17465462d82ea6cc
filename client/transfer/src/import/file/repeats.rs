//! Finds records with the same key, which usually mean that `--key` names the wrong field.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use thermocline_structures::keys::{self, Listed};
use xxhash_rust::xxh3::xxh3_128;

use crate::{import::redis_keys::key_label, text::record_count};

/// The capacity of each set in [`SeenKeys`].
const MAX_HASHES: usize = 100_000;

/// A lower bound of the records that later ones replace.
#[derive(Default)]
pub(super) struct Repeats {
    records: u64,
    /// The smallest repeated key, so that the warning does not depend on the order of the writes.
    example: Option<Bytes>,
}

impl Repeats {
    pub(super) fn add(&mut self, records: u64, example: &[u8]) {
        self.records += records;
        if self.example.as_deref().is_none_or(|smallest| example < smallest) {
            self.example = Some(Bytes::copy_from_slice(example));
        }
    }

    pub(super) fn warning(&self) -> Option<String> {
        let stored = self.example.as_ref()?;
        let key = match keys::listed(stored) {
            Listed::Name(database, name) => key_label(u64::from(database), &name),
            Listed::Hashed(_) | Listed::Internal => key_label(0, stored),
        };
        let records = record_count(self.records);
        Some(format!("repeated keys, such as {key}: at least {records} replaced by a later one with the same key"))
    }
}

/// The keys of unsorted records, in bounded memory. Unlike a Bloom filter, it errs by forgetting keys.
#[derive(Default)]
pub(super) struct SeenKeys {
    /// The smallest hashes: a uniform sample of the keys, whose repeats are found at any distance.
    sample: BTreeSet<u128>,
    /// The other hashes, since this set was last full.
    recent: HashSet<u128>,
}

impl SeenKeys {
    /// Returns `false` if the key is known to have been inserted before.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        let hash = xxh3_128(key);
        if self.recent.contains(&hash) || !self.sample.insert(hash) {
            return false;
        }
        if self.sample.len() > MAX_HASHES {
            if self.recent.len() == MAX_HASHES {
                self.recent.clear();
            }
            self.recent.extend(self.sample.pop_last());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn repeats(seen: &mut SeenKeys, numbers: Range<usize>) -> usize {
        numbers.filter(|number| !seen.insert(&number.to_le_bytes())).count()
    }

    #[test]
    fn every_repeat_is_found_while_the_keys_fit() {
        let mut seen = SeenKeys::default();
        assert_eq!(repeats(&mut seen, 0..2 * MAX_HASHES), 0);
        assert_eq!(repeats(&mut seen, 0..2 * MAX_HASHES), 2 * MAX_HASHES);
    }

    #[test]
    fn near_repeats_and_a_sample_of_distant_ones_are_found_in_bounded_memory() {
        let (mut seen, end) = (SeenKeys::default(), 5 * MAX_HASHES);
        assert_eq!(repeats(&mut seen, 0..end), 0);
        assert_eq!(repeats(&mut seen, end - 1000..end), 1000);
        assert!((150..300).contains(&repeats(&mut seen, 0..1000)));
        assert!(seen.sample.len() <= MAX_HASHES && seen.recent.len() <= MAX_HASHES);
    }
}
