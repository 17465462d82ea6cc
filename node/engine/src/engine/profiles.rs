//! The profiles of an open store's tiers. They share its memory, so a change of one may change the others.

use super::Engine;
use crate::error::Result;
use crate::tier::{Profile, TierSpec};

/// The profiles of all tiers, fastest first.
pub(super) struct Profiles {
    memory_bytes: u64,
    /// Each with the size of its tier.
    wanted: Vec<(Profile, u64)>,
    /// Scaled to the memory and fitted to the sizes.
    pub(super) in_force: Vec<Profile>,
}

impl Profiles {
    pub(super) fn of<'a>(tiers: impl Iterator<Item = &'a TierSpec>, memory_bytes: u64) -> Self {
        let wanted: Vec<_> = tiers.map(|tier| (tier.profile.clone(), tier.settings.size_bytes)).collect();
        Self { memory_bytes, in_force: scaled(&wanted, memory_bytes), wanted }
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

impl Engine {
    /// Has a tier make its next write buffers and files by another profile; files that are there change when they are compacted.
    /// `cache_bytes` and `open_files` stay as they were at opening.
    ///
    /// # Errors
    /// When there is no such tier, or RocksDB refuses the profile or cannot write it down.
    pub fn set_tier_profile(&self, tier: &str, profile: Profile) -> Result<()> {
        let inner = self.inner();
        let changed = inner.tier_named(tier)?;
        let mut profiles = inner.profiles.lock();
        let mut wanted = profiles.wanted.clone();
        wanted[changed] = (profile, inner.tiers[changed].settings().size_bytes);
        for (index, scaled) in scaled(&wanted, profiles.memory_bytes).into_iter().enumerate() {
            if scaled != profiles.in_force[index] {
                inner.database.retune(index, &scaled, &inner.tiers[index].layout.data())?;
                profiles.in_force[index] = scaled;
            }
        }
        profiles.wanted = wanted;
        Ok(())
    }
}
