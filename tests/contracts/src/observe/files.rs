//! The contracts that are files: `.proto` files, CRDs, Helm values and the metrics reference.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_harness::stdout_of;

use crate::{Build, Outline, extract};

const PROTOS: &str = "node/proto/proto";
const METRICS_REFERENCE: &str = "docs/reference/metrics.md";
/// Where the sources of 47d13a7 and aa60114 have it.
const FORMER_METRICS_REFERENCE: &str = "docs/metrics.md";
const CHART: &str = "charts/thermocline";

pub fn grpc(build: &Build) -> Result<Outline> {
    let root = build.sources.join(PROTOS);
    Ok(extract::proto::outline(&protox::compile(find(&root, "proto")?, [&root])?))
}

/// The chart's files are what users install, and `crdgen` shows what the programs accept. They must agree.
pub fn crds(build: &Build) -> Result<Outline> {
    let generated = tempfile::tempdir()?;
    stdout_of(build.command("crdgen")?.arg(generated.path()))?;
    let (installed, accepted) = (definitions(&crd_directory(build))?, definitions(generated.path())?);
    ensure!(installed == accepted, "the CRDs in the chart differ from the types; run crdgen");
    Ok(installed)
}

pub fn helm(build: &Build) -> Result<Outline> {
    let chart = build.sources.join(CHART);
    let schema = serde_json::from_str(&read(&chart.join("values.schema.json"))?)?;
    Ok(extract::helm::outline(&yaml(&chart.join("values.yaml"))?, &schema))
}

pub fn metrics_reference(build: &Build) -> Result<Outline> {
    let former = build.sources.join(FORMER_METRICS_REFERENCE);
    let page = if former.exists() { former } else { build.sources.join(METRICS_REFERENCE) };
    Ok(extract::metrics::reference(&read(&page)?))
}

pub fn crd_directory(build: &Build) -> PathBuf {
    build.sources.join(CHART).join("files/crds")
}

fn definitions(directory: &Path) -> Result<Outline> {
    let mut outline = Outline::default();
    for file in find(directory, "yaml")? {
        outline.merge(extract::crd::outline(&yaml(&file)?));
    }
    Ok(outline)
}

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

pub fn yaml(path: &Path) -> Result<Value> {
    serde_yaml::from_str(&read(path)?).with_context(|| format!("parsing {}", path.display()))
}

/// The lines of a file, without blank lines and comments.
pub fn lines(path: &Path) -> Result<Vec<String>> {
    Ok(read(path)?.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect())
}

/// The files with one extension in a directory and its subdirectories, sorted.
pub fn find(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(find(&path, extension)?);
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
