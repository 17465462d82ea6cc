//! Migrations by hand, as people and tools have them.

use crate::place::Place;
use crate::recording::Recording;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/migrations/archive-logs.yaml");

#[test]
fn a_migration_runs_once_although_a_tool_deletes_it_and_makes_it_anew() {
    let place = Place::with_store("migrations");
    let lines: String = (0..2000).map(|number| format!("{{\"key\":\"logs/{number:06}\",\"value\":\"v\"}}\n")).collect();
    place.thermoctl(&["import", "-"], &lines);
    let recording = Recording::begin(&place);
    let phase = || place.field("migration/archive-logs", "{.status.phase}");
    place.kubectl(&["apply", "-f", ARCHIVE]);
    place.wait_for("it to be done", || phase() == "Completed");
    let explained = place.thermoctl(&["explain", "logs/000007"], "");
    assert!(explained.contains("cold"), "{explained}");
    place.kubectl(&["delete", "-f", ARCHIVE]);
    place.kubectl(&["apply", "-f", ARCHIVE]);
    place.wait_for("it to be known", || phase() == "Completed");
    let outcome = place.field("migration/archive-logs", "{.status.outcome}");
    assert!(outcome.contains("has already finished"), "{outcome}");
    recording.judge();
}

#[test]
fn a_move_between_nodes_is_held_goes_on_and_is_cancelled() {
    let place = Place::with_store("moves");
    let written = place.fill(20_000);
    let phase = || place.field("migration/by-hand", "{.status.phase}");
    let declare = |desired: &str| {
        let patch = format!(r#"{{"spec":{{"desired":"{desired}"}}}}"#);
        place.kubectl(&["patch", "migration/by-hand", "--type=merge", "-p", &patch]);
    };
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    let recording = Recording::begin(&place);
    // So slow that it is under way for as long as is needed.
    place.move_leader("main-3", "4Ki");
    place.wait_for("it to run", || phase() == "Running");
    declare("Pause");
    place.wait_for("it to be held", || phase() == "Paused");
    declare("Run");
    place.wait_for("it to go on", || phase() == "Running");
    place.plugin(&["cancel", "by-hand"]);
    place.wait_for("it to be undone", || phase() == "Cancelled");
    place.wait_ready();
    recording.judge();
    place.holds(&written);
}
