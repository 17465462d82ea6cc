//! Reads the objects behind `-f`: files, directories and standard input. Everything that is skipped is reported.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use thermocline_crds::{
    Auxiliary, Object,
    notation::document,
    validate::{self, Secret, Violation},
};

use crate::CommandError;

/// The extensions that `kubectl` reads in a directory.
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// Maximum number of violations that are shown for one file.
const MAX_VIOLATIONS: usize = 100;

/// The content of manifests.
#[derive(Debug, Default)]
pub(super) struct Manifests {
    pub(super) objects: Vec<Object>,
    pub(super) auxiliary: Vec<Auxiliary>,
    pub(super) secrets: Vec<Secret>,
}

impl Manifests {
    /// `Kind/name` of everything.
    pub(super) fn names(&self) -> Vec<String> {
        let objects = self.objects.iter().map(|object| format!("{}/{}", object.kind(), object.name()));
        let auxiliary = self.auxiliary.iter().map(|object| format!("{}/{}", object.kind(), object.name()));
        objects.chain(auxiliary).chain(self.secrets.iter().map(|secret| format!("Secret/{}", secret.name))).collect()
    }
}

impl From<Vec<Object>> for Manifests {
    fn from(objects: Vec<Object>) -> Self {
        Self { objects, ..Self::default() }
    }
}

/// Violations, one a line.
pub(super) fn violations_text(violations: &[Violation]) -> String {
    let mut lines: Vec<String> = violations.iter().take(MAX_VIOLATIONS).map(ToString::to_string).collect();
    if violations.len() > MAX_VIOLATIONS {
        lines.push(format!("and {} more errors", violations.len() - MAX_VIOLATIONS));
    }
    lines.join("\n")
}

/// The text of one manifest.
pub(super) fn text_of(file: &Path) -> Result<String, CommandError> {
    File::open(file).and_then(document::read_text).map_err(|error| unusable(file, &error))
}

/// Reads and validates every object of the manifests. Skipped files and objects are reported on standard error.
pub(super) fn read_objects(paths: &[PathBuf]) -> Result<Manifests, CommandError> {
    read(paths, &mut |skipped| {
        // A warning that cannot be written is no reason to fail.
        let _ = writeln!(io::stderr().lock(), "skipped {skipped}");
    })
}

/// The objects of manifests that are compiled into the program.
pub(super) fn built_in(texts: &[&str]) -> Result<Vec<Object>, CommandError> {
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

fn read(paths: &[PathBuf], skip: &mut dyn FnMut(String)) -> Result<Manifests, CommandError> {
    let (mut all, mut errors) = (Manifests::default(), Vec::<String>::new());
    for path in paths {
        for file in files(path, skip)? {
            let source = name_of(&file);
            let text = if is_stdin(&file) {
                document::read_text(io::stdin().lock()).map_err(|error| unusable(&file, &error))?
            } else {
                text_of(&file)?
            };
            match validate::mixed_manifest(&text) {
                Ok(manifest) => {
                    if manifest == validate::Manifest::default() {
                        skip(format!("{source}: it contains no objects"));
                    }
                    for foreign in &manifest.foreign {
                        skip(format!("{foreign} in {source}: not a Thermocline kind"));
                    }
                    all.auxiliary.extend(manifest.auxiliary);
                    all.secrets.extend(manifest.secrets);
                    all.objects
                        .extend(manifest.objects.into_iter().map(|located| without_server_state(located.object)));
                }
                Err(violations) => {
                    errors.extend(violations_text(&violations).lines().map(|line| format!("\n  {source}: {line}")));
                }
            }
        }
    }
    if errors.is_empty() {
        return Ok(all);
    }
    Err(CommandError::Manifest { what: "a manifest".to_owned(), detail: errors.concat() })
}

/// Drops the metadata in the output of `kubectl get` that has a meaning only on the API server that wrote it.
fn without_server_state(mut object: Object) -> Object {
    let metadata = object.metadata_mut();
    metadata.resource_version = None;
    metadata.managed_fields = None;
    metadata.self_link = None;
    metadata.deletion_timestamp = None;
    metadata.deletion_grace_period_seconds = None;
    object
}

/// The manifests in a directory, sorted by name, or else `path` itself.
fn files(path: &Path, skip: &mut dyn FnMut(String)) -> Result<Vec<PathBuf>, CommandError> {
    if is_stdin(path) || !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(|error| unusable(path, &error))?;
    files.sort();
    files.retain(|file| {
        let reason = if file.is_dir() {
            "subdirectories are not read; pass it with -f"
        } else if file.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known)) {
            return true;
        } else {
            "its name does not end in .json, .yaml or .yml"
        };
        skip(format!("{}: {reason}", name_of(file)));
        false
    });
    if files.is_empty() {
        let directory = name_of(path);
        return Err(CommandError::Usage(format!(
            "{directory} contains no manifests; only .json, .yaml and .yml files are read"
        )));
    }
    Ok(files)
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// The name of a source in messages. A file name may contain terminal control characters.
fn name_of(path: &Path) -> String {
    if is_stdin(path) {
        return "standard input".to_owned();
    }
    let name = path.to_string_lossy();
    if name.contains(char::is_control) { format!("{name:?}") } else { name.into_owned() }
}

/// An unreadable manifest is a usage error, because nothing was attempted.
fn unusable(path: &Path, error: &io::Error) -> CommandError {
    let cause = match error.kind() {
        io::ErrorKind::NotFound if path.starts_with("http:") || path.starts_with("https:") => {
            "URLs are not supported; download the file, or pipe it to -f -".to_owned()
        }
        io::ErrorKind::NotFound => "it does not exist; pass a manifest file or a directory of manifests".to_owned(),
        _ => error.to_string(),
    };
    CommandError::Usage(format!("the manifest {} cannot be read: {cause}", name_of(path)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::ExitCode;

    fn cluster(name: &str) -> String {
        let metadata = serde_json::json!({"name": name, "resourceVersion": "7"});
        let spec = serde_json::json!({"version": "0.1.0"});
        serde_json::json!({"apiVersion": "thermocline.dev/v1alpha1", "kind": "StorageCluster", "metadata": metadata, "spec": spec})
            .to_string()
    }

    #[test]
    fn a_directory_gives_its_manifests_by_name_and_reports_everything_else() {
        let directory = tempfile::tempdir().unwrap();
        let utf16 = format!("\u{feff}{}", cluster("b")).encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (name, content) in [
            ("c.json", cluster("c").into_bytes()),
            ("b.yaml", utf16),
            ("a.yml", cluster("a").into_bytes()),
            ("empty.yaml", Vec::new()),
            ("namespace.yaml", b"{apiVersion: v1, kind: Namespace, metadata: {name: prod}}".to_vec()),
            ("notes\x1b.txt", Vec::new()),
        ] {
            fs::write(directory.path().join(name), content).unwrap();
        }
        fs::create_dir(directory.path().join("old.yaml")).unwrap();

        let mut skipped = Vec::new();
        let objects = read(&[directory.path().to_owned()], &mut |line| skipped.push(line)).unwrap().objects;
        assert_eq!(objects.iter().map(Object::name).collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(objects[0].metadata().resource_version, None);
        let expected =
            ["notes\\u{1b}.txt", "old.yaml: subdirectories", "empty.yaml: it contains no", "Namespace/prod (v1)"];
        assert_eq!(skipped.len(), expected.len(), "{skipped:#?}");
        assert!(skipped.iter().zip(expected).all(|(line, part)| line.contains(part)), "{skipped:#?}");
        assert!(read_objects(&[tempfile::tempdir().unwrap().path().to_owned()]).is_err(), "an empty directory");
    }

    #[test]
    fn everything_wrong_is_told_at_once_with_its_file() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("a.yaml"), "kind: Nothing").unwrap();
        fs::write(folder.path().join("b.yaml"), "[").unwrap();
        let error = read_objects(&[folder.path().to_owned()]).unwrap_err();
        assert_eq!(error.exit_code(), ExitCode::Usage);
        let text = error.to_string();
        assert!(text.contains("a.yaml") && text.contains("b.yaml"), "{text}");
    }

    #[test]
    fn a_manifest_that_is_missing_or_no_text_is_wrong_usage() {
        let folder = tempfile::tempdir().unwrap();
        let latin = folder.path().join("latin.yaml");
        fs::write(&latin, b"name: caf\xe9").unwrap();
        for (path, says) in [
            (folder.path().join("missing.yaml"), "does not exist"),
            (latin, "UTF-8"),
            ("/dev/zero".into(), "size limit of 3 MiB"),
        ] {
            let error = read_objects(std::slice::from_ref(&path)).unwrap_err();
            assert_eq!(error.exit_code(), ExitCode::Usage);
            let text = error.to_string();
            assert!(text.contains(says) && text.contains(path.to_str().unwrap()), "{text}");
        }
    }
}
