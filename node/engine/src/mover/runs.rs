//! The sorted runs of a tier, and when reads have paid for merging them. Pure decisions.
//!
//! A level is merged once it has cost reads as much as the merge costs. Whatever the future load is, the total is then at most
//! twice that of the best choice.

use std::collections::BTreeMap;

use crate::rocks::{FileFacts, last_level};

/// A merge in idle time delays no client, so it may cost this many times as much as its reasons.
const IDLE_DISCOUNT: u64 = 8;

/// The merge of a level into the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Merge {
    pub(super) from: i32,
    pub(super) to: i32,
    /// The most files of `from` that one read searches.
    runs: u64,
    /// The bytes that it rewrites.
    pub(super) bytes: u64,
}

/// The possible merges, from the top. `files` are in the order of their first keys.
pub(super) fn merges(files: &[FileFacts], base_level: i32) -> Vec<Merge> {
    let mut levels = BTreeMap::<i32, Vec<&FileFacts>>::new();
    for file in files {
        levels.entry(file.level).or_default().push(file);
    }
    let merge = |from: i32| {
        let upper = levels.get(&from)?;
        let to = if from == 0 { base_level } else { *levels.range(from + 1..).next()?.0 };
        let (first, last) = (&upper.first()?.first, upper.iter().map(|file| &file.last).max()?);
        let overlapped =
            levels.get(&to).into_iter().flatten().filter(|file| file.last >= *first && file.first <= *last);
        let bytes = overlapped.chain(upper).map(|file| file.bytes).sum();
        Some(Merge { from, to, runs: depth(upper), bytes })
    };
    levels.keys().copied().filter_map(merge).collect()
}

/// Whether to merge all runs in idle time. It takes both reads and new bytes, so that the rewrites are proportional to each.
pub(super) fn pays_when_idle(files: &[FileFacts], cost_per_run: u64) -> bool {
    let stored: u64 = files.iter().map(|file| file.bytes).sum();
    let sorted: u64 = last_level(files).map(|file| file.bytes).sum();
    cost_per_run.min(stored - sorted) > stored / IDLE_DISCOUNT
}

/// The most files that span one key.
fn depth(files: &[&FileFacts]) -> u64 {
    let (mut open, mut deepest) = (Vec::<&FileFacts>::new(), 0);
    for &file in files {
        open.retain(|earlier| earlier.last >= file.first);
        open.push(file);
        deepest = open.len().max(deepest);
    }
    deepest as u64
}

/// The possible merges, each with the cost that its level has caused, in rewritten bytes.
#[derive(Debug, Default)]
pub(super) struct ReadCosts(Vec<(Merge, u64)>);

impl ReadCosts {
    /// Adds the cost that reads have had in each run. A level that has lost runs was compacted, and starts again.
    pub(super) fn charge(&mut self, merges: &[Merge], cost_per_run: u64) {
        let charged = merges.iter().map(|merge| {
            let before = self.0.iter().find(|(old, _)| old.from == merge.from && old.runs <= merge.runs);
            (*merge, before.map_or(0, |(_, cost)| cost + cost_per_run * merge.runs))
        });
        self.0 = charged.collect();
    }

    /// The topmost merge that reads have paid for.
    pub(super) fn paid(&self) -> Option<Merge> {
        self.0.iter().find(|(merge, cost)| *cost >= merge.bytes).map(|(merge, _)| *merge)
    }

    /// Deducts a step, so that a level that keeps filling is not merged for ever.
    pub(super) fn spend(&mut self, level: i32, bytes: u64) {
        if let Some((merge, cost)) = self.0.iter_mut().find(|(merge, _)| merge.from == level) {
            (merge.bytes, *cost) = (merge.bytes.saturating_sub(bytes), cost.saturating_sub(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> [FileFacts; 7] {
        [(0, "a", "c"), (6, "a", "d"), (0, "b", "f"), (0, "e", "g"), (4, "e", "h"), (6, "e", "k"), (6, "l", "z")]
            .map(|(level, first, last)| FileFacts { level, first: first.into(), last: last.into(), bytes: 10 })
    }

    #[test]
    fn a_merge_rewrites_its_level_and_the_files_that_it_overlaps() {
        let expected = [Merge { from: 0, to: 4, runs: 2, bytes: 40 }, Merge { from: 4, to: 6, runs: 1, bytes: 20 }];
        assert_eq!(merges(&files(), 4), expected);
    }

    #[test]
    fn an_idle_merge_needs_both_reads_and_new_bytes() {
        assert_eq!([8, 9].map(|cost| pays_when_idle(&files(), cost)), [false, true]);
        let mut nearly_sorted = files();
        nearly_sorted[6].bytes = 1000;
        assert!(!pays_when_idle(&nearly_sorted, u64::MAX));
    }

    #[test]
    fn a_level_is_due_once_it_has_cost_as_much_as_its_merge() {
        let (mut costs, files) = (ReadCosts::default(), files());
        let due = [(0, 0), (0, 19), (0, 1), (3, 0)].map(|(compacted, cost): (usize, u64)| {
            costs.charge(&merges(&files[compacted..], 4), cost);
            costs.paid().map(|merge| merge.from)
        });
        assert_eq!(due, [None, None, Some(0), Some(4)]);
    }
}
