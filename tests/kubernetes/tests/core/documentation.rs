//! Every command of `docs/kubernetes.md`, as it stands there, one after the other.

use std::path::Path;
use std::process::Command;

use crate::place::Place;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// What the suite has done before, or would take away from the other tests; `make e2e-full` has tests of the chart.
const LEFT_OUT: [&str; 4] = ["make image", "helm install", "helm upgrade", "helm uninstall"];

/// The lines of all blocks of commands, without their remarks.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n"));
    let lines = blocks.flat_map(str::lines).map(|line| line.split("  #").next().unwrap_or(line).trim());
    lines.filter(|line| !line.is_empty()).collect()
}

#[test]
fn every_command_of_the_page_on_kubernetes_does_what_it_says() {
    let place = Place::new("documentation");
    let folder = tempfile::tempdir().expect("a folder");
    // A person has chosen the namespace once, and has the plugin on PATH.
    let settings = folder.path().join("kubeconfig");
    std::fs::copy(std::env::var_os("KUBECONFIG").expect("a cluster is named"), &settings).expect("it is there");
    let thermoctl = Path::new(env!("CARGO_BIN_EXE_test-cluster")).with_file_name("thermoctl");
    std::os::unix::fs::symlink(thermoctl, folder.path().join("kubectl-thermocline")).expect("a plugin");
    let programs = std::env::var("THERMOCLINE_CLUSTER_PROGRAMS").unwrap_or_default();
    let path = format!("{}:{programs}:{}", folder.path().display(), std::env::var("PATH").unwrap_or_default());
    let run = |line: &str| {
        println!("$ {line}");
        let mut command = Command::new("sh");
        command.args(["-euc", line]).current_dir(ROOT).env("KUBECONFIG", &settings).env("PATH", &path);
        let output = command.output().expect("it starts");
        let (said, wrong) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{line}: {said}{wrong}");
        said.into_owned()
    };
    run("kubectl config set-context --current --namespace=documentation");
    let page = std::fs::read_to_string(Path::new(ROOT).join("docs/kubernetes.md")).expect("the page");
    let runbooks = std::fs::read_to_string(Path::new(ROOT).join("docs/runbooks.md")).expect("the runbooks");
    let runbooks = runbooks.replace("NS", "documentation").replace("NODE", "main-0");
    let (commands, of_runbooks) = (commands(&page), commands(&runbooks));
    run("kubectl create secret generic not-for-reports --from-literal=word=mum");
    assert!(commands.len() > 20, "{commands:#?}");
    for line in commands.iter().filter(|line| !LEFT_OUT.iter().any(|left_out| line.starts_with(left_out))) {
        let said = run(line);
        match *line {
            get if get.ends_with("get greeting") => assert_eq!(said.trim(), "hello"),
            "kubectl thermocline status" => {
                assert!(said.contains("main-0"), "{said}");
                assert!(of_runbooks.iter().all(|line| !run(line).is_empty()));
            }
            "kubectl thermocline explain greeting" => {
                // The policy of the load may have moved it down by now.
                let is_in = |tier| said.lines().any(|line| line.starts_with(tier) && line.ends_with(" 5 B"));
                assert!(["hot", "warm", "cold"].into_iter().any(is_in), "{said}");
            }
            "kubectl thermocline report" => {
                let archive = Path::new(ROOT).join("thermocline-report.tar");
                let listed = run(&format!("tar -tf {} && tar -xOf {0} missing.txt >&2", archive.display()));
                assert!(!run(&format!("tar -xOf {}", archive.display())).contains("not-for-reports"));
                std::fs::remove_file(archive).expect("it was written");
                for part in ["objects.yaml", "events.txt", "logs/main-0.txt", "metrics/main-0.txt"] {
                    assert!(listed.contains(part), "{part} is missing: {listed}");
                }
            }
            _ => {}
        }
    }
    assert!(place.kubectl(&["get", "pvc", "-o", "name"]).is_empty(), "the data is gone");
}

#[test]
fn a_namespace_is_deleted_with_the_store_in_it() {
    let place = Place::with_store("deleted");
    place.kubectl(&["delete", "namespace", "deleted", "--timeout=5m"]);
}
