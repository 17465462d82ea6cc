//! The profiles of an open store's tiers. They share its memory, so a change of one may change the others.

use std::sync::atomic::Ordering;

use super::{Components, Engine};
use crate::error::Result;
use crate::read::elastic::ElasticCache;
use crate::tier::{Codecs, Profile, TierSpec};
use crate::tuning::{BackgroundJobs, JobLimits, Tuning};

/// The profiles of all tiers, fastest first.
pub(super) struct Configured {
    memory_bytes: u64,
    is_elastic: bool,
    /// Each with the size of its tier.
    wanted: Vec<(Profile, u64)>,
    /// Scaled to the memory and fitted to the sizes.
    pub(super) in_force: Vec<(Profile, Codecs)>,
}

impl Configured {
    pub(super) fn of<'a>(tiers: impl Iterator<Item = &'a TierSpec>, tuning: &Tuning, memory_bytes: u64) -> Self {
        let (wanted, codecs): (Vec<_>, Vec<_>) =
            tiers.map(|tier| ((tier.profile.clone(), tier.settings.size_bytes), tuning.codecs_of(tier))).unzip();
        let in_force = scaled(&wanted, memory_bytes, tuning.is_elastic).into_iter().zip(codecs).collect();
        Self { memory_bytes, is_elastic: tuning.is_elastic, wanted, in_force }
    }
}

/// The RocksDB settings that can change while the store is open.
pub(super) struct Profiles {
    tiers: Configured,
    jobs: JobLimits,
    jobs_at_opening: JobLimits,
}

impl Profiles {
    pub(super) const fn new(tiers: Configured, jobs: JobLimits) -> Self {
        Self { tiers, jobs, jobs_at_opening: jobs }
    }
}

/// The profiles within the memory, and then within their tiers' sizes. In the other order a small fast tier would lose its share
/// of the write buffers to the large tiers, which hardly use theirs.
fn scaled(wanted: &[(Profile, u64)], memory_bytes: u64, is_elastic: bool) -> Vec<Profile> {
    let profiles: Vec<Profile> = wanted.iter().map(|(profile, _)| profile.clone()).collect();
    let scaled = Profile::scaled(&profiles, memory_bytes).into_iter().zip(wanted);
    let mut fitted: Vec<Profile> = scaled.map(|(profile, (_, size_bytes))| profile.fitted(*size_bytes)).collect();
    // Under sustained writes all write buffers of the fastest tier fill.
    if let (Some(fastest), Some((profile, size_bytes))) = (fitted.first_mut(), wanted.first()) {
        let (bytes, affordable) = if is_elastic {
            (profile.clone().fitted(*size_bytes).write_buffer_bytes, memory_bytes / 8)
        } else {
            (fastest.write_buffer_bytes, memory_bytes / 20)
        };
        fastest.write_buffer_bytes = bytes.min(affordable.max(1 << 20));
    }
    fitted
}

impl Engine {
    /// The handle that sizes the row cache. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn elastic_cache(&self) -> ElasticCache {
        ElasticCache::new(&self.components.reader.row_cache)
    }

    /// The `memory_bytes` whose block caches would hold all indexes and filters; `None` while they fit. Does no I/O.
    /// Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn memory_needed(&self) -> Option<u64> {
        let cache_bytes = self.components.storage.database.needed_cache_bytes.load(Ordering::Relaxed);
        // The inverse of `Profile::scaled`.
        (cache_bytes > 0).then_some(cache_bytes.saturating_mul(3))
    }

    /// Has a tier make its next write buffers and files by another profile; files that are there change when they are compacted.
    /// `cache_bytes` and `open_files` stay as they were at opening.
    ///
    /// # Errors
    /// When there is no such tier, or RocksDB refuses the profile or cannot write it down.
    pub fn set_tier_profile(&self, tier: &str, profile: Profile) -> Result<()> {
        let codecs = Codecs::from(&profile);
        self.set_tier_profile_with(tier, profile, &codecs)
    }

    /// As [`set_tier_profile`](Self::set_tier_profile), with `codecs` in place of the profile's compression.
    ///
    /// # Errors
    /// As `set_tier_profile`, and if the format version that Snappy requires cannot be recorded.
    pub fn set_tier_profile_with(&self, tier: &str, profile: Profile, codecs: &Codecs) -> Result<()> {
        let Components { storage, profiles, .. } = &*self.components;
        let changed = storage.tier_named(tier)?;
        let mut profiles = profiles.lock();
        if codecs.uses_snappy() {
            storage.format.extend(&storage.database)?;
        }
        let tiers = &mut profiles.tiers;
        let mut wanted = tiers.wanted.clone();
        wanted[changed] = (profile, storage.tiers[changed].settings().size_bytes);
        for (index, scaled) in scaled(&wanted, tiers.memory_bytes, tiers.is_elastic).into_iter().enumerate() {
            let codecs = if index == changed { codecs } else { &tiers.in_force[index].1 };
            let next = (scaled, codecs.clone());
            if next != tiers.in_force[index] {
                storage.database.retune(index, &next.0, &next.1)?;
                tiers.in_force[index] = next;
            }
        }
        tiers.wanted = wanted;
        Ok(())
    }

    /// Changes how many flushes and compactions may run at once; `None` restores the number that the store was opened with.
    ///
    /// # Errors
    /// If RocksDB cannot store its options.
    pub fn set_background_jobs(&self, jobs: Option<BackgroundJobs>) -> Result<()> {
        let Components { storage, profiles, .. } = &*self.components;
        let mut profiles = profiles.lock();
        let limits = if jobs.is_some() { JobLimits::of(jobs, storage.tiers.len()) } else { profiles.jobs_at_opening };
        if limits != profiles.jobs {
            storage.database.set_job_limits(limits)?;
            profiles.jobs = limits;
        }
        Ok(())
    }
}
