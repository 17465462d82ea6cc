//! The profiles of an open store's tiers. They share its memory, so a change of one may change the others.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::open::copy_identity;
use super::{Engine, Inner};
use crate::error::Result;
use crate::rocks::Database;
use crate::tier::identity::{self, EXTENDED_FORMAT};
use crate::tier::{Codecs, Profile, StoreIdentity, TierSpec};
use crate::tuning::{BackgroundJobs, JobLimits, Tuning};

/// The profiles of all tiers, fastest first.
pub(super) struct Configured {
    memory_bytes: u64,
    /// Each with the size of its tier.
    wanted: Vec<(Profile, u64)>,
    /// Scaled to the memory and fitted to the sizes.
    pub(super) in_force: Vec<(Profile, Codecs)>,
}

impl Configured {
    pub(super) fn of<'a>(tiers: impl Iterator<Item = &'a TierSpec>, tuning: &Tuning, memory_bytes: u64) -> Self {
        let (wanted, codecs): (Vec<_>, Vec<_>) =
            tiers.map(|tier| ((tier.profile.clone(), tier.settings.size_bytes), tuning.codecs_of(tier))).unzip();
        let in_force = scaled(&wanted, memory_bytes).into_iter().zip(codecs).collect();
        Self { memory_bytes, wanted, in_force }
    }
}

/// The RocksDB settings that can change while the store is open, and the format version that they require.
pub(super) struct Profiles {
    tiers: Configured,
    jobs: JobLimits,
    jobs_at_opening: JobLimits,
    identity_path: PathBuf,
    identity: StoreIdentity,
}

impl Profiles {
    pub(super) const fn new(
        tiers: Configured,
        jobs: JobLimits,
        identity_path: PathBuf,
        identity: StoreIdentity,
    ) -> Self {
        Self { tiers, jobs, jobs_at_opening: jobs, identity_path, identity }
    }

    /// The store's on-disk format version.
    pub(super) const fn format(&self) -> u32 {
        self.identity.format
    }

    /// Records durably that the store may hold Snappy blocks or record attributes. It must precede the first of them.
    fn extend_format(&mut self, database: &Database) -> Result<()> {
        if self.identity.format < EXTENDED_FORMAT {
            let raised = StoreIdentity { format: EXTENDED_FORMAT, ..self.identity.clone() };
            identity::write(&self.identity_path, &raised)?;
            copy_identity(database, &raised)?;
            self.identity = raised;
        }
        Ok(())
    }
}

/// The profiles within the memory, and then within their tiers' sizes. In the other order a small fast tier would lose its share
/// of the write buffers to the large tiers, which hardly use theirs.
fn scaled(wanted: &[(Profile, u64)], memory_bytes: u64) -> Vec<Profile> {
    let profiles: Vec<Profile> = wanted.iter().map(|(profile, _)| profile.clone()).collect();
    let scaled = Profile::scaled(&profiles, memory_bytes).into_iter().zip(wanted);
    let mut fitted: Vec<Profile> = scaled.map(|(profile, (_, size_bytes))| profile.fitted(*size_bytes)).collect();
    // Under sustained writes all six write buffers of the fastest tier fill.
    if let Some(fastest) = fitted.first_mut() {
        fastest.write_buffer_bytes = fastest.write_buffer_bytes.min((memory_bytes / 20).max(1 << 20));
    }
    fitted
}

impl Inner {
    /// Raises the format version. It must precede each write of a record with attributes.
    pub(crate) fn allow_attributes(&self) -> Result<()> {
        if !self.allows_attributes.load(Ordering::Acquire) {
            self.profiles.lock().extend_format(&self.database)?;
            self.allows_attributes.store(true, Ordering::Release);
        }
        Ok(())
    }
}

impl Engine {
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
        let inner = self.inner();
        let changed = inner.tier_named(tier)?;
        let mut profiles = inner.profiles.lock();
        if codecs.uses_snappy() {
            profiles.extend_format(&inner.database)?;
        }
        let tiers = &mut profiles.tiers;
        let mut wanted = tiers.wanted.clone();
        wanted[changed] = (profile, inner.tiers[changed].settings().size_bytes);
        for (index, scaled) in scaled(&wanted, tiers.memory_bytes).into_iter().enumerate() {
            let codecs = if index == changed { codecs } else { &tiers.in_force[index].1 };
            let next = (scaled, codecs.clone());
            if next != tiers.in_force[index] {
                inner.database.retune(index, &next.0, &next.1, &inner.tiers[index].layout.data())?;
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
        let inner = self.inner();
        let mut profiles = inner.profiles.lock();
        let limits = if jobs.is_some() { JobLimits::of(jobs, inner.tiers.len()) } else { profiles.jobs_at_opening };
        if limits != profiles.jobs {
            inner.database.set_job_limits(limits)?;
            profiles.jobs = limits;
        }
        Ok(())
    }
}
