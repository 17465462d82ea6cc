//! `get`, `describe`, `apply`, `delete` of objects, and `validate`.

use std::path::PathBuf;

use thermocline_crds::validate;

use super::{
    Ended,
    auxiliary::{self, Selection},
    delete, fleet,
    manifests::{read_objects, violations_text},
    reference::{self, Reference},
};
use crate::{
    CommandError, ExitCode,
    args::{DeleteArguments, ManifestArguments, ObjectArguments},
    context::Context,
};

/// `validate`: each object by itself, then what the objects of all files say about each other. A name that is not among them is
/// no fault: one manifest of several is judged too.
pub(super) fn validate(context: &Context, arguments: &ManifestArguments) -> Ended {
    let manifests = read_objects(&arguments.file)?;
    let names = manifests.names();
    if names.is_empty() {
        return Err(CommandError::Usage("the manifests contain no objects".to_owned()));
    }
    let (violations, open) = validate::part(&manifests.objects);
    if !violations.is_empty() {
        return Err(CommandError::Manifest {
            what: "the combination of manifests".to_owned(),
            detail: format!("\n{}", violations_text(&violations)),
        });
    }
    context.printer.print(&names, |names| names.iter().map(|name| format!("{name} is valid\n")).collect())?;
    fleet::warn_of_ignored_fields(context, &manifests);
    if !open.is_empty() {
        let open = violations_text(&open);
        context.printer.warn(&format!("these manifests depend on objects that they do not contain:\n{open}"));
    }
    Ok(ExitCode::Success)
}

/// `get KIND [NAME]`.
pub(super) async fn get(context: &Context, reference: &Reference) -> Ended {
    fleet::get(context, reference).await
}

/// `describe`.
pub(super) async fn describe(context: &Context, arguments: &ObjectArguments) -> Ended {
    if let Some(selection) = Selection::parse(&arguments.kind, arguments.name.as_deref()) {
        return selection.describe(context);
    }
    let (kind, name) = reference::one(arguments)?;
    fleet::describe(context, kind, &name).await
}

/// `delete`.
pub(super) async fn delete(context: &Context, arguments: &DeleteArguments) -> Ended {
    let (text, name) = (&arguments.object.kind, arguments.object.name.as_deref());
    if let Some(selection) = Selection::parse(text, name) {
        return selection.delete(context);
    }
    if let Some(secret) = auxiliary::secret_name(text, name) {
        return auxiliary::delete_secret(context, secret);
    }
    let (kind, name) = reference::one(&arguments.object)?;
    delete::run(context, kind, &name, arguments.yes)
}

/// `apply`: every manifest is judged before the first object is changed.
pub(super) async fn apply(context: &Context, files: &[PathBuf]) -> Ended {
    fleet::apply(context, read_objects(files)?).await
}
