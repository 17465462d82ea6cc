//! Renders `docs/reference/cli.md` from the clap definition, and checks that the committed page matches it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use clap::{Arg, ArgAction, Command};

use crate::exit_code::EXIT_CODE_HELP;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from client/thermoctl/src/args.rs; do not edit. To update it, run `make fix`. -->

This page lists every `thermoctl` command, with the same text as `thermoctl COMMAND --help`. See [Local clusters](../get-started/local.md) for examples, and
[Kubernetes](../get-started/kubernetes.md) for the `kubectl thermocline` plugin.
";

/// Renders the whole page.
fn render(mut root: Command) -> String {
    // Fills in the value names and the full command names that usage lines show.
    root.build();
    let commands = commands(&root, root.get_name());
    let mut blocks = vec![
        INTRODUCTION.to_owned(),
        index(&commands),
        "## Global options\n".to_owned(),
        "Every command accepts these options, before or after the command name.\n".to_owned(),
        arguments_table(&visible_arguments(&root).collect::<Vec<_>>()),
        "## Exit codes\n".to_owned(),
        exit_codes(EXIT_CODE_HELP),
        "## Commands\n".to_owned(),
    ];
    blocks.extend(commands.iter().map(|(path, command)| section(path, command)));
    blocks.join("\n")
}

/// The visible commands below `parent` with their full names, depth first.
fn commands<'a>(parent: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    let mut found = Vec::new();
    for child in parent.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help") {
        let path = format!("{path} {}", child.get_name());
        let below = commands(child, &path);
        found.push((path, child));
        found.extend(below);
    }
    found
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| {
        !argument.is_hide_set() && !matches!(argument.get_action(), ArgAction::Help | ArgAction::Version)
    })
}

fn index(commands: &[(String, &Command)]) -> String {
    let rows = commands.iter().map(|(path, command)| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let first_sentence = about.split(". ").next().unwrap_or_default();
        vec![format!("[`{path}`](#{})", path.replace(' ', "-")), sentence(first_sentence)]
    });
    table(&["Command", "Description"], rows.collect())
}

fn section(path: &str, command: &Command) -> String {
    let about = command.get_long_about().or_else(|| command.get_about()).map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").trim();
    let text = format!("### {path}\n\n{}\n\n```text\n{usage}\n```\n", sentence(&about));
    let own: Vec<&Arg> = visible_arguments(command).filter(|argument| !argument.is_global_set()).collect();
    if own.is_empty() { text } else { format!("{text}\n{}", arguments_table(&own)) }
}

/// The column for environment variables appears only if an argument has one.
fn arguments_table(arguments: &[&Arg]) -> String {
    let header = ["Argument", "Description", "Default", "Environment variable"];
    let width = if arguments.iter().any(|argument| argument.get_env().is_some()) { 4 } else { 3 };
    let rows = arguments.iter().map(|argument| argument_row(argument).into_iter().take(width).collect::<Vec<_>>());
    table(&header[..width], rows.collect())
}

fn argument_row(argument: &Arg) -> [String; 4] {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let help = argument.get_long_help().or_else(|| argument.get_help()).map(ToString::to_string).unwrap_or_default();
    // Defaults that clap does not know are described at the end of the help text.
    let described = help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: "));
    let (description, default) = match described {
        Some((description, default)) => (description, default.to_owned()),
        None => (help.as_str(), default_value(argument)),
    };
    let variable = argument.get_env().map(|name| format!("`{}`", name.to_string_lossy())).unwrap_or_default();
    [format!("`{short}{argument}`"), sentence(description) + &possible_values(argument), default, variable]
}

fn default_value(argument: &Arg) -> String {
    if argument.is_required_set() {
        return "required".to_owned();
    }
    match argument.get_default_values().first() {
        Some(value) if argument.get_action().takes_values() && !value.is_empty() => {
            format!("`{}`", value.to_string_lossy())
        }
        _ => String::new(),
    }
}

/// One line for each value of an enumerated argument.
fn possible_values(argument: &Arg) -> String {
    let values = argument.get_possible_values();
    let lines = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
        Some(help) => format!("\n`{}`: {}", value.get_name(), sentence(&help.to_string())),
        None => format!("\n`{}`", value.get_name()),
    });
    lines.collect()
}

/// `help` is a title followed by one code and its meaning per line.
fn exit_codes(help: &str) -> String {
    let rows = help.lines().skip(1).map(|line| {
        let (code, meaning) = line.trim().split_once(' ').unwrap();
        vec![code.to_owned(), meaning.trim().to_owned()]
    });
    table(&["Code", "Meaning"], rows.collect())
}

/// Restores the full stop that clap removes.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

fn table(header: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut text = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|").replace('\n', "<br>")).collect();
        text.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    text
}

#[test]
fn the_cli_reference_is_up_to_date() {
    let rendered = render(crate::definition());
    if std::env::var_os("THERMOCLINE_UPDATE_GENERATED").is_some() {
        std::fs::write(PAGE, &rendered).unwrap();
    }
    let committed = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert_eq!(
        rendered, committed,
        "docs/reference/cli.md is outdated; set THERMOCLINE_UPDATE_GENERATED=1 to rewrite it"
    );
}

#[test]
fn the_reference_lists_visible_commands_and_each_global_option_once() {
    let page = render(crate::definition());
    assert!(page.contains("\n### thermoctl local up\n"), "{page}");
    assert!(!page.contains("thermoctl local supervise") && !page.contains("thermoctl help"), "{page}");
    for once in ["`--timeout <TIME>`", "`THERMOCLINE_HOME`", "| 130 | interrupted |"] {
        assert_eq!(page.matches(once).count(), 1, "{once}: {page}");
    }
}

#[test]
fn table_cells_escape_pipes_and_line_breaks() {
    assert_eq!(table(&["A"], vec![vec!["x|y\nz".to_owned()]]), "| A |\n|---|\n| x\\|y<br>z |\n");
}
