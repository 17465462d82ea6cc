//! The settings that the exhaustive [`Settings`] cannot hold: Snappy, the number of background jobs, and security.

use std::path::PathBuf;

use thermocline_engine::{BackgroundJobs, Codec, Codecs, Medium, Profile, Tuning};
use thermocline_node_config::{
    ArchiveConfig, AuthorityConfig, BACKGROUND_JOBS_KEY, NodeFile, ProfileConfig, ReadConfirmation, RedisConfig,
};
use thermocline_notation::document;

use super::amounts::size;
use super::error::{ConfigError, Problems};
use super::protocols::{self, Protocols};
use super::settings::{ProfileSettings, Settings};
use super::{ByteSize, EdgeSettings, layers, tier};

/// A checked configuration file.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Configuration {
    /// Everything but the tuning. Its profiles have LZ4 where the file has Snappy.
    pub settings: Settings,
    /// Background jobs, and the codecs of the tiers that use Snappy.
    pub tuning: Tuning,
    /// The directory with the certificates and the access policy.
    pub security_directory: Option<PathBuf>,
    /// The directory to which checkpoints are confined.
    pub checkpoint_directory: Option<PathBuf>,
    /// Set on an edge.
    pub edge: Option<EdgeSettings>,
    /// Set on a validator.
    pub authority: Option<AuthorityConfig>,
    /// The cell to which an Active node ships its changes.
    pub archive: Option<ArchiveConfig>,
    /// The Redis listener of an Active node or an edge.
    pub redis: Option<RedisConfig>,
    /// How leaders confirm reads, if not by the cluster's default.
    pub read_confirmation: Option<ReadConfirmation>,
    /// In bytes per second.
    pub(crate) snapshot_rate: Option<u64>,
    pub(crate) protocols: Protocols,
}

impl Configuration {
    /// An Active node without security or optional services.
    pub(crate) fn plain(settings: Settings, tuning: Tuning) -> Self {
        Self {
            settings,
            tuning,
            security_directory: None,
            checkpoint_directory: None,
            edge: None,
            authority: None,
            archive: None,
            redis: None,
            read_confirmation: None,
            snapshot_rate: None,
            protocols: Protocols::default(),
        }
    }

    pub(super) fn check(file: &NodeFile) -> Result<Self, ConfigError> {
        let (mut problems, mut tuning) = (Problems::default(), Tuning::default());
        let settings = layers::settings(&mut problems, file);
        let edge = file.edge.as_ref().map(|edge| layers::edge(&mut problems, edge));
        tuning.background_jobs =
            file.background_jobs.and_then(|count| background_jobs(&mut problems, BACKGROUND_JOBS_KEY, count));
        let rate = |text| size(&mut problems, "snapshotBytesPerSecond", text, ByteSize::new(1 << 20));
        let snapshot_rate = file.snapshot_bytes_per_second.as_deref().and_then(rate).map(ByteSize::bytes);
        let protocols = protocols::check(&mut problems, file);
        let settings = problems.into_result(settings)?;
        for (tier, stated) in settings.tiers.iter().zip(&file.config.tiers) {
            let codecs = codecs(&stated.profile, &tier.specification().profile);
            if codecs.uses_snappy() {
                tuning.codecs.insert(tier.name.clone(), codecs);
            }
        }
        let security_directory = file.security_directory.clone();
        let by_default = security_directory.as_ref().map(|_| settings.root.join("checkpoints"));
        Ok(Self {
            settings,
            tuning,
            security_directory,
            checkpoint_directory: file.checkpoint_directory.clone().or(by_default),
            edge,
            authority: file.authority.clone(),
            archive: file.archive.clone(),
            redis: file.redis.clone(),
            read_confirmation: file.read_confirmation,
            snapshot_rate,
            protocols,
        })
    }
}

/// The `profile` of a tier in a SetTiers call.
#[derive(Debug)]
pub(crate) struct ProfileUpdate {
    stated: ProfileConfig,
    settings: ProfileSettings,
    /// It applies to the whole node.
    pub(crate) background_jobs: Option<BackgroundJobs>,
}

impl ProfileUpdate {
    /// Parses YAML or JSON; `field` names it in errors.
    pub(crate) fn parse(text: &str, field: &str) -> Result<Self, ConfigError> {
        let syntax = |problem| ConfigError::Syntax { origin: field.to_owned(), problem };
        let mut fields: serde_yaml::Mapping = document::from_str(text).map_err(syntax)?;
        let count: Option<u32> =
            fields.remove(BACKGROUND_JOBS_KEY).map(serde_yaml::from_value).transpose().map_err(syntax)?;
        // Only the text parser's errors name the path of a field.
        let stated = match count {
            Some(_) => serde_yaml::to_string(&fields).and_then(|rest| document::from_str(&rest)),
            None => document::from_str(text),
        };
        let (stated, mut problems) = (stated.map_err(syntax)?, Problems::default());
        let settings = tier::profile(&mut problems, field, &stated);
        let background_jobs =
            count.and_then(|count| background_jobs(&mut problems, &format!("{field}.{BACKGROUND_JOBS_KEY}"), count));
        problems.into_result(Some(Self { stated, settings, background_jobs }))
    }

    /// The profile and the codecs of a tier on this medium.
    pub(crate) fn on(&self, medium: Medium) -> (Profile, Codecs) {
        let profile = self.settings.over(Profile::for_medium(medium));
        let codecs = codecs(&self.stated, &profile);
        (profile, codecs)
    }
}

fn background_jobs(problems: &mut Problems, field: &str, count: u32) -> Option<BackgroundJobs> {
    let jobs = BackgroundJobs::new(count);
    if jobs.is_none() {
        let (least, most) = BackgroundJobs::RANGE.into_inner();
        problems.add(field, format!("{count} is out of range"), format!("{least} to {most}"));
    }
    jobs
}

/// The codecs of `profile`, with Snappy restored wherever `stated` names it.
fn codecs(stated: &ProfileConfig, profile: &Profile) -> Codecs {
    let codec = |name: Option<&String>, compression| match name {
        Some(name) if name == tier::SNAPPY => Codec::Snappy,
        _ => Codec::from(compression),
    };
    let name_of = |level: usize| {
        let own = stated.compression_per_level.iter().find(|(number, _)| number.parse() == Ok(level));
        own.map(|(_, name)| name).or(stated.compression.as_ref())
    };
    let levels = profile.compression_per_level.iter().enumerate();
    Codecs::new(codec(stated.compression.as_ref(), profile.compression))
        .with_levels(levels.map(|(level, compression)| codec(name_of(level), *compression)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Override, parse, parse_tuned};

    const EXAMPLE: &str = include_str!("../../examples/node.yaml");

    fn overrides(sets: &[&str]) -> Vec<Override> {
        sets.iter().map(|set| Override::parse(set).unwrap()).collect()
    }

    fn with(sets: &[&str]) -> Result<Configuration, ConfigError> {
        parse_tuned(EXAMPLE, "node.yaml", &overrides(sets))
    }

    #[test]
    fn a_file_without_the_added_settings_is_read_as_before() {
        let Configuration { settings, tuning, .. } = with(&[]).unwrap();
        assert_eq!((settings, tuning), (parse(EXAMPLE, "node.yaml", &[]).unwrap(), Tuning::default()));
    }

    #[test]
    fn snappy_applies_to_the_levels_that_name_it_or_inherit_it() {
        let hot = "tiers[0].profile={compression: snappy, compressionPerLevel: {'1': lz4}}";
        let cold = "tiers[2].profile.compressionPerLevel={'0': snappy}";
        let tuning = with(&[hot, cold, "backgroundJobs=4"]).unwrap().tuning;
        let hot = Codecs::new(Codec::Snappy).with_levels([Codec::Snappy, Codec::Lz4, Codec::Snappy]);
        let cold = Codecs::new(Codec::Zstd(6)).with_levels([Codec::Snappy, Codec::Zstd(6)]);
        assert_eq!(tuning.codecs, [("hot".to_owned(), hot), ("cold".to_owned(), cold)].into());
        assert_eq!(tuning.background_jobs, BackgroundJobs::new(4));
    }

    #[test]
    fn the_snapshot_rate_is_a_size_of_at_least_a_mebibyte() {
        assert_eq!(with(&["snapshotBytesPerSecond=1Gi"]).unwrap().snapshot_rate, Some(1 << 30));
        for bad in ["snapshotBytesPerSecond=1Ki", "snapshotBytesPerSecond=fast"] {
            assert!(with(&[bad]).unwrap_err().to_string().contains("snapshotBytesPerSecond: "));
        }
    }

    #[test]
    fn bad_values_are_reported_together() {
        let sets = ["backgroundJobs=1", "tiers[0].profile={compression: snappy, compressionLevel: 3}"];
        let message = with(&sets).unwrap_err().to_string();
        assert!(message.contains("backgroundJobs: 1 is out of range; allowed: 2 to 64"), "{message}");
        assert!(message.contains("tiers[0].profile.compressionLevel: is set"), "{message}");
    }

    #[test]
    fn plain_settings_never_stand_for_a_file_with_snappy() {
        let refused = parse(EXAMPLE, "node.yaml", &overrides(&["tiers[1].profile.compression=snappy"]));
        assert!(refused.unwrap_err().to_string().contains("tiers[1].profile: uses snappy"));
    }

    #[test]
    fn a_profile_update_carries_snappy_and_background_jobs() {
        let update = ProfileUpdate::parse(r#"{"compression":"snappy","backgroundJobs":8}"#, "profile").unwrap();
        assert_eq!(update.on(Medium::Ssd).1, Codecs::new(Codec::Snappy));
        assert_eq!(update.background_jobs, BackgroundJobs::new(8));
        for bad in ["{backgroundJobs: 65}", "{backgroundJobs: many}", "{backgroundJobs: 4, cahce: 1Mi}", "[]"] {
            assert!(ProfileUpdate::parse(bad, "profile").is_err(), "{bad}");
        }
    }
}
