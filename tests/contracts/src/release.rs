//! A directory under `released/`: the outlines, manifests and exceptions of one released commit.

use std::{
    collections::BTreeMap,
    fmt, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::{
    Break, Build, Contract, Outline,
    build::CRATE,
    compare,
    observe::{files::read, manifests},
};

/// A contract that depends on timing is observed this often, and only facts of every observation are recorded.
const RECORDINGS: usize = 5;
const MANIFESTS: &str = "manifests.yaml";
const EXCEPTIONS: &str = "exceptions.yaml";

/// A released commit.
#[derive(Debug)]
pub struct Release {
    directory: PathBuf,
}

/// A deliberate change of a released contract.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Exception {
    /// The subjects that share this change. If there are none, `change` names its subject.
    #[serde(default)]
    subjects: Vec<String>,
    /// The break as the test reports it, without the subject if `subjects` lists them.
    change: String,
    reason: String,
}

impl Exception {
    /// The exact lines that it excepts.
    fn breaks(&self) -> Vec<String> {
        if self.subjects.is_empty() {
            return vec![self.change.clone()];
        }
        self.subjects.iter().map(|subject| format!("{subject} | {}", self.change)).collect()
    }
}

/// The result of checking one contract against one release.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    breaks: Vec<String>,
    unused_exceptions: Vec<String>,
}

impl Release {
    /// The release of this commit, recorded or not.
    #[must_use]
    pub fn named(commit: &str) -> Self {
        Self { directory: Path::new(CRATE).join("released").join(commit) }
    }

    /// Every recorded release.
    ///
    /// # Errors
    /// If there is none.
    pub fn all() -> Result<Vec<Self>> {
        let entries = fs::read_dir(Path::new(CRATE).join("released")).context("listing the releases")?;
        let all = entries.map(|entry| Ok(Self { directory: entry?.path() })).collect::<Result<Vec<_>>>()?;
        ensure!(!all.is_empty(), "no release is recorded");
        Ok(all)
    }

    /// Writes the outline of one contract, as `build` has it.
    ///
    /// # Errors
    /// If the contract cannot be observed or the file cannot be written.
    pub fn record(&self, contract: Contract, build: &Build) -> Result<()> {
        let mut outline = contract.observe(build, &Outline::default())?;
        if contract.depends_on_timing() {
            for _ in 1..RECORDINGS {
                outline = outline.common(&contract.observe(build, &Outline::default())?);
            }
        }
        self.write(&outline_file(contract), &outline.to_string())
    }

    /// Writes the examples and corpus files that `build` accepts.
    ///
    /// # Errors
    /// If `thermoctl` cannot be run or the file cannot be written.
    pub fn record_manifests(&self, build: &Build) -> Result<()> {
        self.write(MANIFESTS, &manifests::accepted(build)?)
    }

    /// Observes one contract of `build` once, and compares it with each release.
    ///
    /// # Errors
    /// If a release cannot be read or the contract cannot be observed.
    pub fn check(releases: &[Self], contract: Contract, build: &Build) -> Result<Vec<Verdict>> {
        let outlines = releases.iter().map(|release| release.outline(contract)).collect::<Result<Vec<_>>>()?;
        let mut expected = Outline::default();
        outlines.iter().for_each(|outline| expected.merge(outline.clone()));
        let current = contract.observe(build, &expected)?;
        let verdict = |(release, outline): (&Self, &Outline)| {
            Ok(Verdict::of(&compare(outline, &current), &release.exceptions(contract)?))
        };
        releases.iter().zip(&outlines).map(verdict).collect()
    }

    /// The manifests of this release that `build` refuses, each with the refusal.
    ///
    /// # Errors
    /// If the release cannot be read or `thermoctl` cannot be run.
    pub fn refused_manifests(&self, build: &Build) -> Result<Vec<String>> {
        manifests::refused(build, &read(&self.directory.join(MANIFESTS))?)
    }

    fn outline(&self, contract: Contract) -> Result<Outline> {
        let outline: Outline = read(&self.directory.join(outline_file(contract)))?.parse()?;
        ensure!(outline != Outline::default(), "the outline of {} in {self} is empty", contract.name());
        Ok(outline)
    }

    fn exceptions(&self, contract: Contract) -> Result<Vec<Exception>> {
        let path = self.directory.join(EXCEPTIONS);
        if !path.exists() {
            return Ok(Vec::new());
        }
        let mut all: BTreeMap<String, Vec<Exception>> = serde_yaml::from_str(&read(&path)?)?;
        for (name, exceptions) in &all {
            ensure!(Contract::ALL.iter().any(|known| known.name() == name), "{EXCEPTIONS}: {name} is no contract");
            ensure!(exceptions.iter().all(|one| !one.reason.is_empty()), "{EXCEPTIONS}: a reason is empty");
        }
        Ok(all.remove(contract.name()).unwrap_or_default())
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.directory.join(file);
        fs::create_dir_all(&self.directory)
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("writing {}", path.display()))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.directory.file_name().unwrap_or_default().display().fmt(formatter)
    }
}

fn outline_file(contract: Contract) -> String {
    format!("{}.txt", contract.name())
}

impl Verdict {
    fn of(breaks: &[Break], exceptions: &[Exception]) -> Self {
        let found: Vec<String> = breaks.iter().map(ToString::to_string).collect();
        let excepted: Vec<String> = exceptions.iter().flat_map(Exception::breaks).collect();
        let only = |these: &[String], not: &[String]| these.iter().filter(|one| !not.contains(one)).cloned().collect();
        Self { breaks: only(&found, &excepted), unused_exceptions: only(&excepted, &found) }
    }

    /// Whether every break has an exception, and every exception a break.
    #[must_use]
    pub const fn holds(&self) -> bool {
        self.breaks.is_empty() && self.unused_exceptions.is_empty()
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.breaks.iter().try_for_each(|line| writeln!(formatter, "broken: {line}"))?;
        self.unused_exceptions.iter().try_for_each(|line| writeln!(formatter, "unused exception: {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removed(subject: &str) -> Break {
        Break::Removed(subject.to_owned())
    }

    fn exceptions(text: &str) -> Vec<Exception> {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn a_shared_exception_covers_exactly_its_subjects_and_each_must_use_it() {
        let exceptions = exceptions("[{subjects: [a, b], change: removed, reason: they never worked}]");
        assert!(Verdict::of(&[removed("a"), removed("b")], &exceptions).holds());
        let verdict = Verdict::of(&[removed("a"), removed("c")], &exceptions);
        assert_eq!(verdict.to_string(), "broken: c | removed\nunused exception: b | removed\n");
    }

    #[test]
    fn an_exception_covers_its_own_break_only_and_must_be_used() {
        let exceptions = exceptions("[{change: a | removed, reason: it never worked}]");
        assert!(Verdict::of(&[removed("a")], &exceptions).holds());
        assert!(!Verdict::of(&[], &exceptions).holds());
        let verdict = Verdict::of(&[removed("a"), removed("b")], &exceptions);
        assert!(!verdict.holds());
        assert_eq!(verdict.to_string(), "broken: b | removed\n");
    }
}
