//! The keys that a split should keep together: those that scripts use together, and those with the same hash tag.

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_structures::namespaces::{namespaces, tagged_namespace};
use thermocline_structures::split_point;

/// The busiest groups are remembered.
const MAX_GROUPS: usize = 128;
/// The weight that each update leaves to the earlier ones.
const DECAY: f64 = 0.75;
/// A key moves to the edge of its namespace if this share lies before that.
const BALANCED: std::ops::RangeInclusive<f64> = 0.3..=0.7;
/// Bounds the estimates for one key.
const MAX_DEPTH: usize = 8;

/// The ranges that the scripts of a shard use.
#[derive(Debug, Default)]
pub(super) struct KeyGroups {
    /// Each with its recent programs.
    ranges: Vec<(KeyRange, f64)>,
    /// The shard's recent requests of any kind.
    requests: f64,
    /// Their total at the last update.
    counted: u64,
}

impl KeyGroups {
    /// Adds the programs since the last update. `counted` is the total of the shard's requests.
    pub(super) fn update(&mut self, programs: Vec<(KeyRange, u64)>, counted: u64) {
        let requests = counted.saturating_sub(std::mem::replace(&mut self.counted, counted));
        self.requests = self.requests * DECAY + requests as f64;
        self.ranges.iter_mut().for_each(|(_, recent)| *recent *= DECAY);
        for (range, count) in programs {
            match self.ranges.iter_mut().find(|(known, _)| *known == range) {
                Some((_, recent)) => *recent += count as f64,
                None => self.ranges.push((range, count as f64)),
            }
        }
        self.ranges.sort_by(|(_, left), (_, right)| right.total_cmp(left));
        self.ranges.truncate(MAX_GROUPS);
    }

    /// The share of the requests that a split at `key` would turn into transactions. `None` if it would divide no group.
    pub(super) fn divided_load(&self, key: &[u8]) -> Option<f64> {
        let programs = self.divided_by(key).map(|(_, programs)| programs).reduce(|left, right| left + right)?;
        Some(programs / self.requests.max(programs).max(1.0))
    }

    /// The keys of a shard that are worth a look for a split near `key`: itself, and the edges of the groups that it divides.
    pub(super) fn candidates(&self, key: &[u8], shard: &KeyRange) -> Vec<Bytes> {
        let hull = self.divided_by(key).map(|(range, _)| range).reduce(|left, right| left.hull(&right));
        std::iter::once(key).chain(hull.iter().flat_map(edges)).filter_map(|key| split_key(key, shard)).collect()
    }

    fn divided_by(&self, key: &[u8]) -> impl Iterator<Item = (KeyRange, f64)> {
        let tagged = tagged_namespace(key).map(|namespace| (KeyRange::prefix(namespace), 0.0));
        self.ranges.iter().cloned().chain(tagged).filter(move |(range, _)| range.start() < key && range.contains(key))
    }
}

/// Moves a middle key to an edge of its widest namespace that still balances the shard. That needs no running script, and keeps
/// together groups that are too many to remember.
pub(super) fn align<E>(
    key: Bytes,
    shard: &KeyRange,
    share_before: impl Fn(&[u8]) -> Result<f64, E>,
) -> Result<Bytes, E> {
    for namespace in namespaces(split_point(&key)).take(MAX_DEPTH).map(KeyRange::prefix) {
        let mut balanced = Vec::new();
        for edge in edges(&namespace).filter_map(|edge| split_key(edge, shard)) {
            let share = share_before(&edge)?;
            balanced.extend(BALANCED.contains(&share).then_some((edge, (share - 0.5).abs())));
        }
        if let Some((edge, _)) = balanced.into_iter().min_by(|(_, left), (_, right)| left.total_cmp(right)) {
            return Ok(edge);
        }
    }
    Ok(key)
}

fn edges(range: &KeyRange) -> impl Iterator<Item = &[u8]> {
    std::iter::once(range.start()).chain(range.end())
}

/// The key at or before `key` that separates no collection, if it is inside the shard.
fn split_key(key: &[u8], shard: &KeyRange) -> Option<Bytes> {
    let key = split_point(key);
    (key > shard.start() && shard.contains(key)).then(|| Bytes::copy_from_slice(key))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    /// The aligned middle of so many keys under each prefix.
    fn aligned(prefixes: &[(&str, usize)]) -> Bytes {
        let numbered = |&(prefix, count): &(&str, usize)| Vec::from_iter((0..count).map(|n| format!("{prefix}{n:03}")));
        let keys: Vec<String> = prefixes.iter().flat_map(numbered).collect();
        let share =
            |at: &[u8]| Ok::<_, Infallible>(keys.partition_point(|key| key.as_bytes() < at) as f64 / keys.len() as f64);
        align(keys[keys.len() / 2].clone().into(), &KeyRange::all(), share).unwrap()
    }

    #[test]
    fn a_middle_key_moves_to_the_widest_namespace_that_balances() {
        assert_eq!(aligned(&[("bull:mail:", 40), ("bull:sms:", 60)]), "bull:sms:");
        assert_eq!(aligned(&[("bull:mail:", 60), ("bull:sms:", 40)]), "bull:mail;");
        assert_eq!(aligned(&[("app:", 35), ("bull:mail:", 15), ("bull:sms:", 50)]), "bull:");
        assert_eq!(aligned(&[("app:", 10), ("bull:mail:", 90)]), "bull:mail:040");
    }

    #[test]
    fn a_key_within_a_group_comes_with_the_edges_and_the_load_of_the_group() {
        let (mut groups, queue) = (KeyGroups::default(), KeyRange::prefix(b"bull:mail:"));
        groups.update(vec![(queue, 30), (KeyRange::prefix(b"user:"), 10)], 100);
        assert_eq!(groups.candidates(b"bull:mail:m", &KeyRange::all()), ["bull:mail:m", "bull:mail:", "bull:mail;"]);
        assert_eq!(groups.candidates(b"bull:mail:m", &KeyRange::prefix(b"bull:mail:")), ["bull:mail:m"]);
        let loads = ["bull:mail:m", "bull:mail:", "bull:mail;"].map(|key| groups.divided_load(key.as_bytes()));
        assert_eq!(loads, [Some(0.3), None, None]);

        (2..30).for_each(|round| groups.update(Vec::new(), 100 * round));
        assert!(groups.divided_load(b"bull:mail:m").unwrap() < 0.001);
    }

    #[test]
    fn a_hash_tag_is_a_group_without_load() {
        let groups = KeyGroups::default();
        assert_eq!(groups.candidates(b"q:{a}:7", &KeyRange::all()), ["q:{a}:7", "q:{a}", "q:{a~"]);
        assert_eq!(["q:{a}:7", "q:{a}"].map(|key| groups.divided_load(key.as_bytes())), [Some(0.0), None]);
    }
}
