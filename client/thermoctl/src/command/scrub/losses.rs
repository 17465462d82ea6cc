//! Which keys no replica has any more, and how to give them up. Pure.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use thermocline_structures::keys;

/// A half-open range of user keys. Its end is never empty.
pub(super) type Range = (Bytes, Bytes);

/// The keys that every replica of a shard has lost, from the lost ranges of each.
pub(super) fn lost_by_all(replicas: Vec<Vec<Range>>) -> Vec<Range> {
    let intersect = |left: Vec<Range>, right: Vec<Range>| {
        let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (one.clone(), other.clone())));
        pairs.map(|(one, other)| (one.0.max(other.0), one.1.min(other.1))).filter(|(start, end)| start < end).collect()
    };
    let mut common = replicas.into_iter().reduce(intersect).unwrap_or_default();
    common.sort();
    common.dedup();
    common
}

/// The mapped keys of Redis get a command of their own, because a wider range spares them.
pub(super) fn delete_commands((start, end): Range) -> Vec<String> {
    let command = |(start, end): Range| {
        let bounds = [("start", start), ("end", end)].into_iter().filter(|(_, key)| !key.is_empty());
        let options: String = bounds.map(|(name, key)| format!(" --{name} {}", BASE64_STANDARD.encode(key))).collect();
        format!("  thermoctl del --base64{options}")
    };
    keys::partition(&start, &end).into_iter().flatten().map(command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static str, end: &'static str) -> Range {
        (start.into(), end.into())
    }

    #[test]
    fn keys_that_one_replica_has_are_not_lost() {
        let (one, other) = (vec![range("a", "c"), range("m", "p")], vec![range("c", "e"), range("n", "x")]);
        assert_eq!(lost_by_all(vec![one.clone(), other]), [range("n", "p")]);
        assert_eq!(lost_by_all(vec![one.clone(), one.clone()]), one);
        assert!(lost_by_all(vec![one, Vec::new()]).is_empty());
    }

    #[test]
    fn a_range_is_deleted_in_two_parts_where_the_mapped_keys_start() {
        assert_eq!(delete_commands(range("", "a")), ["  thermoctl del --base64 --end YQ=="]);
        let commands = delete_commands(("z".into(), keys::stored(1, &"a".into())));
        assert!(
            commands.len() == 2 && commands.iter().all(|line| line.contains(&BASE64_STANDARD.encode(keys::PREFIX)))
        );
    }
}
