//! The chart's health check for Argo CD, in Lua 5.1 without the optional libraries.

use mlua::{Lua, LuaOptions, StdLib, Table};
use thermocline_crds::reasons::Reason;

const SCRIPT: &str = include_str!("../../../charts/thermocline/files/argocd-health.lua");

/// The health of an object of generation 2.
fn health(status: &str) -> String {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::new()).unwrap();
    let program = format!("obj = {{metadata = {{generation = 2}}, status = {status}}}\n{SCRIPT}");
    let result: Table = lua.load(program.as_str()).eval().unwrap();
    result.get("status").unwrap()
}

fn status(generation: u8, conditions: &[(&str, &str, Reason)]) -> String {
    let tables = conditions.iter().map(|(kind, status, reason)| {
        format!(
            "{{type = '{kind}', status = '{status}', reason = '{}', observedGeneration = {generation}}}",
            reason.as_str()
        )
    });
    format!("{{conditions = {{{}}}}}", Vec::from_iter(tables).join(", "))
}

#[test]
fn only_a_ready_object_of_the_current_generation_is_healthy() {
    let ready = ("Ready", "True", Reason::AsDeclared);
    for (given, expected) in [
        ("nil".to_owned(), "Progressing"),
        (status(1, &[ready]), "Progressing"),
        (status(2, &[("Ready", "False", Reason::Reconciling)]), "Progressing"),
        (status(2, &[("Ready", "False", Reason::InvalidSpec)]), "Degraded"),
        (status(2, &[("Ready", "False", Reason::Conflict)]), "Degraded"),
        (status(2, &[ready, ("Degraded", "True", Reason::OutOfSpace)]), "Degraded"),
        (status(2, &[ready, ("Progressing", "False", Reason::Paused)]), "Suspended"),
        (status(2, &[ready, ("Degraded", "False", Reason::AsDeclared)]), "Healthy"),
    ] {
        assert_eq!(health(&given), expected, "{given}");
    }
}
