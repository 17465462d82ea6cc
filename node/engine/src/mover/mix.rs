//! Whether writes outnumber reads. A pure decision.

/// Writes dominate from half of this lead on. The cap makes older operations count for nothing.
const LARGEST_LEAD: u64 = 4096;

#[derive(Debug, Default)]
pub(super) struct Mix {
    writes: u64,
    reads: u64,
    lead: u64,
}

impl Mix {
    /// Takes the totals since the store opened.
    pub(super) fn observe(&mut self, writes: u64, reads: u64) {
        let lead = (self.lead + writes.saturating_sub(self.writes)).saturating_sub(reads.saturating_sub(self.reads));
        *self = Self { writes, reads, lead: lead.min(LARGEST_LEAD) };
    }

    pub(super) const fn is_mostly_writes(&self) -> bool {
        self.lead > LARGEST_LEAD / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_operations_count() {
        let mut mix = Mix::default();
        let verdicts =
            [(100, 0), (90_000, 0), (91_000, 5000), (91_000, 900_000), (95_000, 901_000)].map(|(writes, reads)| {
                mix.observe(writes, reads);
                mix.is_mostly_writes()
            });
        assert_eq!(verdicts, [false, true, false, false, true]);
    }
}
