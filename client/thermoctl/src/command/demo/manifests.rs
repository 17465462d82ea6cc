//! The manifests of the demo cluster. They are built in, so an installed `thermoctl` needs no checkout.

use std::path::Path;

use thermocline_crds::{Object, validate};

use crate::{CommandError, command::local};

/// The default of `demo --file`.
const DEFAULT_DIRECTORY: &str = "examples/make-run";

const BUILT_IN: [&str; 4] = [
    include_str!("../../../../../examples/make-run/cluster.yaml"),
    include_str!("../../../../../examples/make-run/policy.yaml"),
    include_str!("../../../../../examples/make-run/pool.yaml"),
    include_str!("../../../../../examples/make-run/tiers.yaml"),
];
const LAYERS: &str = include_str!("../../../../../examples/layers/cluster.yaml");

/// Reads the manifests at `path`. If `path` is the default directory and does not exist, returns the built-in copy of it.
pub(super) fn read(path: &Path) -> Result<Vec<Object>, CommandError> {
    if path == Path::new(DEFAULT_DIRECTORY) && !path.exists() {
        built_in(&BUILT_IN)
    } else {
        Ok(local::read_manifests(path)?.objects)
    }
}

/// As [`read`], but the default is the built-in cluster with all layers.
pub(super) fn read_layers(path: &Path) -> Result<Vec<Object>, CommandError> {
    if path == Path::new(DEFAULT_DIRECTORY) { built_in(&[LAYERS]) } else { read(path) }
}

fn built_in(texts: &[&str]) -> Result<Vec<Object>, CommandError> {
    let mut objects = Vec::new();
    for text in texts {
        let located = validate::manifest(text).map_err(|violations| CommandError::Manifest {
            what: "a built-in manifest".to_owned(),
            detail: violations.iter().map(|violation| format!("\n  {violation}")).collect(),
        })?;
        objects.extend(located.into_iter().map(|one| one.object));
    }
    Ok(objects)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn outside_the_checkout_the_default_directory_gives_the_same_objects() {
        // Tests run in the crate's directory, which has no examples.
        let default = Path::new(DEFAULT_DIRECTORY);
        assert!(!default.exists());
        assert_eq!(read(default).unwrap(), read(&Path::new("../..").join(default)).unwrap());
    }
}
