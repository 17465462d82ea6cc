//! A distribution over read counts, and the Poisson distribution that it is compared with.

use super::sketch::MAX_COUNT;

/// Reads or bytes, by the sketch's count of their key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Histogram(pub(super) [u64; MAX_COUNT as usize + 1]);

impl Histogram {
    pub(super) fn add(&mut self, count: u8, weight: u64) {
        self.0[usize::from(count.min(MAX_COUNT))] += weight;
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The share of the weight whose count is under `count`; 1 for an empty histogram.
    pub(crate) fn share_below(&self, count: u8) -> f64 {
        match self.total() {
            0 => 1.0,
            total => self.0.iter().take(usize::from(count)).sum::<u64>() as f64 / total as f64,
        }
    }

    /// The lowest count under which at least `share` of the weight lies. Eviction keeps the records at or over it.
    pub(crate) fn cutoff(&self, share: f64) -> u8 {
        (1..=MAX_COUNT).find(|count| self.share_below(*count) >= share).unwrap_or(MAX_COUNT + 1)
    }

    /// The expected count of the coldest `share` of the weight: the Poisson mean that puts as much under their cutoff.
    ///
    /// Their counts alone would be too low. Among keys that are all read alike, the coldest are only the unlucky ones.
    pub(super) fn mean_of_coldest(&self, share: f64) -> f64 {
        let cutoff = self.cutoff(share);
        if cutoff > MAX_COUNT {
            return f64::from(MAX_COUNT);
        }
        let below = self.share_below(cutoff);
        let (mut low, mut high) = (0.0, f64::from(MAX_COUNT));
        for _ in 0..16 {
            let mean = f64::midpoint(low, high);
            *if 1.0 - at_least(mean, cutoff) > below { &mut low } else { &mut high } = mean;
        }
        low
    }
}

/// The probability that a Poisson variable is `count`.
pub(super) fn exactly(mean: f64, count: u8) -> f64 {
    (1..=count).fold((-mean).exp(), |probability, step| probability * mean / f64::from(step))
}

/// The probability that a Poisson variable is `count` or more.
pub(super) fn at_least(mean: f64, count: u8) -> f64 {
    (1.0 - (0..count).map(|lower| exactly(mean, lower)).sum::<f64>()).max(0.0)
}

#[cfg(test)]
impl Histogram {
    /// `weight` of keys whose expected count is `mean`, added.
    pub(super) fn with_poisson(mut self, mean: f64, weight: u64) -> Self {
        (0..MAX_COUNT).for_each(|count| self.add(count, (exactly(mean, count) * weight as f64) as u64));
        self.add(MAX_COUNT, (at_least(mean, MAX_COUNT) * weight as f64) as u64);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cutoff_evicts_no_hotter_records_than_it_takes_to_reach_the_share() {
        let mut residents = Histogram::default();
        [(0, 10), (2, 20), (MAX_COUNT, 70)].into_iter().for_each(|(count, bytes)| residents.add(count, bytes));
        assert_eq!([0.05, 0.1, 0.2, 0.5].map(|share| residents.cutoff(share)), [1, 1, 3, MAX_COUNT + 1]);
        assert_eq!(Histogram::default().cutoff(0.5), 1);
    }

    #[test]
    fn the_coldest_of_keys_that_are_read_alike_are_as_hot_as_the_others() {
        for mean in [0.5, 2.0, 6.0] {
            let estimate = Histogram::default().with_poisson(mean, 100_000).mean_of_coldest(0.12);
            assert!((estimate - mean).abs() < 0.05, "{estimate} for {mean}");
        }
        assert!(Histogram::default().with_poisson(0.0, 100).mean_of_coldest(0.12) < 0.01);
    }
}
