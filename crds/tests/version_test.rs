//! The chart and the examples repeat the workspace's version, because Helm and kubectl read them as they are.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(relative)
}

fn entries(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path())
}

#[test]
fn the_chart_has_the_version_of_the_crates() {
    let text = fs::read_to_string(path("charts/thermocline/Chart.yaml")).unwrap();
    let chart: serde_yaml::Value = serde_yaml::from_str(&text).unwrap();
    for field in ["version", "appVersion"] {
        assert_eq!(chart[field].as_str(), Some(VERSION), "{field} of Chart.yaml");
    }
}

#[test]
fn the_examples_have_the_version_of_the_crates() {
    let pattern = Regex::new(r#"(?:\bversion: "?|/thermocline:)([0-9][0-9A-Za-z.-]*)"#).unwrap();
    let files = entries(path("examples")).filter(|entry| entry.is_dir()).flat_map(entries);
    let mut checked = 0;
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "yaml")) {
        let text = fs::read_to_string(&file).unwrap();
        for found in pattern.captures_iter(&text) {
            assert_eq!(&found[1], VERSION, "{}", file.display());
            checked += 1;
        }
    }
    assert!(checked >= 5, "found only {checked} versions in the examples");
}
