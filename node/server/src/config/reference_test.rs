//! Renders `docs/reference/node.md` from the clap definition and from the doc comments of the configuration's types, and checks
//! that the committed page matches it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use clap::{Arg, ArgAction, CommandFactory};
use thermocline_node_config::{NodeFile, defaults};

use super::Override;
use crate::args::Args;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/node.md");
const TYPES: &str = concat!(
    include_str!("../../../config/src/lib.rs"),
    include_str!("../../../config/src/file.rs"),
    include_str!("../../../config/src/layers.rs"),
);

const INTRODUCTION: &str = "\
# Node reference

<!-- Generated from node/server/src/args.rs and node/config; do not edit. To update it, run `make fix`. -->

`thermocline-node --config FILE` starts one node. The operator and `thermoctl local up` write that file from the [manifests](api.md).
For a standalone node, start from [this example](../../node/server/examples/node.yaml).
A flag overrides its environment variable, and both override the file.

## Flags

| Flag | Description | Default | Environment variable |
|---|---|---|---|
";

const FIELDS: &str = "
## Configuration file

The file is YAML, and unknown fields are refused. Sizes and durations are written as in [manifests](manifests.md).

| Field | Description |
|---|---|
";

fn render() -> String {
    let mut command = Args::command();
    command.build();
    let mut page = INTRODUCTION.to_owned();
    let is_listed = |flag: &&Arg| !matches!(flag.get_action(), ArgAction::Help | ArgAction::Version);
    page.extend(command.get_arguments().filter(is_listed).map(flag_row));
    page.push_str(&format!("\n{}\n{FIELDS}", command.get_after_help().unwrap()));
    // The value of each variable is its own name.
    let variables = Override::of_variables(|name| Some(name.to_owned()));
    for (path, mut description) in fields("NodeFile", "") {
        if let Some(variable) = variables.iter().find(|variable| variable.field == path) {
            description.push_str(&format!(" `{}` overrides it.", variable.value.as_str().unwrap()));
        }
        page.push_str(&row(&[format!("`{path}`"), description]));
    }
    page.replace("[`defaults::HIGH_WATERMARK_PERCENT`]", &defaults::HIGH_WATERMARK_PERCENT.to_string())
        .replace("[`defaults::LOW_WATERMARK_PERCENT`]", &defaults::LOW_WATERMARK_PERCENT.to_string())
}

fn flag_row(flag: &Arg) -> String {
    let mut description = format!("{}.", flag.get_help().unwrap().to_string().trim_end_matches('.'));
    let values: Vec<_> = flag.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() {
        description.push_str(&format!(" One of {}.", values.join(", ")));
    }
    let default = match flag.get_default_values().first() {
        Some(value) if flag.get_action().takes_values() => format!("`{}`", value.to_string_lossy()),
        _ if flag.is_required_set() => "required".to_owned(),
        _ => String::new(),
    };
    let variable = flag.get_env().map(|name| format!("`{}`", name.to_string_lossy())).unwrap_or_default();
    row(&[format!("`{flag}`"), description, default, variable])
}

/// The path and the doc comment of each field of a struct, depth first. Other types have none.
fn fields(type_name: &str, prefix: &str) -> Vec<(String, String)> {
    let Some((_, body)) = TYPES.split_once(&format!("pub struct {type_name} {{")) else { return Vec::new() };
    let (mut found, mut comment) = (Vec::new(), Vec::new());
    for line in body.lines().map(str::trim).take_while(|line| *line != "}") {
        comment.extend(line.strip_prefix("/// "));
        let Some((name, kind)) = line.strip_prefix("pub ").and_then(|field| field.split_once(": ")) else { continue };
        let inner = kind.trim_start_matches("Option<").trim_start_matches("Vec<").trim_end_matches(['>', ',']);
        if inner == "NodeConfig" {
            // Its fields are at the top level of the file.
            found.extend(fields(inner, prefix));
        } else {
            let path = format!("{prefix}{}{}", camel_case(name), if kind.starts_with("Vec<") { "[]" } else { "" });
            let nested = fields(inner, &format!("{path}."));
            found.push((path, comment.join(" ")));
            found.extend(nested);
        }
        comment.clear();
    }
    found
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| format!("{name}{}{}", word[..1].to_uppercase(), &word[1..]))
}

fn row(cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

#[test]
fn the_node_reference_is_up_to_date() {
    let rendered = render();
    if std::env::var_os("THERMOCLINE_UPDATE_GENERATED").is_some() {
        std::fs::write(PAGE, &rendered).unwrap();
    }
    let committed = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert_eq!(rendered, committed, "docs/reference/node.md is outdated; run `make fix`");
}

#[test]
fn the_reference_lists_exactly_the_fields_that_the_parser_accepts() {
    /// The error for an unknown field names the known fields of its section.
    fn accepted(prefix: &str) -> Vec<String> {
        let nest = |inner: String, key: &str| match key.strip_suffix("[]") {
            Some(key) => format!("{{{key}: [{inner}]}}"),
            None => format!("{{{key}: {inner}}}"),
        };
        let document = prefix.rsplit_terminator('.').fold("{probe: x}".to_owned(), nest);
        let error = serde_yaml::from_str::<NodeFile>(&document).unwrap_err().to_string();
        let known = error.split_once("unknown field `probe`").map_or("", |(_, known)| known);
        known.split('`').skip(1).step_by(2).map(|name| format!("{prefix}{name}").replace("[]", "")).collect()
    }

    let (mut listed, mut parsed) = (Vec::new(), accepted(""));
    for (path, _) in fields("NodeFile", "") {
        listed.push(path.replace("[]", ""));
        parsed.extend(accepted(&format!("{path}.")));
    }
    listed.sort();
    parsed.sort();
    assert!(listed.iter().any(|path| path == "tiers.profile.blockSize"), "{listed:?}");
    assert_eq!(listed, parsed);
}
