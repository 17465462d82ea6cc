//! `plan`, `approve` and `cancel`: moves between nodes, which are objects.

use serde::Deserialize;
use serde_json::Value;
use thermocline_crds::v1alpha1::MigrationPhase;

use super::kubectl::Kubectl;
use crate::output::Printer;
use crate::{CommandError, ExitCode};

pub(super) fn plan(kubectl: &Kubectl, printer: Printer) -> Result<ExitCode, CommandError> {
    let told = kubectl.json(&["get", "migrations.thermocline.dev"])?;
    let open = open(told["items"].as_array().map_or(&[], Vec::as_slice));
    printer.print(&open, |open| {
        if open.is_empty() {
            return "No migrations are running or awaiting approval.\n".to_owned();
        }
        printer.table(&["NAME", "PHASE", "WHAT", "WHY"], open.iter().map(row).collect())
    })?;
    if open.iter().any(|one| one["status"]["phase"] == "Proposed") {
        printer.remark("`kubectl thermocline approve NAME` approves a proposed migration");
    }
    Ok(ExitCode::Success)
}

fn open(migrations: &[Value]) -> Vec<Value> {
    let has_ended =
        |one: &Value| MigrationPhase::deserialize(&one["status"]["phase"]).is_ok_and(MigrationPhase::is_final);
    migrations.iter().filter(|one| !has_ended(one)).cloned().collect()
}

fn row(migration: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let conditions = migration["status"]["conditions"].as_array();
    let progressing = conditions.into_iter().flatten().find(|condition| condition["type"] == "Progressing");
    let spec = &migration["spec"];
    let places = [("from ", &spec["from"]), ("to ", &spec["to"]), ("to ", &spec["toTier"])];
    let places = places.into_iter().filter_map(|(word, place)| Some(format!(" {word}{}", place.as_str()?)));
    vec![
        text(&migration["metadata"]["name"]),
        migration["status"]["phase"].as_str().unwrap_or("Pending").to_owned(),
        places.fold(text(&spec["kind"]), |what, place| what + &place),
        progressing.map(|condition| text(&condition["message"])).unwrap_or_default(),
    ]
}

/// Changes what somebody wants of a migration.
pub(super) fn change(
    kubectl: &Kubectl,
    printer: Printer,
    name: &str,
    patch: &str,
    does: &str,
) -> Result<ExitCode, CommandError> {
    kubectl.text(&["patch", &format!("migrations.thermocline.dev/{name}"), "--type=merge", "-p", patch])?;
    printer.remark(&format!("{name} {does}; `kubectl thermocline plan` shows its progress"));
    Ok(ExitCode::Success)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_has_ended_is_no_plan_and_the_rest_says_what_and_why() {
        let migration = |name: &str, phase: &str| {
            json!({"metadata": {"name": name}, "spec": {"kind": "MoveReplica", "from": "main-0", "to": "main-3"},
                   "status": {"phase": phase, "conditions": [{"type": "Progressing", "message": "it waits for approval"}]}})
        };
        let open = open(&[migration("old", "Completed"), migration("new", "Proposed")]);
        let rows: Vec<_> = open.iter().map(row).collect();
        assert_eq!(rows, [["new", "Proposed", "MoveReplica from main-0 to main-3", "it waits for approval"]]);
    }
}
