//! The ranges of the keys that a leader's scripts use together. Splits avoid them.

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_structures::namespaces::common_namespace;

/// Further ranges are ignored until these are taken.
const MAX_RANGES: usize = 64;

/// Ranges, each with its number of programs.
#[derive(Debug, Default)]
pub(super) struct ScriptRanges(pub(super) Vec<(KeyRange, u64)>);

impl ScriptRanges {
    /// Counts a program with these keys. Their common namespace stands for the keys of its other runs, such as those of other jobs.
    pub(super) fn note(&mut self, keys: &[Bytes]) {
        let Some((first, last)) = keys.iter().min().zip(keys.iter().max()).filter(|(first, last)| first != last) else {
            return;
        };
        let range = match common_namespace(first, last) {
            Some(namespace) => KeyRange::prefix(namespace),
            None => KeyRange::single(first).hull(&KeyRange::prefix(last)),
        };
        if let Some((_, programs)) = self.0.iter_mut().find(|(known, _)| *known == range) {
            *programs += 1;
        } else if self.0.len() < MAX_RANGES {
            self.0.push((range, 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_the_common_namespace_or_else_spans_the_keys() {
        let mut ranges = ScriptRanges::default();
        for keys in [["q:mail:wait", "q:mail:7"], ["q:mail:8", "q:mail:id"], ["workers", "jobs"], ["lock:1", "lock:1"]]
        {
            ranges.note(&keys.map(Bytes::from));
        }
        assert_eq!(ranges.0, [(KeyRange::prefix(b"q:mail:"), 2), (KeyRange::new("jobs", "workert").unwrap(), 1)]);

        for user in 0..1000 {
            ranges.note(&["cart", "name"].map(|key| format!("user:{user}:{key}").into()));
        }
        assert_eq!(ranges.0.len(), MAX_RANGES);
    }
}
