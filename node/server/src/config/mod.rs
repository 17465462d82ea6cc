//! From a file, the environment and flags to [`Settings`].
//!
//! The file's types are in `thermocline-node-config`, shared with what writes it. Here overrides are laid over it and
//! everything is checked at once: an error names each field and says what is allowed. Flags win over the environment,
//! the environment over the file.

mod amounts;
mod byte_size;
mod check;
mod cluster;
mod engine_options;
mod error;
mod layers;
mod overrides;
mod policy;
mod protocols;
mod settings;
mod tier;
mod tuning;

#[cfg(test)]
mod reference_test;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;

use serde::de::DeserializeOwned;
use thermocline_notation::document;

pub use amounts::LENGTHS_OF_TIME;
pub use byte_size::{ByteSize, ByteSizeError};
pub use check::check;
pub use error::{ConfigError, FieldProblem};
pub use layers::EdgeSettings;
pub use overrides::Override;
pub(crate) use protocols::{Announcement, Protocols};
pub use settings::{Compression, Medium, PolicySettings, ProfileSettings, Settings, TemperatureSettings, TierSettings};
pub use tuning::Configuration;
pub(crate) use tuning::ProfileUpdate;

/// Reads the file, applies the overrides (the last wins) and checks the result.
pub fn load_tuned(path: &Path, overrides: &[Override]) -> Result<Configuration, ConfigError> {
    parse_tuned(&read(path)?, &path.display().to_string(), overrides)
}

/// As [`load_tuned`], from text; `origin` names it in errors.
pub fn parse_tuned(text: &str, origin: &str, overrides: &[Override]) -> Result<Configuration, ConfigError> {
    Configuration::check(&deserialize(text, origin, overrides)?)
}

/// As [`load_tuned`], for a file without Snappy and `backgroundJobs`.
pub fn load(path: &Path, overrides: &[Override]) -> Result<Settings, ConfigError> {
    parse(&read(path)?, &path.display().to_string(), overrides)
}

/// As [`load`], from text; `origin` names it in errors.
pub fn parse(text: &str, origin: &str, overrides: &[Override]) -> Result<Settings, ConfigError> {
    check(&deserialize(text, origin, overrides)?)
}

fn read(path: &Path) -> Result<String, ConfigError> {
    File::open(path).and_then(document::read_text).map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

fn deserialize<T: DeserializeOwned>(text: &str, origin: &str, overrides: &[Override]) -> Result<T, ConfigError> {
    let syntax = |origin: String| move |problem| ConfigError::Syntax { origin, problem };
    if overrides.is_empty() {
        return document::from_str(text).map_err(syntax(origin.to_owned()));
    }
    let mut document: serde_yaml::Value = document::from_str(text).map_err(syntax(origin.to_owned()))?;
    for entry in overrides {
        entry.apply(&mut document)?;
    }
    // Through text again: only the text parser's errors name the path of the field.
    let merged = format!("{origin} with overrides applied");
    let text = serde_yaml::to_string(&document).map_err(syntax(merged.clone()))?;
    document::from_str(&text).map_err(syntax(merged))
}

/// The profile of one tier, as it would stand in the file; `field` names it in errors.
pub fn parse_profile(text: &str, field: &str) -> Result<ProfileSettings, ConfigError> {
    let stated =
        document::from_str(text).map_err(|problem| ConfigError::Syntax { origin: field.to_owned(), problem })?;
    let mut problems = error::Problems::default();
    let profile = tier::profile(&mut problems, field, &stated);
    tier::refuse_snappy(&mut problems, field, &stated);
    problems.into_result(Some(profile))
}
