//! Runs the `thermoctl` and `redis-cli` commands of the getting-started pages. Only the cluster's address and directory differ.
//!
//! In a `console` block, a command must also print the lines that follow it, except those with a digit or `...`, which vary.
//! `make test-install` runs install.md.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use thermocline_fleet::local::{Layout, NodeAddresses};
use thermocline_harness::{Cluster, exports, stdout_of, until};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// With `-e`, an error reply makes `redis-cli` fail. `--no-raw` is its format on a terminal.
const PRELUDE: &str = r#"
exec 2>&1
thermoctl() {
    if [ "$1 ${2:-}" = 'local up' ]; then set -- "$@" --address "$ADDRESS"; fi
    timeout --foreground 5m "$THERMOCTL" "$@"
}
redis-cli() { command redis-cli -e --no-raw -h "$ADDRESS" -p "$REDIS_PORT" "$@"; }
"#;

#[derive(Debug)]
struct Example {
    command: String,
    output: Vec<String>,
}

fn examples(page: &str) -> Vec<Example> {
    let mut found: Vec<Example> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        let (prompt, text) = match block.split_once('\n') {
            Some(("sh", text)) => ("", text),
            Some(("console", text)) => ("$ ", text),
            _ => continue,
        };
        for line in text.lines() {
            match (line.strip_prefix(prompt), found.last_mut()) {
                (Some(rest), Some(last)) if rest.starts_with(' ') => last.command.extend(["\n", rest]),
                (Some(command), _) => found.push(Example { command: command.to_owned(), output: Vec::new() }),
                (None, Some(last)) => last.output.push(line.to_owned()),
                (None, None) => {}
            }
        }
    }
    found.retain(|example| matches!(example.command.split(' ').next(), Some("thermoctl" | "redis-cli")));
    found
}

fn run(cluster: &Cluster, command: &str) -> Result<String> {
    let (thermoctl, mut shell) = (cluster.command(), Command::new("bash"));
    shell.env_clear().env("PATH", std::env::var("PATH")?).env("HOME", cluster.directory());
    shell.env("THERMOCTL", thermoctl.get_program()).env("ADDRESS", cluster.site.address.to_string());
    let nodes = NodeAddresses::read(&Layout::new(cluster.site.state()))?;
    shell.envs(nodes.iter().find_map(|node| node.redis).map(|redis| ("REDIS_PORT", redis.port().to_string())));
    let script = format!("{}{PRELUDE}{command}", exports(&thermoctl));
    let printed = stdout_of(shell.arg("-euc").arg(script).current_dir(ROOT).stdin(Stdio::null()))?;
    if command.starts_with("thermoctl local up") {
        // A ready cluster may still be negotiating its features.
        cluster.until_features_are_enabled()?;
    }
    Ok(printed)
}

fn follow(cluster: &Cluster, page: &str) -> Result<()> {
    let examples = examples(&std::fs::read_to_string(format!("{ROOT}/{page}")).context(page.to_owned())?);
    ensure!(!examples.is_empty(), "{page} has no commands");
    for Example { command, output } in examples {
        let printed = run(cluster, &command).with_context(|| format!("{page}: {command}"))?;
        print!("$ {command}\n{printed}");
        let varies = |line: &str| line.is_empty() || line.contains("...") || line.contains(char::is_numeric);
        for expected in output.iter().filter(|line| !varies(line)) {
            let is_printed = printed.lines().any(|line| line.split_whitespace().eq(expected.split_whitespace()));
            ensure!(is_printed, "{page}: `{command}` does not print {expected:?}");
        }
    }
    Ok(())
}

#[test]
fn examples_keep_their_continuation_lines_and_their_output() {
    let found = examples("```sh\nmake run\nredis-cli \\\n  PING\n```\n```console\n$ thermoctl get a\nb\n```\n");
    let found: Vec<String> = found.iter().map(|one| format!("{} -> {}", one.command, one.output.concat())).collect();
    assert_eq!(found, ["redis-cli \\\n  PING -> ", "thermoctl get a -> b"]);
}

#[suite::slow]
#[test]
fn the_readme_works_as_written() -> Result<()> {
    follow(&Cluster::new()?, "README.md")
}

#[suite::slow]
#[test]
fn the_local_guide_works_as_written() -> Result<()> {
    follow(&Cluster::new()?, "docs/get-started/local.md")
}

#[suite::slow]
#[test]
fn the_guide_to_records_works_on_the_default_cluster() -> Result<()> {
    let cluster = Cluster::new()?;
    run(&cluster, "thermoctl local up")?;
    // Without --yes, this only prints a plan.
    until("every node has a trusted time", || run(&cluster, "thermoctl clocks reset --shift-ttls-up-to 30d"))?;
    follow(&cluster, "docs/get-started/records.md")
}
