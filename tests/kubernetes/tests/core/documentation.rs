//! Every command of `docs/get-started/kubernetes.md`, as it stands there, one after the other.

use std::path::Path;

use crate::page::{ROOT, Shell, blocks, commands};
use crate::place::Place;

/// What would take the operator away from the other tests: `make e2e-full` makes the image, and runs those of the chart and of another version.
/// The `export` would leave the cluster under test.
const LEFT_OUT: [&str; 4] = ["make ", "export ", "helm ", "kubectl patch storagecluster/demo"];

#[test]
fn every_command_of_the_page_on_kubernetes_does_what_it_says() {
    let place = Place::new("documentation");
    let shell = Shell::new("documentation");
    let run = |line: &str| shell.run(line);
    let here = |line: &String| line.replace("NS", "documentation").replace("NODE", "main-0");
    let of_runbooks: Vec<String> = commands("runbooks.md").iter().map(here).collect();
    let commands = commands("get-started/kubernetes.md");
    run("kubectl create secret generic not-for-reports --from-literal=word=mum");
    assert!(commands.len() > 20, "{commands:#?}");
    for line in commands.iter().filter(|line| !LEFT_OUT.iter().any(|left_out| line.starts_with(left_out))) {
        let said = run(line);
        match line.as_str() {
            get if get.ends_with("get greeting") => assert_eq!(said.trim(), "hello"),
            "kubectl get thermocline" => assert!(said.contains("main-2") && !said.contains("Failed"), "{said}"),
            explain if explain.starts_with("kubectl explain") => assert!(said.contains("witness"), "{said}"),
            short if short.starts_with("kubectl get tc,") => {
                assert!(said.contains("storagenode.thermocline.dev/main-0"))
            }
            "kubectl thermocline status" => {
                assert!(said.contains("main-0"), "{said}");
                // The page has just added and removed nodes. Reports are partial, and exit with 5, until discovery drops them.
                place.wait_for("the added nodes to be removed", || place.nodes().len() == 3);
                place.thermoctl(&["tiers"], "");
                assert!(run("kubectl thermocline tiers").contains("cold"));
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
                for part in
                    ["objects.yaml", "events.txt", "logs/main-0.txt", "metrics/main-0.txt", "metrics/thermocline-"]
                {
                    assert!(listed.contains(part), "{part} is missing: {listed}");
                }
            }
            _ => {}
        }
    }
    assert!(place.kubectl(&["get", "pvc", "-o", "name"]).is_empty(), "the data is gone");
}

#[test]
fn the_api_server_takes_the_manifests_of_the_page_on_kubernetes() {
    let manifests = blocks("get-started/kubernetes.md", "yaml");
    assert!(!manifests.is_empty());
    for manifest in manifests {
        // The test cluster has a class of that name.
        let manifest = manifest.replace("local-nvme", "of-the-page");
        Place::there("default").feed(&["create", "--dry-run=server", "-f", "-"], &manifest);
    }
}

#[test]
fn a_namespace_is_deleted_with_the_store_in_it() {
    let place = Place::with_store("deleted");
    place.kubectl(&["delete", "namespace", "deleted", "--timeout=5m"]);
}
