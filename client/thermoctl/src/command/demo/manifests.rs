//! The manifests of the demo cluster. They are built in, so an installed `thermoctl` needs no checkout.

use std::path::Path;

use thermocline_crds::Object;

use crate::{
    CommandError,
    command::{local, manifests::built_in},
};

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
