//! The objects of a local fleet: `get`, `describe`, `apply`, `delete` and `policy` over its state folder.
//!
//! No supervisor is asked: it sees a change of the objects by itself, and tells what came of it in their status.

use std::fmt::Write as _;

use jiff::Timestamp;
use serde_json::Value;
use thermocline_crds::{AuxiliaryKind, Extensible, Kind, Object, v1alpha1::Tiering, validate};
use thermocline_fleet::chain;
use thermocline_fleet::event::EventType;
use thermocline_fleet::home::Change;
use thermocline_fleet::local::{EventLog, Layout, ObjectStore, StoreError, SupervisorRecord};
use thermocline_fleet::{desired, parts};

use super::{
    Ended, auxiliary, columns,
    manifests::{Manifests, violations_text},
    reference::Reference,
};
use crate::{CommandError, ExitCode, context::Context, home};

/// Events that `describe` shows.
const EVENTS_SHOWN: usize = 20;

/// The state folder that a command means.
pub(super) fn layout(context: &Context) -> Result<Layout, CommandError> {
    if context.global.endpoints.is_some() {
        return Err(CommandError::Usage(
            "commands on objects work only on a local cluster: omit --endpoints".to_owned(),
        ));
    }
    let root = match &context.global.home {
        Some(home) => home.clone(),
        None => home::default_root()?,
    };
    Ok(Layout::new(absolute(&home::fleet_folder(context.global.home.as_deref(), &root)?)?))
}

/// A path that stays right for processes that work elsewhere.
pub(super) fn absolute(path: &std::path::Path) -> Result<std::path::PathBuf, CommandError> {
    std::path::absolute(path).map_err(|source| CommandError::Read { path: path.to_owned(), source })
}

pub(super) fn store(layout: &Layout) -> ObjectStore {
    ObjectStore::new(layout.clone(), Timestamp::now)
}

/// How a refusal or failure of the store is told.
pub(super) fn failure(attempted: impl Into<String>) -> impl FnOnce(StoreError) -> CommandError {
    let attempted = attempted.into();
    move |error| {
        let code = if matches!(error, StoreError::Refused(_)) { ExitCode::Usage } else { ExitCode::Failed };
        CommandError::Fleet { attempted, detail: chain(&error), code }
    }
}

fn json(object: &Object) -> Result<Value, CommandError> {
    object.to_json().map_err(|error| CommandError::Encode(error.into()))
}

pub(super) async fn get(context: &Context, reference: &Reference) -> Ended {
    let layout = layout(context)?;
    let all = store(&layout).list().map_err(failure(format!("reading {reference}")))?;
    let meant = |object: &&Object| {
        reference.kind.is_none_or(|kind| object.kind() == kind)
            && reference.name.as_ref().is_none_or(|name| object.name() == name)
    };
    let found: Vec<&Object> = all.iter().filter(meant).collect();
    if let (Some(name), [only]) = (&reference.name, found.as_slice()) {
        let value = json(only)?;
        tracing::debug!(name, "found");
        context.printer.print(&value, |value| table(context, only.kind().as_str(), std::slice::from_ref(value)))?;
        return Ok(ExitCode::Success);
    }
    if reference.name.is_some() {
        return Err(CommandError::NotFound(format!("{reference} does not exist")));
    }
    let mut values = found.iter().map(|object| json(object)).collect::<Result<Vec<_>, _>>()?;
    if reference.kind.is_none() {
        values.extend(auxiliary::list(&layout)?);
    }
    context.printer.print(&values, |values| {
        let mut text = String::new();
        for kind in Kind::ALL.map(Kind::as_str).into_iter().chain(AuxiliaryKind::ALL.iter().map(|kind| kind.as_str())) {
            let of_kind: Vec<Value> = values.iter().filter(|value| value["kind"] == kind).cloned().collect();
            if !of_kind.is_empty() {
                if !text.is_empty() {
                    text.push('\n');
                }
                text.push_str(&table(context, kind, &of_kind));
            }
        }
        if text.is_empty() { format!("no {reference}\n") } else { text }
    })?;
    Ok(ExitCode::Success)
}

pub(super) fn table(context: &Context, kind: &str, values: &[Value]) -> String {
    let columns = columns::columns(kind);
    let now = Timestamp::now();
    let titles: Vec<&str> = columns.iter().map(|column| column.title.as_str()).collect();
    let rows = values.iter().map(|value| columns.iter().map(|column| column.cell(value, now)).collect());
    context.printer.table(&titles, rows.collect())
}

pub(super) async fn describe(context: &Context, kind: Kind, name: &str) -> Ended {
    let layout = layout(context)?;
    let reading = || format!("reading {kind}/{name}");
    let Some(object) = store(&layout).get(kind, name).map_err(failure(reading()))? else {
        return Err(CommandError::NotFound(format!("{kind}/{name} does not exist")));
    };
    let text = object.to_yaml().map_err(|error| CommandError::Encode(error.into()))?;
    print_with_events(context, (kind.as_str(), name), &json(&object)?, text)
}

/// Prints an object, whose YAML is `text`, and its latest events.
pub(super) fn print_with_events(context: &Context, (kind, name): (&str, &str), object: &Value, text: String) -> Ended {
    let events = EventLog::new(layout(context)?.events()).read().map_err(|error| CommandError::Fleet {
        attempted: format!("reading {kind}/{name}"),
        detail: chain(&error),
        code: ExitCode::Failed,
    })?;
    let own: Vec<_> = events.into_iter().filter(|event| event.kind == kind && event.name == name).collect();
    let shown = &own[own.len().saturating_sub(EVENTS_SHOWN)..];
    let answer = serde_json::json!({ "object": object, "events": shown });
    context.printer.print(&answer, |_| {
        let mut told = text;
        told.push_str("\nEvents:\n");
        for event in shown {
            let mark = if event.event_type == EventType::Warning { "Warning" } else { "Normal " };
            let _ = writeln!(told, "  {:.0}  {mark}  {}  {}", event.time, event.reason, event.message);
        }
        if shown.is_empty() {
            told.push_str("  none\n");
        }
        told
    })?;
    Ok(ExitCode::Success)
}

pub(super) async fn apply(context: &Context, manifests: Manifests) -> Ended {
    if manifests.names().is_empty() {
        return Err(CommandError::Usage("the manifests contain no objects".to_owned()));
    }
    let layout = layout(context)?;
    apply_to(context, &layout, manifests)?;
    remind(context, &layout);
    Ok(ExitCode::Success)
}

/// Applies objects to a state folder and says what came of each.
fn apply_to(context: &Context, layout: &Layout, manifests: Manifests) -> Result<(), CommandError> {
    let changes = write_to(context, layout, manifests)?;
    let answer: Vec<Value> = changes
        .iter()
        .map(|(object, change)| {
            let (kind, name) = object.split_once('/').unwrap_or_default();
            serde_json::json!({ "kind": kind, "name": name, "change": change.as_str() })
        })
        .collect();
    context
        .printer
        .print(&answer, |_| changes.iter().map(|(object, change)| format!("{object} {}\n", change.as_str())).collect())
}

/// Applies objects to a state folder: `Kind/name` of each and what came of it.
pub(super) fn write_to(
    context: &Context,
    layout: &Layout,
    manifests: Manifests,
) -> Result<Vec<(String, Change)>, CommandError> {
    warn_of_ignored_fields(context, &manifests);
    for remark in manifests.objects.iter().flat_map(desired::ignored) {
        context.printer.remark(&remark);
    }
    let (names, store) = (manifests.names(), store(layout));
    let failed = || failure(format!("applying {} objects", names.len()));
    // Everything is checked first. Users are written before the cluster that may start to require them.
    store.plan(manifests.objects.clone()).map_err(failed())?;
    auxiliary::check(
        layout,
        &manifests.auxiliary,
        &[store.list().map_err(failed())?, manifests.objects.clone()].concat(),
    )?;
    let others = auxiliary::write(layout, &manifests)?;
    let changes = store.apply(manifests.objects).map_err(failed())?;
    Ok(names.into_iter().zip(changes).chain(others).collect())
}

/// Warns about fields that have no effect on any platform.
pub(super) fn warn_of_ignored_fields(context: &Context, manifests: &Manifests) {
    for object in &manifests.objects {
        if let Some(warning) = desired::durability_warning(object) {
            context.printer.warn(&format!("warning: {}/{}: {warning}", object.kind(), object.name()));
        }
    }
}

/// Without a supervisor nothing follows the objects.
pub(super) fn remind(context: &Context, layout: &Layout) {
    if SupervisorRecord::alive(layout).is_none() {
        context.printer.remark("no supervisor is running: this takes effect with the next `thermoctl local up`");
    }
}

/// The MigrationPolicies of the fleet, as they are shown.
pub(super) fn policies(context: &Context) -> Result<Vec<Value>, CommandError> {
    let all = store(&layout(context)?).list().map_err(failure("reading the policies"))?;
    all.iter().filter(|object| object.kind() == Kind::MigrationPolicy).map(json).collect()
}

/// Refuses a policy that would not be in force.
pub(super) fn refuse_idle(context: &Context, policies: &[Object]) -> Result<(), CommandError> {
    let all = store(&layout(context)?).list().map_err(failure("reading the policies"))?;
    policies.iter().find_map(|policy| idle(policy, &all)).map_or(Ok(()), |why| Err(CommandError::Usage(why)))
}

/// Why a policy would govern nothing beside what is there; `None` where it would, or where there is no pool yet.
fn idle(new: &Object, all: &[Object]) -> Option<String> {
    let is_active =
        |object: &&Object| matches!(object, Object::StoragePool(pool) if pool.extensions().layer.is_active());
    let of_pools = all.iter().filter(is_active).map(|pool| idle_in(pool, new, all));
    let reasons: Vec<String> = of_pools.collect::<Option<_>>()?;
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Why a policy would not govern a pool.
fn idle_in(pool: &Object, new: &Object, all: &[Object]) -> Option<String> {
    let Object::MigrationPolicy(new) = new else { return None };
    let (cluster, pool) = (pool.cluster(), pool.name());
    if !parts::is_for(new, cluster, pool) {
        return Some(format!(
            "this policy does not apply to the pool {pool} of the cluster {cluster}: name them in spec.pools and spec.cluster, or omit spec.pools"
        ));
    }
    let known = all.iter().filter_map(|object| match object {
        Object::MigrationPolicy(policy) if parts::is_for(policy, cluster, pool) => Some((object.name(), policy)),
        _ => None,
    });
    let (own, others): (Vec<_>, Vec<_>) = known.partition(|(_, policy)| policy.metadata.name == new.metadata.name);
    let (for_all, _, name) = parts::precedence(new);
    // One that is not there yet will be the youngest.
    let born = own.first().map_or(Some(Timestamp::MAX), |(_, known)| parts::precedence(known).1);
    let (governing, first) = others.into_iter().min_by_key(|(_, policy)| parts::precedence(policy))?;
    (parts::precedence(first) < (for_all, born, name)).then(|| {
        format!("MigrationPolicy/{governing} governs the pool and takes precedence: give the new policy the same name, or delete the existing one first")
    })
}

/// Sets `tiering` of a MigrationPolicy: of the named one, or of the only one.
pub(super) async fn set_tiering(context: &Context, name: Option<&str>, tiering: Tiering) -> Ended {
    let layout = layout(context)?;
    let all = store(&layout).list().map_err(failure("reading the policies"))?;
    let policies = all.into_iter().filter(|object| object.kind() == Kind::MigrationPolicy);
    let found: Vec<Object> = policies.filter(|object| name.is_none_or(|name| object.name() == name)).collect();
    let policy = match (<[Object; 1]>::try_from(found), name) {
        (Ok([policy]), _) => policy,
        (Err(_), Some(name)) => return Err(CommandError::NotFound(format!("MigrationPolicy/{name} does not exist"))),
        (Err(none), None) if none.is_empty() => {
            return Err(CommandError::NotFound(
                "there is no MigrationPolicy: apply one; until then the defaults are in effect".to_owned(),
            ));
        }
        (Err(several), None) => {
            let names: Vec<&str> = several.iter().map(Object::name).collect();
            return Err(CommandError::Usage(format!("there are several policies; specify one: {}", names.join(", "))));
        }
    };
    let mut policy = policy;
    if let Object::MigrationPolicy(policy) = &mut policy {
        policy.spec.tiering = tiering;
    }
    let policy = validate::with_defaults(&policy).map_err(|violations| CommandError::Manifest {
        what: "the policy".to_owned(),
        detail: violations_text(&violations),
    })?;
    apply_to(context, &layout, vec![policy].into())?;
    remind(context, &layout);
    Ok(ExitCode::Success)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn object(kind: &str, name: &str, spec: &str, born: Option<&str>) -> Object {
        let born = born.map_or_else(String::new, |time| format!(", creationTimestamp: \"{time}\""));
        let text = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}{born}}}, spec: {{cluster: demo, {spec}}}}}"
        );
        validate::manifest(&text).unwrap().remove(0).object
    }

    fn policy(name: &str, pools: &str, born: Option<&str>) -> Object {
        object("MigrationPolicy", name, &format!("pools: {pools}"), born)
    }

    #[test]
    fn a_policy_that_would_govern_nothing_is_told_why() {
        let pool = object("StoragePool", "main", "replicas: 3, tiers: [{name: hot}]", None);
        let [old, young] = [("old", "2026-01-01T00:00:00Z"), ("young", "2026-02-01T00:00:00Z")]
            .map(|(name, born)| policy(name, "[]", Some(born)));
        let all = [pool.clone(), policy("mistyped", "[mian]", Some("2025-01-01T00:00:00Z")), old, young];
        let outranked =
            |policy: &Object| idle(policy, &all).is_some_and(|why| why.contains("MigrationPolicy/old governs"));
        assert!(outranked(&policy("new", "[]", None)));
        assert!(outranked(&policy("young", "[]", None)));
        assert_eq!(idle(&policy("old", "[]", None), &all), None, "it is in force and changes");
        assert_eq!(idle(&policy("new", "[main]", None), &all), None, "what names the pool wins");
        assert!(
            idle(&policy("new", "[mian]", None), &all)
                .unwrap()
                .contains("does not apply to the pool main of the cluster demo")
        );
        assert_eq!(idle(&policy("new", "[]", None), &[pool]), None);
        assert_eq!(idle(&policy("new", "[]", None), &[]), None);
    }
}
