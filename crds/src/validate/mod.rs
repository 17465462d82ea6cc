//! Validation without an API server.
//!
//! Contract: what is judged is the generated schema, never the Rust types: types, required and unknown fields, enums,
//! patterns, bounds, defaults, and the very CEL expressions in `x-kubernetes-validations`, in the order in which an API
//! server takes them (schema first; rules only over what has the right shape; rules over changes only on changes). Three
//! layers follow that an API server cannot take: texts are parsed, changes of what rules cannot see are judged, and objects
//! are compared with each other. Every function is pure.

mod entries;
mod metadata;
mod path;
mod read;
mod rulebook;
mod rules;
mod secret;
mod structure;
mod together;
mod violation;
mod yaml;

pub use path::{FieldPath, Step};
pub use read::{Foreign, Manifest, manifest, mixed_manifest};
pub use rulebook::{Rulebook, RulebookError};
pub use secret::Secret;
pub use together::{part, set};
pub use violation::Violation;

use crate::{Auxiliary, Object};

/// An object with defaults filled in, and where it stands in the text.
#[derive(Debug, Clone, PartialEq)]
pub struct Located {
    /// The object.
    pub object: Object,
    /// The number of its document, from 1.
    pub document: usize,
    /// The line on which its content begins, from 1.
    pub line: Option<usize>,
}

/// Judges the change from `old` to `new`, both of which are valid by themselves.
pub fn update(old: &Object, new: &Object) -> Result<(), Vec<Violation>> {
    let rulebook = Rulebook::builtin().map_err(|error| vec![Violation::of_text(error.to_string())])?;
    let json = |object: &Object| object.to_json().map_err(|error| vec![Violation::of_text(error.to_string())]);
    let mut violations = rulebook.judge_change(&json(old)?, &json(new)?);
    for violation in &mut violations {
        violation.object = Some(format!("{}/{}", new.kind(), new.name()));
    }
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

/// As [`update`], for an auxiliary kind. Returns nothing if the change is allowed.
#[must_use]
pub fn auxiliary_update(old: &Auxiliary, new: &Auxiliary) -> Vec<Violation> {
    let violations = match (Rulebook::builtin(), serde_json::to_value([old, new])) {
        (Ok(rulebook), Ok(both)) => rulebook.judge_change(&both[0], &both[1]),
        (Err(error), _) => vec![Violation::of_text(error.to_string())],
        (_, Err(error)) => vec![Violation::of_text(error.to_string())],
    };
    let object = Some(format!("{}/{}", new.kind(), new.name()));
    violations.into_iter().map(|violation| Violation { object: object.clone(), ..violation }).collect()
}

/// The object with every default of its schema filled in; for objects that were made in code.
pub fn with_defaults(object: &Object) -> Result<Object, Vec<Violation>> {
    let rulebook = Rulebook::builtin().map_err(|error| vec![Violation::of_text(error.to_string())])?;
    let value = object.to_json().map_err(|error| vec![Violation::of_text(error.to_string())])?;
    rulebook.read(value)
}
