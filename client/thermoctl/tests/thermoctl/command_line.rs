//! The binary as a person or a script runs it, against nodes on loopback.

use std::{fs, path::Path, process::Stdio};

use tokio::{io::AsyncWriteExt, process::Command};
use tonic::Code;

use crate::scripted::{self, cluster::Cluster as Shards};
use crate::support::{self, Fault, Node};

const THERMOCTL: &str = env!("CARGO_BIN_EXE_thermoctl");

/// What a run of the binary left.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

/// One node that stands alone.
pub struct Cluster {
    pub node: Node,
    pub endpoints: String,
}

impl Cluster {
    pub async fn start() -> Self {
        let node = Node::start("alone").await;
        let endpoints = support::endpoints_argument(&node);
        Self { node, endpoints }
    }

    pub async fn run(&self, arguments: &[&str]) -> Ran {
        run_at(&self.endpoints, arguments, "").await
    }
}

async fn run_at(endpoints: &str, arguments: &[&str], input: &str) -> Ran {
    run(THERMOCTL.as_ref(), &[&["--endpoints", endpoints], arguments].concat(), input).await
}

async fn run(program: &Path, arguments: &[&str], input: &str) -> Ran {
    let mut child = Command::new(program)
        .args(arguments)
        .env_remove("THERMOCLINE_HOME")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).await.unwrap();
    drop(stdin);
    let output = child.wait_with_output().await.unwrap();
    Ran {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[tokio::test]
async fn records_are_written_read_and_deleted() {
    let cluster = Cluster::start().await;
    assert_eq!(cluster.run(&["put", "a", "one"]).await.code, 0);
    assert_eq!(cluster.run(&["put", "z", "-"]).await.code, 0, "an empty value from standard input");
    let read = cluster.run(&["get", "a"]).await;
    assert_eq!((read.code, read.stdout.as_str()), (0, "one\n"));
    let raw = cluster.run(&["get", "a", "--raw"]).await;
    assert_eq!(raw.stdout, "one");
    let json = cluster.run(&["get", "a", "-o", "json"]).await;
    let record: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!((&record["key"], &record["value"]), (&"a".into(), &"one".into()));
    assert_eq!(cluster.run(&["del", "a", "z"]).await.code, 0);
    assert_eq!(cluster.run(&["get", "a"]).await.code, 3);
}

#[tokio::test]
async fn failures_have_their_exit_codes_and_say_what_to_do() {
    let cluster = Cluster::start().await;
    let missing = cluster.run(&["get", "none"]).await;
    assert_eq!((missing.code, missing.stdout.as_str()), (3, ""));
    assert!(missing.stderr.contains("does not exist"), "{missing:?}");

    cluster.run(&["put", "a", "1"]).await;
    let condition = cluster.run(&["put", "a", "2", "--if-absent"]).await;
    assert_eq!(condition.code, 4, "{condition:?}");
    assert!(condition.stderr.contains("the key \"a\" already exists, with version"), "{condition:?}");
    let gone = cluster.run(&["del", "none", "--if-version", "3"]).await;
    assert!(gone.code == 4 && gone.stderr.contains("the key \"none\" does not exist"), "{gone:?}");

    let no_file = cluster.run(&["import", "/nonexistent"]).await;
    assert!(no_file.code == 2 && no_file.stderr.contains("/nonexistent"), "{no_file:?}");

    let usage = cluster.run(&["scan", "--start", "b", "--end", "a"]).await;
    assert_eq!(usage.code, 2, "{usage:?}");

    cluster.node.fault(Fault::DoAndFail(Code::Unavailable));
    let unknown = cluster.run(&["put", "a", "3"]).await;
    assert_eq!(unknown.code, 7, "{unknown:?}");
    assert!(unknown.stderr.contains("may or may not"), "{unknown:?}");

    let nobody = run(THERMOCTL.as_ref(), &["--endpoints", "127.0.0.1:1:1", "--timeout", "2s", "get", "a"], "").await;
    assert_eq!(nobody.code, 5, "{nobody:?}");

    let stopped = tempfile::tempdir().unwrap();
    let file = "{nodes: [{name: gone, kv: \"127.0.0.1:1\", admin: \"127.0.0.1:1\"}]}";
    fs::write(stopped.path().join("endpoints.yaml"), file).unwrap();
    let home = stopped.path().to_str().unwrap();
    let stopped = run(THERMOCTL.as_ref(), &["--home", home, "--timeout", "2s", "tiers"], "").await;
    assert!(stopped.code == 5 && stopped.stderr.contains("thermoctl local up"), "{stopped:?}");
    for timeout in ["abc", "10", "0s"] {
        let wrong = cluster.run(&["--timeout", timeout, "get", "a"]).await;
        assert!(wrong.code == 2 && wrong.stderr.contains("such as 500ms"), "{wrong:?}");
    }

    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().to_str().unwrap();
    let no_cluster = run(THERMOCTL.as_ref(), &["--home", home, "get", "a"], "").await;
    assert_eq!(no_cluster.code, 2);
    assert!(no_cluster.stderr.contains("thermoctl local up"), "{no_cluster:?}");

    let no_terminal = cluster.run(&["top"]).await;
    assert_eq!(no_terminal.code, 2, "{no_terminal:?}");
}

#[tokio::test]
async fn an_argument_that_is_no_text_is_told_how_bytes_are_given() {
    let bytes = std::os::unix::ffi::OsStrExt::from_bytes(b"\xff");
    let output = Command::new(THERMOCTL).arg("get").arg::<&std::ffi::OsStr>(bytes).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && said.contains("--base64"), "{said}");
}

#[tokio::test]
async fn an_export_that_its_format_cannot_hold_leaves_no_file() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "a", "text"]).await;
    cluster.run(&["put", "Yg==", "/w==", "--base64"]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("out.csv");
    let path = file.to_str().unwrap();
    let refused = cluster.run(&["export", path]).await;
    assert!(refused.code == 2 && refused.stderr.contains("--base64"), "{refused:?}");
    assert!(!file.exists(), "it could not be gone on with");
    assert_eq!(cluster.run(&["export", path, "--base64"]).await.code, 0, "and is not in the way of the next");
}

#[tokio::test]
async fn missing_manifests_are_a_usage_error_that_names_them() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing.yaml");
    for command in ["apply", "validate"] {
        let ran = run(THERMOCTL.as_ref(), &[command, "-f", missing.to_str().unwrap()], "").await;
        assert!(ran.code == 2 && ran.stderr.contains("does not exist"), "{ran:?}");
    }
    let mut demo = Command::new(THERMOCTL);
    let demo = demo.args(["demo", "-f", "no-such-directory"]).current_dir(folder.path()).output().await.unwrap();
    let said = String::from_utf8_lossy(&demo.stderr);
    assert!(demo.status.code() == Some(2) && said.contains("no-such-directory"), "{said}");
}

#[tokio::test]
async fn a_home_with_a_routing_file_names_the_nodes() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let node = &cluster.node.endpoint;
    let file = format!("{{cluster: demo, nodes: [{{name: alone, kv: \"{}\", admin: \"{}\"}}]}}", node.kv, node.admin);
    fs::write(folder.path().join("endpoints.yaml"), file).unwrap();
    let home = folder.path().to_str().unwrap();
    assert_eq!(run(THERMOCTL.as_ref(), &["put", "a", "1", "--home", home], "").await.code, 0);
    assert_eq!(cluster.run(&["get", "a"]).await.stdout, "1\n");
}

#[tokio::test]
async fn a_torn_import_names_the_line_and_is_resumed_once_corrected() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("records.jsonl");
    let path = file.to_str().unwrap();
    let line = |number: u32| format!("{{\"key\":\"k{number:02}\",\"value\":\"{number}\"}}\n");
    let whole: String = (1..=9).map(line).collect();
    fs::write(&file, format!("{whole}{{\"key\":\"k1")).unwrap();

    let torn = cluster.run(&["import", path, "--prefix", "p/", "--batch", "4"]).await;
    assert_eq!(torn.code, 6, "{torn:?}");
    assert!(torn.stderr.contains("line 10") && torn.stderr.contains("--resume"), "{torn:?}");
    assert_eq!(
        cluster.run(&["import", path, "--prefix", "p/"]).await.code,
        2,
        "an unfinished import is not begun anew"
    );

    fs::write(&file, format!("{whole}{}", line(10))).unwrap();
    let before = cluster.node.calls().len();
    let resumed = cluster.run(&["import", path, "--prefix", "p/", "--resume", "-o", "json"]).await;
    assert_eq!(resumed.code, 0, "{resumed:?}");
    let summary: serde_json::Value = serde_json::from_str(&resumed.stdout).unwrap();
    assert_eq!(summary["records"], 10);
    assert_eq!(cluster.node.calls().len() - before, 1, "what was written is not written again");
    let scan = cluster.run(&["scan", "--prefix", "p/", "--keys-only"]).await;
    assert_eq!(scan.stdout.lines().count(), 10, "{scan:?}");
    assert_eq!(cluster.run(&["import", path, "--prefix", "p/", "--resume"]).await.code, 2, "nothing is left to resume");
}

#[tokio::test]
async fn an_export_is_imported_again_in_both_formats_and_over_two_shards() {
    let shards = Shards::halves().await;
    let endpoints = scripted::endpoints_argument(&shards);
    let run = async |arguments: &[&str]| run_at(&endpoints, arguments, "").await;
    let input = "key,value\na,\"x,\"\"y\"\"\"\nz,2\n";
    let imported = run_at(&endpoints, &["import", "--format", "csv"], input).await;
    assert_eq!(imported.code, 0, "{imported:?}");
    let csv = run(&["export", "--format", "csv"]).await;
    assert_eq!((csv.code, csv.stdout.as_str()), (0, input));

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.jsonl");
    let path = file.to_str().unwrap();
    assert_eq!(run(&["export", path]).await.code, 0);
    assert_eq!(run(&["export", path]).await.code, 2, "a file that exists is not replaced unasked");
    let exported = fs::read_to_string(&file).unwrap();
    assert_eq!(exported.lines().count(), 2);

    // Torn inside its second record, it is completed.
    fs::write(&file, &exported[..exported.len() - 5]).unwrap();
    let resumed = run(&["export", path, "--resume"]).await;
    assert_eq!(resumed.code, 0, "{resumed:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), exported);
    assert_eq!(run(&["import", path, "--prefix", "copy/"]).await.code, 0);
    assert_eq!(run(&["get", "copy/a"]).await.stdout, "x,\"y\"\n");

    // An export of some keys does not become one of all by going on behind them.
    let some = folder.path().join("some.jsonl");
    let path = some.to_str().unwrap();
    assert_eq!(run(&["export", "--prefix", "copy/", path]).await.code, 0);
    let torn = format!("{}{{\"key\"", fs::read_to_string(&some).unwrap());
    fs::write(&some, &torn).unwrap();
    let of_all = run(&["export", path, "--resume"]).await;
    assert!(of_all.code == 2 && of_all.stderr.contains("\"a\" sorts before it"), "{of_all:?}");
    assert_eq!(fs::read_to_string(&some).unwrap(), torn, "what is refused is not touched");
    assert_eq!(run(&["export", "--start", "copy/a", path, "--resume"]).await.code, 0);
    assert_eq!(fs::read_to_string(&some).unwrap().lines().count(), 3, "and \"z\", which follows them");
}

/// They were those of whatever fleet the machine had: the wrong one was changed.
#[tokio::test]
async fn objects_are_not_asked_of_nodes_nor_of_a_fleet_that_was_not_meant() {
    let cluster = Cluster::start().await;
    let home = tempfile::tempdir().unwrap();
    let home = home.path().to_str().unwrap();
    let down = ["local", "down", "--destroy", "--yes", "--home", home];
    for arguments in
        [&["get", "tcp"][..], &["delete", "tcp", "main"], &["drain", "main-0"], &["local", "status"], &down]
    {
        let ran = cluster.run(arguments).await;
        assert!(ran.code == 2 && ran.stderr.contains("omit --endpoints"), "{arguments:?}: {ran:?}");
    }
}

#[tokio::test]
async fn a_change_whose_answer_finds_no_place_is_told_as_made() {
    let cluster = Cluster::start().await;
    for arguments in [&["put", "a", "1"][..], &["del", "a"]] {
        let full = fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let mut command = Command::new(THERMOCTL);
        command.args(["--endpoints", &cluster.endpoints]).args(arguments);
        // Not by `output`, which would take both.
        let child = command.stdin(Stdio::null()).stdout(full).stderr(Stdio::piped()).spawn().unwrap();
        let ran = child.wait_with_output().await.unwrap();
        let said = String::from_utf8(ran.stderr).unwrap();
        assert!(ran.status.code() == Some(7) && said.contains("already done:"), "{arguments:?}: {said}");
    }
}

#[tokio::test]
async fn a_bench_loads_runs_and_prints_its_seed() {
    let cluster = Cluster::start().await;
    for workload in ["ycsb-a", "ycsb-d", "ycsb-e", "hotspot"] {
        let ran = cluster
            .run(&[
                "bench",
                workload,
                "--records",
                "200",
                "--operations",
                "150",
                "--workers",
                "4",
                "--seed",
                "5",
                "--keep",
                "-o",
                "json",
            ])
            .await;
        assert_eq!(ran.code, 0, "{workload}: {ran:?}");
        let report: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!((&report["seed"], &report["operations"], &report["errors"]), (&5.into(), &150.into(), &0.into()));
    }
    let table = cluster
        .run(&["bench", "uniform", "--records", "10", "--operations", "20", "--skip-load", "--seed", "77"])
        .await;
    assert!(table.stdout.contains("seed 77"), "{table:?}");
}

#[tokio::test]
async fn a_bench_runs_any_mix_of_reads_and_updates() {
    let cluster = Cluster::start().await;
    let bench =
        ["bench", "ycsb-e", "--records", "20", "--operations", "400", "--workers", "1", "--seed", "5", "-o", "json"];
    for (percent, expected_reads) in [("0", 0..=0), ("30", 80..=160), ("100", 400..=400)] {
        let ran = cluster.run(&[&bench[..], &["--read-percent", percent]].concat()).await;
        let report: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
        let done = |operation: &str| {
            let kind = report["kinds"].as_array().unwrap().iter().find(|kind| kind["operation"] == operation);
            kind.map_or(0, |kind| kind["operations"].as_u64().unwrap())
        };
        assert!(expected_reads.contains(&done("read")) && done("read") + done("update") == 400, "{ran:?}");
        assert_eq!(report["readPercent"].as_f64(), percent.parse().ok());
    }
    for percent in ["101", "NaN", "half"] {
        let ran = cluster.run(&["bench", "uniform", "--read-percent", percent]).await;
        assert!(ran.code == 2 && ran.stderr.contains("from 0 to 100"), "{ran:?}");
    }
}

#[tokio::test]
async fn a_bench_takes_a_binary_prefix() {
    let cluster = Cluster::start().await;
    cluster.run(&["bench", "ycsb-c", "--records", "7", "--operations", "1", "--keep", "--prefix-base64", "AP8="]).await;
    let scan = cluster.run(&["scan", "--base64", "--prefix", "AP8=", "--keys-only", "-o", "json"]).await;
    assert_eq!(scan.stdout.lines().count(), 7, "{scan:?}");
}

#[tokio::test]
async fn a_bench_removes_what_it_wrote_and_nothing_else() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "bench/mine", "1"]).await;
    let keys = async || {
        let scan = cluster.run(&["scan", "--keys-only", "-o", "json"]).await;
        scan.stdout.lines().count()
    };
    // One that inserts too.
    let bench = ["bench", "ycsb-d", "--records", "700", "--operations", "300", "--workers", "4", "--seed", "5"];
    let ran = cluster.run(&bench).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(keys().await, 1, "only what was there before");
    let ran = cluster.run(&[&bench[..], &["--keep"]].concat()).await;
    assert!(ran.code == 0 && ran.stderr.contains("records remain"), "{ran:?}");
    let kept = keys().await;
    assert!(kept > 701, "{kept}");
    let ran = cluster.run(&[&bench[..], &["--skip-load"]].concat()).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(keys().await >= kept, "records that were there already stay, those too that an earlier run had inserted");
    let none = cluster.run(&["bench", "uniform", "--duration", "0s"]).await;
    assert!(none.code == 2 && none.stderr.contains("greater than 0"), "{none:?}");
}

#[tokio::test]
async fn a_bench_whose_load_fails_half_way_removes_what_it_loaded() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "bench/mine", "1"]).await;
    cluster.node.fault(Fault::Refuse(Code::FailedPrecondition));
    let ran = cluster.run(&["bench", "uniform", "--records", "6000", "--operations", "1"]).await;
    assert!(ran.code != 0 && !ran.stderr.contains("loaded"), "{ran:?}");
    let scan = cluster.run(&["scan", "--keys-only", "-o", "json"]).await;
    assert_eq!(scan.stdout.lines().count(), 1, "only what was there before: {}", scan.stderr);
}

#[tokio::test]
async fn without_a_terminal_nothing_is_coloured_or_drawn() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "a", "1"]).await;
    for arguments in [&["tiers"][..], &["scan"], &["import", "/nonexistent"], &["export"]] {
        let ran = cluster.run(arguments).await;
        assert!(!ran.stdout.contains('\u{1b}') && !ran.stderr.contains('\u{1b}'), "{ran:?}");
    }
    let forced = cluster.run(&["tiers", "--color", "always"]).await;
    assert!(forced.stdout.contains('\u{1b}'), "{forced:?}");
}

#[tokio::test]
async fn on_a_terminal_no_color_leaves_colours_out() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "a", "1"]).await;
    for (no_color, coloured) in [("", true), ("1", false)] {
        for arguments in ["tiers", "tiers --nonsense"] {
            // The program `script` gives it a terminal of its own.
            let line = format!("{THERMOCTL} --endpoints {} {arguments}", cluster.endpoints);
            let ran = Command::new("script")
                .args(["--quiet", "--command", &line, "/dev/null"])
                .env("NO_COLOR", no_color)
                .env("TERM", "xterm-256color")
                .stdin(Stdio::null())
                .output()
                .await
                .unwrap();
            let shown = String::from_utf8_lossy(&ran.stdout);
            assert_eq!(shown.contains('\u{1b}'), coloured, "{arguments}, NO_COLOR={no_color}: {shown:?}");
        }
    }
}

#[tokio::test]
async fn as_a_plugin_it_calls_itself_as_kubectl_does() {
    let folder = tempfile::tempdir().unwrap();
    let plugin = folder.path().join("kubectl-thermocline");
    std::os::unix::fs::symlink(THERMOCTL, &plugin).unwrap();
    let help = run(&plugin, &["drain", "--help"], "").await;
    assert!(help.stdout.contains("Usage: kubectl thermocline drain"), "{help:?}");
    let script = run(&plugin, &["completion", "bash"], "").await;
    assert!(script.code == 0 && script.stdout.contains("kubectl-thermocline"), "{}", script.stdout.len());
}

#[tokio::test]
async fn manifests_are_validated_without_a_cluster() {
    let good = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}\n";
    let valid = run(THERMOCTL.as_ref(), &["validate", "-f", "-"], good).await;
    assert_eq!(valid.code, 0, "{valid:?}");
    let unknown = good.replace("version: 0.1.0", "nonsense: 1");
    let invalid = run(THERMOCTL.as_ref(), &["validate", "-f", "-"], &unknown).await;
    assert_eq!(invalid.code, 2);
    assert!(invalid.stderr.contains("nonsense"), "{invalid:?}");
}

#[tokio::test]
async fn an_ignored_durability_is_accepted_with_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("endpoints.yaml"), "").unwrap();
    std::fs::create_dir(directory.path().join("objects")).unwrap();
    let home = directory.path().to_str().unwrap();
    let cluster = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0, durability: Wal}}";
    for command in ["validate", "apply"] {
        for (durability, warnings) in [("Wal", 0), ("Sync", 1), ("Buffered", 1)] {
            let manifest = cluster.replace("Wal", durability);
            let ran = run(THERMOCTL.as_ref(), &["--home", home, command, "-f", "-", "-o", "json"], &manifest).await;
            let warning = format!("warning: StorageCluster/demo: spec.durability: {durability} has no effect");
            assert_eq!((ran.code, ran.stderr.matches(&warning).count()), (0, warnings), "{command}: {ran:?}");
        }
    }
}

#[tokio::test]
async fn every_example_is_valid_alone_and_what_it_needs_besides_is_told() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let mut judged = 0;
    for folder in ["quickstart", "make-run", "migrations"] {
        for file in std::fs::read_dir(examples.join(folder)).unwrap() {
            let file = file.unwrap().path();
            let answer = run(THERMOCTL.as_ref(), &["validate", "-f", file.to_str().unwrap()], "").await;
            assert_eq!(answer.code, 0, "{}: {answer:?}", file.display());
            let alone = file.ends_with("cluster.yaml");
            assert_eq!(answer.stderr.contains("no StorageCluster \"demo\""), !alone, "{}: {answer:?}", file.display());
            judged += 1;
        }
    }
    assert!(judged > 5, "{judged}");
    let quickstart = fs::read_to_string(examples.join("quickstart/cluster.yaml")).unwrap()
        + "\n---\n"
        + &fs::read_to_string(examples.join("load/policy.yaml")).unwrap();
    let mistyped = run(THERMOCTL.as_ref(), &["validate", "-f", "-"], &quickstart).await;
    assert!(
        mistyped.code == 2 && mistyped.stderr.contains("none exists yet"),
        "with its cluster a set is whole: {mistyped:?}"
    );
    // Two of a kind under one name are wrong whatever else there is.
    let tier = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: c, rank: 0, medium: NVMe, size: 1Gi}}\n";
    let twice = run(THERMOCTL.as_ref(), &["validate", "-f", "-"], &format!("{tier}---\n{tier}")).await;
    assert!(twice.code == 2 && twice.stderr.contains("duplicate name"), "{twice:?}");
}

#[tokio::test]
async fn a_fleet_that_exists_in_figures_alone_is_told_as_a_table_and_drawn() {
    let folder = tempfile::tempdir().unwrap();
    let plot = folder.path().join("run.svg");
    let simulate = ["simulate", "--nodes", "6", "--shards", "60", "--hours", "2", "--failures", "1"];
    let table = run(THERMOCTL.as_ref(), &[&simulate[..], &["--plot", plot.to_str().unwrap()]].concat(), "").await;
    assert_eq!(table.code, 0, "{table:?}");
    for figure in ["imbalance", "in balance after", "bytes moved", "monthly cost", "planning time", "NodeFailure"] {
        assert!(table.stdout.contains(figure), "{figure}: {}", table.stdout);
    }
    assert!(fs::read_to_string(&plot).unwrap().starts_with("<svg"));
    let json = run(THERMOCTL.as_ref(), &[&simulate[..], &["-o", "json"]].concat(), "").await;
    let told: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(told["planning"]["rounds"], 120, "one a minute");
    assert!(told["bytesMoved"].as_u64().unwrap() > 0, "a node has failed for good");
}

#[tokio::test]
async fn the_example_of_a_fleet_in_a_file_is_simulated_for_its_two_days() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/simulate/day.yaml");
    let json = run(THERMOCTL.as_ref(), &["simulate", "--file", file, "-o", "json"], "").await;
    assert_eq!(json.code, 0, "{json:?}");
    let told: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(told["planning"]["rounds"], 48 * 60, "one a minute");
    assert!(told["bytesMoved"].as_u64().unwrap() > 0, "a node fails, and two are added");
}
