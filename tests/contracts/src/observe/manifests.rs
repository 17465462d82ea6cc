//! The manifests that a release accepted, in one file. A line `#### PATH` starts each set that is validated together.

use std::{io::Write, path::Path};

use anyhow::{Result, ensure};

use super::{
    files::{find, read},
    process::run,
};
use crate::Build;

const HEADER: &str = "#### ";
const DIRECTORIES: [&str; 2] = ["examples", "crds/tests/corpus/good"];
/// Examples whose files refer to each other.
const SETS: [&str; 2] = ["examples/quickstart", "examples/make-run"];

/// The examples and good corpus files that `build` accepts. Examples of other kinds, such as Jobs, are left out.
pub fn accepted(build: &Build) -> Result<String> {
    let mut candidates = Vec::new();
    for set in SETS {
        let files = find(&build.sources.join(set), "yaml")?;
        let texts = files.iter().map(|file| read(file)).collect::<Result<Vec<_>>>()?;
        candidates.push((set.to_owned(), texts.join("---\n")));
    }
    for directory in DIRECTORIES {
        for file in find(&build.sources.join(directory), "yaml")? {
            let name = file.strip_prefix(&build.sources)?;
            if !SETS.iter().any(|set| name.starts_with(Path::new(set))) {
                candidates.push((name.display().to_string(), read(&file)?));
            }
        }
    }
    let mut fixture = String::new();
    for (name, text) in candidates {
        match refusal(build, &text)? {
            None => fixture.push_str(&format!("{HEADER}{name}\n{}\n", text.trim_end())),
            Some(_) => eprintln!("left out, because the release refuses it: {name}"),
        }
    }
    Ok(fixture)
}

/// The sets of `fixture` that `build` refuses, each with the refusal.
pub fn refused(build: &Build, fixture: &str) -> Result<Vec<String>> {
    let sets: Vec<_> = fixture.split(HEADER).filter_map(|set| set.split_once('\n')).collect();
    ensure!(!sets.is_empty(), "the release has no manifests");
    let mut refused = Vec::new();
    for (name, text) in sets {
        refused.extend(refusal(build, text)?.map(|refusal| format!("{name}: {refusal}")));
    }
    Ok(refused)
}

fn refusal(build: &Build, manifest: &str) -> Result<Option<String>> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(manifest.as_bytes())?;
    let output = run(build.command("thermoctl")?.args(["validate", "-f"]).arg(file.path()))?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}
