//! Reads the text of a manifest as `kubectl apply -f` does, and validates each object.

use std::fmt;

use serde_json::Value;
use thermocline_notation::document::{self, Limit, MAX_DOCUMENTS, Node, ParseError};

use super::entries::{self, Entry};
use super::{FieldPath, Located, Rulebook, Secret, Violation, yaml};
use crate::{Auxiliary, AuxiliaryKind};

/// The contents of a valid manifest.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Manifest {
    /// The Thermocline objects, with their defaults.
    pub objects: Vec<Located>,
    /// The Thermocline objects of the auxiliary kinds.
    pub auxiliary: Vec<Auxiliary>,
    /// The Secrets.
    pub secrets: Vec<Secret>,
    /// The objects of other APIs, which are not validated.
    pub foreign: Vec<Foreign>,
}

/// An object of another API, such as a Namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Foreign {
    /// Its `apiVersion`.
    pub api_version: String,
    /// Its `kind`.
    pub kind: String,
    /// Its `metadata.name`.
    pub name: Option<String>,
}

impl fmt::Display for Foreign {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.kind.escape_debug())?;
        if let Some(name) = &self.name {
            write!(formatter, "/{}", name.escape_debug())?;
        }
        write!(formatter, " ({})", self.api_version.escape_debug())
    }
}

/// Reads YAML or JSON documents and lists, fills in defaults and validates each object by itself.
///
/// Empty documents are skipped. The violations of all objects are returned together, in the order of the text. Objects of the
/// auxiliary kinds are validated, but only [`mixed_manifest`] returns them.
pub fn manifest(text: &str) -> Result<Vec<Located>, Vec<Violation>> {
    read(text, |_| false).map(|manifest| manifest.objects)
}

/// Like [`manifest`], but lists the objects of other APIs instead of refusing them.
pub fn mixed_manifest(text: &str) -> Result<Manifest, Vec<Violation>> {
    read(text, |entry| entry.is_foreign())
}

fn read(text: &str, is_skipped: fn(&Entry<'_>) -> bool) -> Result<Manifest, Vec<Violation>> {
    let refuse = |error: &dyn fmt::Display| vec![Violation::of_text(error.to_string())];
    let parsed = document::parse(text);
    if let Some(ParseError::Limit(limit)) = &parsed.error {
        return Err(refuse(limit));
    }
    let numbered = parsed
        .roots
        .iter()
        .zip(1..)
        .flat_map(|(root, document)| entries::of_document(root).into_iter().map(move |entry| (document, entry)));
    let entries: Vec<(usize, Entry<'_>)> = numbered.collect();
    if entries.len() > MAX_DOCUMENTS {
        return Err(refuse(&Limit::Documents));
    }

    let rulebook = Rulebook::builtin().map_err(|error| refuse(error))?;
    let (mut manifest, mut violations) = (Manifest::default(), Vec::new());
    for (document, entry) in entries {
        let added = if !is_skipped(&entry) {
            manifest.add_object(rulebook, &entry, document)
        } else {
            manifest.add_foreign(&entry).map_err(|violation| vec![violation])
        };
        violations.extend(added.err().into_iter().flatten().map(|violation| Violation {
            document: Some(document),
            line: yaml::line(entry.node, &violation.path),
            ..violation
        }));
    }
    violations.extend(parsed.error.as_ref().map(|error| Violation::of_syntax(parsed.roots.len() + 1, error)));
    if violations.is_empty() { Ok(manifest) } else { Err(violations) }
}

impl Manifest {
    fn add_object(&mut self, rulebook: &Rulebook, entry: &Entry<'_>, document: usize) -> Result<(), Vec<Violation>> {
        let value = json(rulebook, entry)?;
        match entry.kind.and_then(AuxiliaryKind::from_manifest) {
            Some(_) => self.auxiliary.push(rulebook.read_auxiliary(value)?),
            None => self.objects.push(Located { object: rulebook.read(value)?, document, line: entry.node.line }),
        }
        Ok(())
    }

    fn add_foreign(&mut self, entry: &Entry<'_>) -> Result<(), Violation> {
        if (entry.api_version, entry.kind) == (Some("v1"), Some("Secret")) {
            self.secrets.push(Secret::read(&yaml::to_json(entry.node, None, &FieldPath::default())?)?);
        } else {
            self.foreign.push(foreign(entry));
        }
        Ok(())
    }
}

fn json(rulebook: &Rulebook, entry: &Entry<'_>) -> Result<Value, Vec<Violation>> {
    let schema = entry.kind.and_then(|kind| rulebook.schema(kind));
    let mut value = yaml::to_json(entry.node, schema, &FieldPath::default()).map_err(|violation| vec![violation])?;
    if let Value::Object(fields) = &mut value {
        for (field, inherited) in [("apiVersion", entry.api_version), ("kind", entry.kind)] {
            fields.entry(field).or_insert_with(|| inherited.into());
        }
    }
    Ok(value)
}

fn foreign(entry: &Entry<'_>) -> Foreign {
    Foreign {
        api_version: entry.api_version.unwrap_or_default().to_owned(),
        kind: entry.kind.unwrap_or_default().to_owned(),
        name: entry
            .node
            .get("metadata")
            .and_then(|metadata| metadata.get("name"))
            .and_then(Node::as_str)
            .map(From::from),
    }
}
