//! One session of `thermoctl -o json` against a local cluster. It provokes every exit code, and scrapes a node.
//!
//! The command lines are the subjects of the recorded facts. Add lines freely, but leave the existing ones as they are.

use std::{
    fs::{self, File},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io::Write,
    process::{Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_harness::{Process, Signal, scrape};

use super::{
    cluster::Cluster,
    process::{exit, result},
};
use crate::{Build, Outline, extract};

const METRIC_PREFIX: &str = "thermocline_";

pub fn outline(build: &Build, expected: &Outline) -> Result<Outline> {
    let mut cluster = Cluster::new(build, expected)?;
    without_a_cluster(&mut cluster)?;
    let node = start(&mut cluster)?;
    let metrics = expected.filtered(|fact| fact.subject.starts_with(METRIC_PREFIX));
    cluster.collect(&metrics, || Ok(extract::metrics::outline(&scrape(node.http.parse()?)?)))?;
    records(&mut cluster)?;
    transfers(&mut cluster)?;
    inspection(&mut cluster)?;
    tier_moves(&mut cluster, &node)?;
    expiry_and_range_deletes(&mut cluster)?;
    objects(&mut cluster)?;
    backups(&mut cluster)?;
    maintenance(&mut cluster)?;
    drain(&mut cluster)?;
    stop(&mut cluster)?;
    Ok(std::mem::take(&mut cluster.seen))
}

pub fn demo(build: &Build) -> Result<Outline> {
    let nothing = Outline::default();
    let mut cluster = Cluster::new(build, &nothing)?;
    // Data that compresses well would fit the fastest tier, and the summary would list no tier moves.
    let noise = |seed: (u32, u32)| format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(seed));
    let record = |number| (0..64).map(|word| noise((number, word))).collect::<String>() + "\n";
    let records: String = (0..2000).map(record).collect();
    fs::write(cluster.path("data.txt"), records)?;
    let mut command = cluster
        .command(&format!("demo --data data.txt --seconds 20 --seed 1 --address {}", cluster.local.site.address))?;
    cluster.run_as("demo", command.arg("-f").arg(build.sources.join("examples/make-run")))?;
    Ok(std::mem::take(&mut cluster.seen))
}

/// The addresses of a node, as `local up` prints them.
#[derive(serde::Deserialize)]
struct Node {
    kv: String,
    admin: String,
    http: String,
}

fn run_all(cluster: &mut Cluster<'_>, lines: &[&str]) -> Result<()> {
    lines.iter().try_for_each(|line| cluster.run(line).map(drop))
}

fn read_all(cluster: &mut Cluster<'_>, lines: &[&str]) -> Result<()> {
    lines.iter().try_for_each(|line| cluster.read(line))
}

fn without_a_cluster(cluster: &mut Cluster<'_>) -> Result<()> {
    run_all(
        cluster,
        &[
            "no-such-command",
            "get key-without-a-cluster",
            "validate -f cluster.yaml",
            "validate -f invalid.yaml",
            "validate -f missing.yaml",
            "simulate --nodes 6 --shards 12 --hours 2 --failures 1 --first-node",
            "simulate --nodes 3 --shards 1 --hours 1 --plot missing/plot.svg",
        ],
    )
}

fn start(cluster: &mut Cluster<'_>) -> Result<Node> {
    let mut command = cluster.command(&format!("local up -f cluster.yaml --address {}", cluster.local.site.address))?;
    let output = cluster.run_as("local up", &mut command)?;
    ensure!(output.status.success(), "`local up` failed");
    let started: Value = serde_json::from_slice(&output.stdout)?;
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    cluster.wait_for("get storagecluster demo", |object| any(&object["status"]["conditions"], is_ready))?;
    serde_json::from_value(started["nodes"][0].clone()).context("reading the addresses that `local up` printed")
}

fn any(array: &Value, condition: impl Fn(&Value) -> bool) -> bool {
    array.as_array().into_iter().flatten().any(condition)
}

fn records(cluster: &mut Cluster<'_>) -> Result<()> {
    run_all(
        cluster,
        &[
            "put greeting hello",
            "put greeting again --if-absent",
            "put --base64 /w== /w==",
            "get greeting",
            "get --base64 /w==",
            "get missing",
            "scan",
            "scan --keys-only",
            "put doomed value",
            "del doomed --if-version 1",
            "del doomed",
        ],
    )?;
    let mut command = cluster.command("put unreported value")?;
    cluster.run_as("put to a full standard output", command.stdout(File::options().write(true).open("/dev/full")?))?;
    Ok(())
}

fn transfers(cluster: &mut Cluster<'_>) -> Result<()> {
    run_all(
        cluster,
        &[
            "import records.jsonl",
            "import broken.jsonl",
            "export",
            "export exported.jsonl",
            "export exported.jsonl --prefix logs/",
            "bench ycsb-a --records 20 --operations 100 --workers 2 --seed 1 --rate 1000",
        ],
    )?;
    let mut import = Process::spawn(cluster.command("import --batch 1")?.stdin(Stdio::piped()).stdout(Stdio::null()))?;
    let mut input = import.stdin.take().context("the import has no standard input")?;
    writeln!(input, r#"{{"key": "streamed", "value": "1"}}"#)?;
    cluster.wait_for("get streamed", |_| true)?;
    cluster.seen.merge(exit("import until SIGINT", import.stop(Signal::INT)?));
    Ok(())
}

fn inspection(cluster: &mut Cluster<'_>) -> Result<()> {
    // Reads are sampled, so one read may not make a key hot.
    let mut reader = cluster.command("get greeting")?;
    cluster.wait_for("heat", |heat| reader.output().is_ok() && any(&heat["keys"], |key| key["key"] == "greeting"))?;
    read_all(cluster, &["heat", "explain greeting", "tiers", "shards", "local status", "top"])
}

fn tier_moves(cluster: &mut Cluster<'_>, node: &Node) -> Result<()> {
    run_all(cluster, &["move --prefix logs/ --to cold", "move --prefix logs/ --to missing"])?;
    read_all(cluster, &["moves", "moves --cancel main-0/1", "policy show"])?;
    let moves = cluster.wait_for("moves", |moves| moves[0]["node"] == "main-0")?;
    let line = format!("moves --cancel main-0/{}", moves[0]["id"]);
    cluster.run_as("moves --cancel", &mut cluster.command(&line)?)?;
    run_all(cluster, &["policy pause", "policy resume", "policy set -f policy.yaml"])?;
    let admin_port = node.admin.rsplit(':').next().unwrap_or_default();
    let line = format!("policy set -f policy.yaml --endpoints {}:{admin_port}", node.kv);
    // The controller may set a newer generation at the same time.
    cluster.read_as("policy set --endpoints", &mut cluster.command(&line)?)
}

fn expiry_and_range_deletes(cluster: &mut Cluster<'_>) -> Result<()> {
    run_all(
        cluster,
        &[
            "put session/1 alice --ttl 1h",
            "get session/1",
            "watch --prefix session/ --snapshot --once",
            "expire session/1 --ttl 2h",
            "expire session/1 --at 2999-01-01T00:00:00Z",
            "expire session/1 --never",
            "expire missing --ttl 1h",
            "del --prefix session/",
        ],
    )?;
    cluster.read("stats")
}

/// The repository's URL differs from run to run, so the cases leave it out.
fn backups(cluster: &mut Cluster<'_>) -> Result<()> {
    let url = format!("file://{}", cluster.path("backups").display());
    for case in [
        "backup URL --name first",
        "backup URL --list",
        "backup URL --verify",
        "backup URL --name missing --verify",
        "restore URL --name first",
        "del --all",
        "restore URL",
        "verify URL",
        "restore URL --prefix logs/ --as copy/",
        "restore URL --prefix logs/ --replace",
        "restore URL --prefix logs/ --replace --yes",
        "restore URL --at 2020-01-01T00:00:00Z",
        "backup URL --name first --delete",
    ] {
        cluster.run_as(case, &mut cluster.command(&case.replace("URL", &url))?)?;
    }
    Ok(())
}

fn maintenance(cluster: &mut Cluster<'_>) -> Result<()> {
    read_all(cluster, &["scrub", "scrub --status", "clocks", "clocks reset", "recover", "export --consistent"])
}

fn objects(cluster: &mut Cluster<'_>) -> Result<()> {
    cluster.run("apply -f migration.yaml")?;
    cluster.wait_for("get migration archive", |migration| migration["status"]["phase"] == "Completed")?;
    read_all(
        cluster,
        &[
            "get storageclusters",
            "get storagetier hot",
            "get storagepool main",
            "get migrationpolicy policy",
            "get migration archive",
            "get storagetier missing",
            "describe storagenode main-0",
        ],
    )?;
    run_all(cluster, &["delete migration archive", "delete migration missing", "delete storagepool main"])
}

/// `drain` has no timeout of its own, and the cluster must be stopped even if it hangs.
fn drain(cluster: &mut Cluster<'_>) -> Result<()> {
    const LINE: &str = "drain main-2";
    let printed = cluster.path("drain.json");
    let status = Process::spawn(cluster.command(LINE)?.stdout(File::create(&printed)?))?.exit_status()?;
    cluster.seen.merge(result(LINE, &Output { status, stdout: fs::read(printed)?, stderr: Vec::new() }));
    Ok(())
}

fn stop(cluster: &mut Cluster<'_>) -> Result<()> {
    run_all(
        cluster,
        &[
            "local down",
            "get greeting --timeout 200ms",
            "drain main-0 --no-wait",
            "drain main-0 --cancel",
            "drain missing",
            "local down --destroy",
            "local down --destroy --yes",
        ],
    )
}
