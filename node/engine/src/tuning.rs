//! Settings that extend [`EngineOptions`](crate::EngineOptions), which is exhaustive and cannot gain fields.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::tier::{Codecs, TierSpec};

/// Further settings for [`Engine::open_tuned`](crate::Engine::open_tuned). The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tuning {
    /// The limit of concurrent flushes and compactions. Default: two for each tier, plus three, and more from eight cores on.
    pub background_jobs: Option<BackgroundJobs>,
    /// Codecs by tier name. A tier without an entry compresses as its profile says.
    pub codecs: BTreeMap<String, Codecs>,
    /// Whether the caller sizes the row cache to the process's free memory. Memtables are then larger, because the row cache
    /// yields to them. Internal to Thermocline.
    #[doc(hidden)]
    pub is_elastic: bool,
}

impl Tuning {
    pub(crate) fn codecs_of(&self, tier: &TierSpec) -> Codecs {
        self.codecs.get(&tier.name).cloned().unwrap_or_else(|| Codecs::from(&tier.profile))
    }
}

/// The most flushes and compactions that run at once, over all tiers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackgroundJobs(u32);

impl BackgroundJobs {
    /// The allowed counts. A store needs one flush and one compaction.
    pub const RANGE: RangeInclusive<u32> = 2..=64;

    /// `None` if `count` is outside [`RANGE`](Self::RANGE).
    #[must_use]
    pub fn new(count: u32) -> Option<Self> {
        Self::RANGE.contains(&count).then_some(Self(count))
    }

    /// The number of jobs.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0
    }
}

/// The background jobs of a store, divided between flushes and compactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JobLimits {
    pub(crate) flushes: i32,
    pub(crate) compactions: i32,
}

impl JobLimits {
    /// By default there is a flush for each tier and for `meta`, so that the fastest tier never waits for a slow device, and
    /// a compaction for each tier and two more. Flushes get at most half of a smaller total.
    pub(crate) fn of(jobs: Option<BackgroundJobs>, tiers: usize) -> Self {
        let families = i32::try_from(tiers).map_or(1, |tiers| tiers + 1);
        let total = jobs.map_or(2 * families + 1, |jobs| jobs.get().cast_signed());
        let flushes = families.min(total / 2);
        Self { flushes, compactions: total - flushes }
    }

    /// With two more compactions for each further evicting thread.
    pub(crate) const fn scaled(self, parallelism: u32) -> Self {
        Self { compactions: self.compactions + 2 * (parallelism.cast_signed() - 1), ..self }
    }
}

/// The threads that share one large eviction: one for each four cores and 256 MiB, up to eight.
pub(crate) fn parallelism(memory_bytes: u64) -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    (cores / 4).min(memory_bytes / (256 << 20)).clamp(1, 8) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_divided_between_flushes_and_compactions() {
        let divided = |jobs, tiers| {
            let JobLimits { flushes, compactions } = JobLimits::of(jobs, tiers);
            (flushes, compactions)
        };
        assert_eq!([1, 2, 3, 4].map(|tiers| divided(None, tiers)), [(2, 3), (3, 4), (4, 5), (5, 6)]);
        let stated = [2, 3, 4, 8, 16].map(|count| divided(BackgroundJobs::new(count), 3));
        assert_eq!(stated, [(1, 1), (1, 2), (2, 2), (4, 4), (4, 12)]);
        assert_eq!([0, 1, 65].map(BackgroundJobs::new), [None; 3]);
    }
}
