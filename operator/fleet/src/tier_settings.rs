//! The tier settings that a running node receives through SetTiers. Pure.

use std::collections::BTreeMap;

use serde::Serialize;
use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{SnappyLevels, ValidatedTier};
use thermocline_node_config::ProfileConfig;
use thermocline_proto::v1;

use crate::render;

const SNAPPY: &str = "snappy";

/// The engine settings that are annotations of tiers and pools, by the object's name.
#[derive(Debug, Default)]
pub(crate) struct Annotated<'a> {
    snappy_levels: BTreeMap<&'a str, SnappyLevels>,
    background_jobs: BTreeMap<&'a str, u32>,
}

/// A node of the released commit refuses unknown fields, so an unset one is left out.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    #[serde(flatten)]
    config: ProfileConfig,
    #[serde(skip_serializing_if = "Option::is_none")]
    background_jobs: Option<u32>,
}

impl<'a> Annotated<'a> {
    /// Skips malformed annotations, because validation reports their objects as invalid.
    pub(crate) fn of(objects: &'a [Object]) -> Self {
        let mut annotated = Self::default();
        for object in objects {
            if let Object::StorageTier(tier) = object
                && let Ok(Some(levels)) = tier.snappy_levels()
            {
                annotated.snappy_levels.insert(object.name(), levels);
            }
            if let Object::StoragePool(pool) = object
                && let Ok(Some(jobs)) = pool.background_jobs()
            {
                annotated.background_jobs.insert(object.name(), jobs);
            }
        }
        annotated
    }

    /// The setting of a tier on the nodes of a pool.
    pub(crate) fn setting(&self, pool: &str, tier: &ValidatedTier) -> v1::TierSetting {
        let mut config = render::profile_config(&tier.profile);
        match self.snappy_levels.get(tier.name.as_str()) {
            Some(SnappyLevels::All) => config.compression = Some(SNAPPY.to_owned()),
            Some(SnappyLevels::Listed(levels)) => {
                config.compression_per_level.extend(levels.iter().map(|level| (level.to_string(), SNAPPY.to_owned())));
            }
            _ => {}
        }
        let profile = Profile { config, background_jobs: self.background_jobs.get(pool).copied() };
        v1::TierSetting {
            name: tier.name.to_string(),
            size_bytes: tier.size.bytes(),
            high_watermark: f64::from(tier.high_percent) / 100.0,
            low_watermark: f64::from(tier.low_percent) / 100.0,
            throttle_bytes_per_second: tier.throttle.map_or(0, |throttle| throttle.bytes()),
            profile: serde_json::to_string(&profile).unwrap_or_default(),
            cost_per_gib_month: Some(tier.cost_per_gib_month),
        }
    }
}
