//! `status`: every object with its state, and in words what needs attention.

use std::fmt::Write;

use serde_json::{Value, json};

use super::kubectl::Kubectl;
use crate::output::{Printer, printable_lines};
use crate::{CommandError, ExitCode};

/// By their whole names: other vendors have kinds of the same ones.
const LISTED: &str = "storageclusters.thermocline.dev,storagepools.thermocline.dev,storagetiers.thermocline.dev,storagenodes.thermocline.dev";
const ALL: &str = "storageclusters.thermocline.dev,storagepools.thermocline.dev,storagetiers.thermocline.dev,storagenodes.thermocline.dev,migrationpolicies.thermocline.dev";

pub(super) fn run(kubectl: &Kubectl, printer: Printer) -> Result<ExitCode, CommandError> {
    let objects = kubectl.json(&["get", ALL])?;
    let objects = objects["items"].as_array().cloned().unwrap_or_default();
    if objects.is_empty() {
        return Err(CommandError::NotFound(
            "no StorageCluster in this namespace; select another namespace with -n, or create a cluster: `kubectl apply -f examples/quickstart`"
                .to_owned(),
        ));
    }
    let found = attention(&objects);
    let listed = || kubectl.text(&["get", LISTED]);
    let people = if printer.format == crate::output::Format::Table { listed()? } else { String::new() };
    printer.print(&json!({ "needsAttention": found, "objects": objects }), |_| shown(&people, &found))?;
    Ok(ExitCode::Success)
}

fn shown(listed: &str, found: &[Value]) -> String {
    let mut text = format!("{}\n\n", listed.trim_end());
    if found.is_empty() {
        text.push_str("All objects are healthy and up to date.\n");
    }
    for one in found {
        let field = |name: &str| one[name].as_str().unwrap_or_default();
        // Writing to a String does not fail.
        let _ = writeln!(text, "{}: {} ({})", field("object"), field("message"), field("reason"));
    }
    printable_lines(&text)
}

/// The conditions that say that something is wrong, or not as declared yet; and objects that nobody has looked at as they are now.
fn attention(objects: &[Value]) -> Vec<Value> {
    let mut found = Vec::new();
    for object in objects {
        let name = format!("{}/{}", text(&object["kind"]), text(&object["metadata"]["name"]));
        if object["status"]["observedGeneration"].as_i64() < object["metadata"]["generation"].as_i64() {
            let message = "not reconciled since its last change; check that the operator is running";
            found.push(json!({"object": name, "reason": "NotObserved", "message": message}));
        }
        for condition in object["status"]["conditions"].as_array().into_iter().flatten() {
            let wrong = match text(&condition["type"]) {
                "Ready" | "Available" | "InForce" | "FiltersFit" | "PrefixesPlaced" | "WithinQuota" => "False",
                "Degraded" | "MediaDegraded" | "Progressing" | "ScalingLimited" => "True",
                _ => continue,
            };
            let said = json!({"object": name, "reason": condition["reason"], "message": condition["message"]});
            if condition["status"] == wrong && !found.contains(&said) {
                found.push(said);
            }
        }
    }
    found
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_is_told_once_and_what_is_well_is_not() {
        let condition = |kind: &str, status: &str, message: &str| json!({"type": kind, "status": status, "reason": "R", "message": message});
        let node = |name: &str, conditions: Value| json!({"kind": "StorageNode", "metadata": {"name": name}, "status": {"conditions": conditions}});
        let objects = [
            node("a", json!([condition("Ready", "True", "fine"), condition("Degraded", "False", "fine")])),
            node(
                "b",
                json!([
                    condition("Ready", "False", "its disk is gone"),
                    condition("Degraded", "True", "its disk is gone")
                ]),
            ),
        ];
        let found = attention(&objects);
        assert_eq!(found, [json!({"object": "StorageNode/b", "reason": "R", "message": "its disk is gone"})]);
        assert_eq!(shown("NAME\na\nb\n", &found), "NAME\na\nb\n\nStorageNode/b: its disk is gone (R)\n");
        assert!(shown("NAME\n", &[]).ends_with("All objects are healthy and up to date.\n"));
        let unseen = json!({"kind": "StorageNode", "metadata": {"name": "c", "generation": 2}, "status": {"observedGeneration": 1}});
        assert_eq!(attention(&[unseen])[0]["reason"], "NotObserved");
    }
}
