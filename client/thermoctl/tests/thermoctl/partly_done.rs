//! What the binary says and does where it is interrupted, or where it can do a part of what it was asked.

use std::{process::Stdio, sync::Arc, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use thermocline_client::NodeEndpoint;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, Command},
    sync::Notify,
    time::{sleep, timeout},
};
use tonic::Code;

use crate::command_line::Cluster;
use crate::scripted::{self, cluster::Cluster as Shards, node::Fault as ShardFault};
use crate::support::{Fault, Node};

/// Far beyond what anything here takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// A run of the binary that goes on, with its standard input.
struct Running {
    child: Child,
    stdin: ChildStdin,
}

#[derive(Debug)]
struct Ended {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Cluster {
    fn begin(&self, arguments: &[&str]) -> Running {
        Running::begin(&self.endpoints, arguments)
    }

    async fn fed(&self, arguments: &[&str], input: &str) -> Ended {
        Running::begin(&self.endpoints, arguments).fed(input).await
    }

    /// Waits until the node was called so.
    async fn called(&self, call: &str) {
        until(|| self.node.calls().contains(&call)).await;
    }
}

async fn until(so: impl Fn() -> bool) {
    let comes = async {
        while !so() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, comes).await.unwrap();
}

/// The state folder of a fleet with these nodes, by name and addresses, and without objects.
fn home(nodes: &[(&str, &str, &str)]) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("objects")).unwrap();
    let entry =
        |(name, kv, admin): &(&str, &str, &str)| format!("  - {{name: {name}, kv: \"{kv}\", admin: \"{admin}\"}}\n");
    let nodes: String = nodes.iter().map(entry).collect();
    std::fs::write(home.path().join("endpoints.yaml"), format!("nodes:\n{nodes}")).unwrap();
    home
}

impl Running {
    fn begin(endpoints: &str, arguments: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_thermoctl"))
            .args(["--endpoints", endpoints])
            .args(arguments)
            .env_remove("THERMOCLINE_HOME")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let stdin = child.stdin.take().unwrap();
        Self { child, stdin }
    }

    async fn fed(mut self, input: &str) -> Ended {
        self.stdin.write_all(input.as_bytes()).await.unwrap();
        let Self { child, stdin } = self;
        drop(stdin);
        ended(child).await
    }

    /// Asks it again and again until it has ended.
    async fn interrupted_to_its_end(mut self) -> Ended {
        let ended_by_itself = async {
            while self.child.try_wait().unwrap().is_none() {
                self.interrupt();
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(PATIENCE, ended_by_itself).await.expect("it waits for the call");
        let Self { child, stdin } = self;
        let ended = ended(child).await;
        drop(stdin);
        ended
    }

    /// Waits until Ctrl-C is no longer the end of it at once.
    async fn listens_to_ctrl_c(&self) {
        let status = format!("/proc/{}/status", self.child.id().unwrap());
        let caught = || {
            let status = std::fs::read_to_string(&status).unwrap();
            let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap().trim();
            u64::from_str_radix(mask, 16).unwrap() & (1 << (Signal::INT.as_raw() - 1)) != 0
        };
        let listens = async {
            while !caught() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(PATIENCE, listens).await.unwrap();
    }

    fn interrupt(&self) {
        interrupt(&self.child);
    }
}

fn interrupt(child: &Child) {
    let id = i32::try_from(child.id().unwrap()).unwrap();
    kill_process(Pid::from_raw(id).unwrap(), Signal::INT).unwrap();
}

/// Runs it to its end, without a cluster that is named for it.
async fn run(arguments: &[&str]) -> Ended {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thermoctl"));
    command.args(arguments).env_remove("THERMOCLINE_HOME").stdin(Stdio::null());
    ended(command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()).await
}

async fn ended(child: Child) -> Ended {
    let output = timeout(PATIENCE, child.wait_with_output()).await.expect("it does not end").unwrap();
    Ended {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[tokio::test]
async fn an_import_that_waits_for_its_input_is_ended_by_ctrl_c() {
    // A pipe has a path too, as the shell gives a process substitution one.
    for file in ["-", "/dev/stdin"] {
        let cluster = Cluster::start().await;
        let mut running = cluster.begin(&["import", file, "--batch", "1"]);
        running.stdin.write_all(b"{\"key\":\"a\",\"value\":\"1\"}\n").await.unwrap();
        cluster.called("write").await;
        running.interrupt();
        let Running { child, stdin } = running;
        let ended = ended(child).await;
        drop(stdin);
        assert_eq!(ended.code, Some(130), "{ended:?}");
        assert!(ended.stderr.contains("interrupted after writing 1 record;"), "{ended:?}");
        assert!(ended.stderr.contains("--progress-file"), "none is kept beside it: {ended:?}");
    }
}

#[tokio::test]
async fn an_import_from_a_named_pipe_that_nobody_writes_to_is_ended_by_ctrl_c() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    for name in ["records.jsonl", "records.csv"] {
        let pipe = folder.path().join(name);
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let running = cluster.begin(&["import", pipe.to_str().unwrap()]);
        running.listens_to_ctrl_c().await;
        running.interrupt();
        let ended = ended(running.child).await;
        assert_eq!(ended.code, Some(130), "{ended:?}");
        assert!(ended.stderr.contains("interrupted after writing 0 records"), "{ended:?}");
    }
}

#[tokio::test]
async fn an_import_that_is_interrupted_while_its_last_records_are_written_tells_both() {
    let cluster = Cluster::start().await;
    let answer = Arc::new(Notify::new());
    cluster.node.fault(Fault::DoAndWait(Arc::clone(&answer)));
    let mut running = cluster.begin(&["import"]);
    running.stdin.write_all(b"{\"key\":\"a\",\"value\":\"1\"}\n").await.unwrap();
    let Running { mut child, stdin } = running;
    drop(stdin);
    cluster.called("write").await;
    interrupt(&child);
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
    let first = timeout(PATIENCE, said.next_line()).await.unwrap().unwrap();
    assert!(first.unwrap().contains("Ctrl-C again"));
    answer.notify_one();
    let ended = ended(child).await;
    assert_eq!(ended.code, Some(130), "it was asked to end: {ended:?}");
    assert!(ended.stdout.contains("1 record imported"), "and has come to its end: {ended:?}");
}

#[tokio::test]
async fn a_second_ctrl_c_does_not_wait_for_what_is_under_way() {
    let cluster = Cluster::start().await;
    cluster.node.fault(Fault::DoAndHang);
    let mut running = cluster.begin(&["--timeout", "10m", "import", "--batch", "1"]);
    running.stdin.write_all(b"{\"key\":\"a\",\"value\":\"1\"}\n").await.unwrap();
    cluster.called("write").await;
    let ended = running.interrupted_to_its_end().await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.stderr.contains("may or may not have been written"), "{ended:?}");
}

#[tokio::test]
async fn a_second_ctrl_c_of_a_bench_says_what_it_leaves_and_the_first_that_it_would() {
    let cluster = Cluster::start().await;
    cluster.node.fault(Fault::DoAndHang);
    let running = cluster.begin(&["--timeout", "10m", "bench", "uniform", "--records", "50", "--duration", "10m"]);
    cluster.called("write").await;
    let ended = running.interrupted_to_its_end().await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    let said: Vec<&str> = ended.stderr.lines().collect();
    assert_eq!(
        said,
        [
            "deleting the loaded records; press Ctrl-C again to leave them",
            "up to 50 records of this run remain in the cluster"
        ]
    );
    assert!(!cluster.node.state.lock().unwrap().records.is_empty());
}

#[tokio::test]
async fn an_export_that_is_interrupted_says_how_far_it_came_and_is_gone_on_with() {
    let shards = Shards::halves().await;
    let endpoints = scripted::endpoints_argument(&shards);
    let run = async |arguments: &[&str]| Running::begin(&endpoints, arguments).fed("").await;
    for key in ["a", "z"] {
        assert_eq!(run(&["put", key, "1"]).await.code, Some(0));
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("out.jsonl");
    let path = file.to_str().unwrap();
    shards.node(2).always(ShardFault::Hang);
    let running = Running::begin(&endpoints, &["--timeout", "10m", "export", path]);
    until(|| shards.node(2).arrived().iter().any(|arrived| arrived.call == "scan")).await;
    running.interrupt();
    let ended = ended(running.child).await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.stderr.contains("interrupted after writing 1 record; pass --resume to continue"), "{ended:?}");
    shards.node(2).state.lock().unwrap().always = None;
    assert_eq!(run(&["export", path, "--resume"]).await.code, Some(0));
    assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 2);
}

#[tokio::test]
async fn who_asks_every_node_is_told_what_the_others_say_where_one_is_silent() {
    let shards = Shards::halves().await;
    let admins = [Node::start("low").await, Node::start("high").await];
    admins[1].state.lock().unwrap().silent = true;
    let [low, high] = admins.each_ref().map(|node| node.endpoint.admin.as_str());
    let home = home(&[("low", &shards.node(1).address, low), ("high", &shards.node(2).address, high)]);
    let named = format!("--home={}", home.path().display());
    for (command, shown) in
        [(&["tiers"][..], ""), (&["moves"], "low/7"), (&["heat"], "low"), (&["policy", "show"], "low")]
    {
        let ran = run(&[&[&named, "--timeout", "1s"], command].concat()).await;
        assert_eq!(ran.code, Some(5), "{command:?}: {ran:?}");
        assert!(ran.stdout.contains(shown) && ran.stderr.contains("no response from high"), "{command:?}: {ran:?}");
    }
}

#[tokio::test]
async fn without_a_policy_it_is_told_that_the_defaults_are_in_force() {
    let cluster = Cluster::start().await;
    let NodeEndpoint { kv, admin, .. } = &cluster.node.endpoint;
    let home = home(&[("alone", kv, admin)]);
    let ran = run(&["--home", home.path().to_str().unwrap(), "policy", "show"]).await;
    assert!(ran.code == Some(0) && ran.stdout.contains("the defaults are in effect"), "{ran:?}");
    let direct = cluster.fed(&["policy", "show"], "").await;
    assert!(direct.code == Some(0) && !direct.stdout.contains("defaults"), "nodes do not tell it: {direct:?}");
}

#[tokio::test]
async fn a_bench_that_is_interrupted_says_so_and_removes_what_it_wrote() {
    let cluster = Cluster::start().await;
    let running = cluster.begin(&["bench", "uniform", "--records", "50", "--duration", "10m", "--workers", "2"]);
    cluster.called("get").await;
    running.interrupt();
    let ended = ended(running.child).await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.stdout.contains("operations in"), "what was measured is told: {ended:?}");
    assert!(cluster.node.state.lock().unwrap().records.is_empty());
}

#[tokio::test]
async fn a_bench_with_an_operation_that_failed_has_failed() {
    let cluster = Cluster::start().await;
    cluster.node.fault(Fault::Refuse(Code::FailedPrecondition));
    let bench = ["bench", "uniform", "--records", "50", "--operations", "50", "--skip-load", "--workers", "1"];
    let ran = cluster.fed(&bench, "").await;
    assert!(ran.code == Some(1) && ran.stdout.contains("first failure"), "{ran:?}");
}

#[tokio::test]
async fn an_import_does_not_send_again_what_may_have_been_written() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("records.jsonl");
    std::fs::write(&file, "{\"key\":\"a\",\"value\":\"1\"}\n").unwrap();
    let path = file.to_str().unwrap();
    cluster.node.fault(Fault::DoAndFail(Code::Unavailable));
    let ran = cluster.fed(&["import", path], "").await;
    assert_eq!(ran.code, Some(6), "{ran:?}");
    assert!(ran.stderr.contains("may or may not") && ran.stderr.contains("--resume"), "{ran:?}");
    assert_eq!(cluster.node.calls(), ["write"], "another client may have written since");
    let resumed = cluster.fed(&["import", path, "--resume"], "").await;
    assert_eq!(resumed.code, Some(0), "{resumed:?}");
}

#[tokio::test]
async fn an_import_sends_again_what_was_certainly_not_written_and_nothing_else() {
    let shards = Shards::halves().await;
    // What was one batch as it was sent belongs to two shards when it arrives.
    shards.node(2).fault(ShardFault::Meanwhile(|world| world.split(2, "y", 3)));
    let records: String = ["a", "x", "z"].map(|key| format!("{{\"key\":\"{key}\",\"value\":\"1\"}}\n")).concat();
    let ran = Running::begin(&scripted::endpoints_argument(&shards), &["import"]).fed(&records).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(shards.node(1).arrived().len(), 1, "its part was written at once");
    assert_eq!(shards.node(2).arrived().len(), 4, "refused routed and unrouted, and written in two parts");
    assert_eq!(shards.applied(), 3);
}

#[tokio::test]
async fn an_import_goes_on_once_a_node_that_was_busy_takes_work_again() {
    let cluster = Cluster::start().await;
    // More than the client tries by itself.
    for _ in 0..8 {
        cluster.node.fault(Fault::Refuse(Code::ResourceExhausted));
    }
    let ran = cluster.fed(&["import"], "{\"key\":\"a\",\"value\":\"1\"}\n").await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(cluster.node.calls().len(), 9);
}

#[tokio::test]
async fn deletions_are_told_in_one_document_and_those_before_a_failure_too() {
    let shards = Shards::halves().await;
    let endpoints = scripted::endpoints_argument(&shards);
    let del = async |keys: &[&str]| Running::begin(&endpoints, &[&["del", "-o", "json"], keys].concat()).fed("").await;
    let ran = del(&["a", "z"]).await;
    let told: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, &told[0]["key"], &told[1]["key"]), (Some(0), &"a".into(), &"z".into()));
    assert!(told[0]["version"].is_u64());

    shards.node(2).fault(ShardFault::Refuse(Code::FailedPrecondition));
    let partly = del(&["a", "z", "b"]).await;
    assert_eq!(partly.code, Some(7), "not \"nothing was changed\": {partly:?}");
    assert!(partly.stderr.contains("\"a\" was deleted") && !partly.stderr.contains("\"b\""), "{partly:?}");
    let told: Vec<serde_json::Value> = serde_json::from_str(&partly.stdout).unwrap();
    assert_eq!(told.len(), 1);

    shards.node(1).fault(ShardFault::Refuse(Code::FailedPrecondition));
    let nothing = del(&["a"]).await;
    assert_eq!((nothing.code, nothing.stdout.as_str()), (Some(1), ""));
}

#[tokio::test]
async fn a_move_that_is_cancelled_is_told_in_the_form_asked_for() {
    let cluster = Cluster::start().await;
    let reference = format!("{}/3", cluster.node.endpoint.kv);
    let ran = cluster.fed(&["moves", "--cancel", &reference, "-o", "json"], "").await;
    let told: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, &told["move"], &told["state"]), (Some(0), &reference.into(), &"cancelled".into()));
}
