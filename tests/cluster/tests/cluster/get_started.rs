//! Runs the commands of the getting-started pages that begin with `thermoctl`, `redis-cli` or `grpcurl`.
//! Only addresses and directories differ.
//!
//! In a `console` block, a command must also print the lines that follow it, except those with a digit or `...`, which vary.
//! `make test-install` runs install.md, and `scripts/grpc-examples` the programs of clients.md.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use thermocline_fleet::local::{Layout, NodeAddresses};
use thermocline_harness::{Cluster, Signal, Valkey, exports, stdout_of, until};

use crate::cutover::follower::Follower;
use crate::structures::connection::Connection;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// With `-e`, an error reply makes `redis-cli` fail. `--no-raw` is its format on a terminal.
const PRELUDE: &str = r#"
exec 2>&1
thermoctl() {
    if [ "$1 ${2:-}" = 'local up' ]; then set -- "$@" --address "$ADDRESS"; fi
    timeout --foreground 5m "$THERMOCTL" "$@"
}
redis-cli() { command redis-cli -e --no-raw -h "$ADDRESS" -p "$REDIS_PORT" "$@"; }
grpcurl() { "$TOOLS/grpcurl" -max-time 60 "${@/127.0.0.1/$ADDRESS}"; }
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
    found.retain(|example| matches!(example.command.split(' ').next(), Some("thermoctl" | "redis-cli" | "grpcurl")));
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

/// Starts a `thermoctl` command that runs until Ctrl-C.
fn start(cluster: &Cluster, command: &str) -> Result<Follower> {
    Follower::spawn(cluster.command().args(command.split_whitespace().skip(1)))
}

fn read(page: &str) -> Result<Vec<Example>> {
    let examples = examples(&std::fs::read_to_string(format!("{ROOT}/{page}")).context(page.to_owned())?);
    ensure!(!examples.is_empty(), "{page} has no commands");
    Ok(examples)
}

fn check(Example { command, output }: &Example, printed: &str) -> Result<()> {
    print!("$ {command}\n{printed}");
    let varies = |line: &str| line.is_empty() || line.contains("...") || line.contains(char::is_numeric);
    for expected in output.iter().filter(|line| !varies(line)) {
        let is_printed = printed.lines().any(|line| line.split_whitespace().eq(expected.split_whitespace()));
        ensure!(is_printed, "`{command}` does not print {expected:?}");
    }
    Ok(())
}

fn follow(cluster: &Cluster, page: &str) -> Result<()> {
    for example in read(page)? {
        check(&example, &run(cluster, &example.command).with_context(|| format!("{page}: {}", example.command))?)?;
    }
    Ok(())
}

fn default_cluster() -> Result<Cluster> {
    let cluster = Cluster::new()?;
    run(&cluster, "thermoctl local up")?;
    Ok(cluster)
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
    let cluster = default_cluster()?;
    // Without --yes, this only prints a plan.
    until("every node has a trusted time", || run(&cluster, "thermoctl clocks reset --shift-ttls-up-to 30d"))?;
    follow(&cluster, "docs/get-started/records.md")
}

#[suite::slow]
#[test]
fn the_guide_to_clients_works_on_the_default_cluster() -> Result<()> {
    let tools = stdout_of(Command::new(format!("{ROOT}/scripts/tools")).arg("grpcurl"))?;
    let cluster = default_cluster()?;
    let mut printed = String::new();
    for example in read("docs/get-started/clients.md")? {
        printed = run(&cluster, &format!("TOOLS='{}'\n{}", tools.trim(), example.command))?;
        check(&example, &printed)?;
    }
    assert!(printed.contains(r#""value": "aGVsbG8=""#), "{printed}");
    Ok(())
}

#[suite::slow]
#[test]
fn the_guide_to_the_change_feed_works_on_the_default_cluster() -> Result<()> {
    let cluster = default_cluster()?;
    for Example { command, output } in read("docs/get-started/watch.md")? {
        run(&cluster, "thermoctl put orders/1 open")?;
        let mut watch = start(&cluster, &command)?;
        watch.until_it_prints("open")?;
        run(&cluster, "thermoctl put orders/1 paid; redis-cli DEL orders/1")?;
        watch.until_it_prints("DELETE")?;
        watch.process.signal(Signal::INT)?;
        watch.exits(130, &[&output.join("\n"), "--resume"])?;
    }
    Ok(())
}

#[suite::slow]
#[test]
fn the_guide_to_imports_works_on_the_default_cluster() -> Result<()> {
    const FILES: &str = r#"
        printf 'key,value\nlogs/1,started\n' >records.csv
        echo '{"key": "greeting", "value": "hello"}' | gzip >records.jsonl.gz
        printf 'id,name\n7,lamp\n' >products.csv
    "#;
    let (cluster, valkey, directory) = (default_cluster()?, Valkey::start()?, tempfile::tempdir()?);
    let run_there = |command: &str| run(&cluster, &format!("cd '{}'\n{command}", directory.path().display()));
    let mut source = Connection::open(valkey.address)?;
    // The file and the server hold different keys.
    let cli = format!("command redis-cli -e -p {}", valkey.address.port());
    run_there(&format!("{FILES}{cli} CONFIG SET repl-diskless-sync-delay 0; {cli} SET saved 1; {cli} --rdb dump.rdb"))?;
    run_there(&format!("{cli} RENAME saved served"))?;

    for example in read("docs/get-started/import.md")? {
        let command = example.command.replace("cache:6379", &valkey.address.to_string());
        let printed = if command.contains("--follow") {
            assert_eq!(run(&cluster, "redis-cli EXISTS logs/1 greeting 7 saved served")?, "(integer) 5\n");
            // A cutover counts the keys of the earlier imports as a difference.
            run(&cluster, "redis-cli FLUSHALL")?;
            let mut follower = start(&cluster, &command)?;
            follower.catch_up(&mut source)?;
            follower.process.signal(Signal::INT)?;
            follower.exits(0, &[])?
        } else {
            run_there(&command)?
        };
        check(&example, &printed)?;
    }
    assert_eq!(run_there("cat logs.csv")?.lines().collect::<Vec<_>>(), ["key,value", "logs/1,started"]);
    assert_eq!(run(&cluster, "redis-cli KEYS '*'")?, "1) \"served\"\n");
    Ok(())
}
