//! The operator against a mock API server: its metrics and exit codes.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_harness::{Process, Signal, Site, scrape, until};

use super::{
    api_server::{Objects, serve},
    files::{crd_directory, find, yaml},
    input,
    process::{TIMEOUT, collect, exit},
};
use crate::{Build, Outline, extract};

/// Only the leader exports the metrics of clusters.
const LEADER_ONLY: &str = "thermocline_cluster_";

pub fn outline(build: &Build, expected: &Outline) -> Result<Outline> {
    let directory = tempfile::tempdir()?;
    let http = SocketAddr::from((Site::free(directory.path())?.address, 8080));
    let definitions = find(&crd_directory(build), "yaml")?.iter().map(|file| yaml(file)).collect::<Result<_>>()?;
    let resources = serde_json::from_value(yaml(&input("operator.yaml"))?)?;
    let with_crds = serve(Objects { definitions, resources })?;
    let without_crds = serve(Objects { definitions: Vec::new(), resources: Vec::new() })?;
    let start = |server, flags: &[&str]| {
        Process::spawn(command(build, directory.path(), server)?.args(["--http", &http.to_string()]).args(flags))
    };

    let mut operator = start(with_crds, &[])?;
    until("the operator leads", || {
        ensure!(operator.try_wait()?.is_none(), "the operator exited");
        ensure!(scrape(http)?.contains(LEADER_ONLY), "it has no metrics of clusters");
        Ok(())
    })?;
    let metrics = expected.filtered(|fact| fact.aspect != "exit");
    let mut outline = collect(&metrics, Instant::now() + TIMEOUT, || Ok(extract::metrics::outline(&scrape(http)?)))?;
    outline.merge(exit("SIGTERM", operator.stop(Signal::TERM)?));

    for (case, server, flag) in [
        ("--check", with_crds, "--check"),
        ("--check without CRDs", without_crds, "--check"),
        ("unknown flag", with_crds, "--no-such-flag"),
    ] {
        outline.merge(exit(case, start(server, &[flag])?.exit_status()?));
    }
    Ok(outline)
}

fn command(build: &Build, directory: &Path, server: SocketAddr) -> Result<Command> {
    let kubeconfig = directory.join("kubeconfig");
    let settings = json!({
        "current-context": "mock",
        "contexts": [{"name": "mock", "context": {"cluster": "mock"}}],
        "clusters": [{"name": "mock", "cluster": {"server": format!("http://{server}")}}],
    });
    fs::write(&kubeconfig, settings.to_string())?;
    let mut command = build.command("thermocline-operator")?;
    command.env("KUBECONFIG", kubeconfig).args(["--identity", "test", "--log", "error"]).stderr(Stdio::null());
    Ok(command)
}
