//! `apply`, `get`, `describe` and `delete` for the auxiliary kinds and the Secrets of a local cluster.

use jiff::Timestamp;
use serde_json::{Value, json};
use thermocline_crds::{Auxiliary, AuxiliaryKind, Kind, Object};
use thermocline_fleet::home::Change;
use thermocline_fleet::local::{AuxiliaryStore, Layout, SecretStore};

use super::{Ended, fleet, manifests::Manifests};
use crate::{CommandError, ExitCode, context::Context};

/// The objects that a command line names.
pub(super) struct Selection<'a> {
    kind: AuxiliaryKind,
    name: Option<&'a str>,
}

/// Splits `KIND [NAME]` or `KIND/NAME`.
fn split<'a>(text: &'a str, name: Option<&'a str>) -> (&'a str, Option<&'a str>) {
    text.split_once('/').filter(|_| name.is_none()).map_or((text, name), |(kind, name)| (kind, Some(name)))
}

fn store(layout: &Layout) -> AuxiliaryStore {
    AuxiliaryStore::new(layout, Timestamp::now)
}

/// All auxiliary objects, as JSON.
pub(super) fn list(layout: &Layout) -> Result<Vec<Value>, CommandError> {
    let objects = store(layout).list().map_err(fleet::failure("reading the cluster's objects"))?;
    objects
        .iter()
        .map(serde_json::to_value)
        .collect::<Result<_, _>>()
        .map_err(|error| CommandError::Encode(error.into()))
}

impl<'a> Selection<'a> {
    pub(super) fn parse(text: &'a str, name: Option<&'a str>) -> Option<Self> {
        let (kind, name) = split(text, name);
        Some(Self { kind: AuxiliaryKind::from_argument(kind)?, name })
    }

    pub(super) fn exists(&self, context: &Context) -> bool {
        self.find(context).is_ok_and(|found| !found.is_empty())
    }

    fn find(&self, context: &Context) -> Result<Vec<Value>, CommandError> {
        let mut all = list(&fleet::layout(context)?)?;
        all.retain(|one| {
            one["kind"] == self.kind.as_str() && self.name.is_none_or(|name| one["metadata"]["name"] == name)
        });
        Ok(all)
    }

    fn one(&self, context: &Context) -> Result<(&'a str, Value), CommandError> {
        let name =
            self.name.ok_or_else(|| CommandError::Usage("specify the object as KIND NAME or KIND/NAME".to_owned()))?;
        let found = self.find(context)?.pop();
        Ok((name, found.ok_or_else(|| CommandError::NotFound(format!("{}/{name} does not exist", self.kind)))?))
    }

    pub(super) fn get(&self, context: &Context) -> Ended {
        let table = |objects: &[Value]| fleet::table(context, self.kind.as_str(), objects);
        match self.name {
            Some(_) => context.printer.print(&self.one(context)?.1, |object| table(std::slice::from_ref(object)))?,
            None => context.printer.print(&self.find(context)?, |objects| table(objects))?,
        }
        Ok(ExitCode::Success)
    }

    pub(super) fn describe(&self, context: &Context) -> Ended {
        let (name, object) = self.one(context)?;
        let text = serde_yaml::to_string(&object).map_err(|error| CommandError::Encode(error.into()))?;
        fleet::print_with_events(context, (self.kind.as_str(), name), &object, text)
    }

    pub(super) fn delete(&self, context: &Context) -> Ended {
        let ((name, _), layout) = (self.one(context)?, fleet::layout(context)?);
        let existed = store(&layout).delete(self.kind, name).map_err(fleet::failure(format!("deleting {name}")))?;
        report_deletion(context, &layout, (self.kind.as_str(), name), existed)
    }
}

/// The Secret that `secret NAME` or `secret/NAME` names.
pub(super) fn secret_name<'a>(text: &'a str, name: Option<&'a str>) -> Option<&'a str> {
    let (kind, name) = split(text, name);
    name.filter(|_| matches!(kind.to_lowercase().as_str(), "secret" | "secrets"))
}

pub(super) fn delete_secret(context: &Context, name: &str) -> Ended {
    let layout = fleet::layout(context)?;
    let existed = SecretStore::new(&layout).delete(name).map_err(fleet::failure("deleting a Secret"))?;
    report_deletion(context, &layout, ("Secret", name), existed)
}

fn report_deletion(context: &Context, layout: &Layout, (kind, name): (&str, &str), existed: bool) -> Ended {
    if !existed {
        return Err(CommandError::NotFound(format!("{kind}/{name} does not exist")));
    }
    context
        .printer
        .print(&json!({"kind": kind, "name": name, "change": "deleted"}), |_| format!("{kind}/{name} deleted\n"))?;
    fleet::remind(context, layout);
    Ok(ExitCode::Success)
}

/// Refuses auxiliary objects that cannot be applied to the cluster among `objects`.
pub(super) fn check(layout: &Layout, auxiliary: &[Auxiliary], objects: &[Object]) -> Result<(), CommandError> {
    let cluster = objects.iter().find(|object| object.kind() == Kind::StorageCluster).map(Object::name);
    store(layout).check(auxiliary, cluster).map_err(fleet::failure("applying the manifests"))
}

/// Writes the Secrets, and then the auxiliary objects, which may refer to them. Returns the change of each `Kind/name`.
pub(super) fn write(layout: &Layout, manifests: &Manifests) -> Result<Vec<(String, Change)>, CommandError> {
    let secrets = manifests.secrets.iter().map(|secret| {
        Ok((format!("Secret/{}", secret.name), SecretStore::new(layout).put(&secret.name, &secret.data)?))
    });
    let objects = manifests
        .auxiliary
        .iter()
        .map(|object| Ok((format!("{}/{}", object.kind(), object.name()), store(layout).apply(object)?)));
    secrets.chain(objects).collect::<Result<_, _>>().map_err(fleet::failure("applying the manifests"))
}
