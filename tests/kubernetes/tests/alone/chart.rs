//! The chart: what stays when it is uninstalled, and that its return restarts nothing.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::json;

use crate::Afterwards;
use crate::page::{Shell, commands};
use crate::place::{Place, QUICKSTART, VERSION};

pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/thermocline");

fn helm_output(arguments: &[&str]) -> Output {
    let folder = std::env::var_os("THERMOCLINE_CLUSTER_PROGRAMS").expect("`make e2e-full` names the programs");
    let output =
        Command::new(Path::new(&folder).join("helm")).args(["--namespace", "thermocline"]).args(arguments).output();
    output.expect("helm starts")
}

pub fn helm(arguments: &[&str]) -> String {
    let output = helm_output(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn revision() -> String {
    let told: serde_json::Value =
        serde_json::from_str(&helm(&["get", "metadata", "thermocline", "-o", "json"])).expect("JSON");
    told["revision"].to_string()
}

/// Uninstalls the operator that the tests share. Dropping the result installs it again, with the same values.
pub fn uninstall_operator() -> impl Sized {
    let values = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&values, helm(&["get", "values", "thermocline", "-o", "yaml"])).expect("the values are saved");
    helm(&["uninstall", "thermocline", "--wait", "--cascade=foreground"]);
    Afterwards(move || {
        let values = format!("--values={}", values.path().display());
        helm(&["upgrade", "--install", "thermocline", CHART, &values, "--wait"]);
    })
}

/// A copy of the chart of a later version, whose StorageCluster has a field more.
fn newer_chart(folder: &Path) -> String {
    assert!(Command::new("cp").args(["-rT", CHART]).arg(folder).status().expect("cp starts").success());
    let changes = [
        ("Chart.yaml", "\nversion: 0.", "\nversion: 9."),
        (
            "files/crds/storageclusters.yaml",
            "\n              pause:",
            "\n              novelty: {type: string}\n              pause:",
        ),
    ];
    for (file, from, to) in changes {
        let text = fs::read_to_string(folder.join(file)).expect("it is there");
        fs::write(folder.join(file), text.replace(from, to)).expect("it is written");
    }
    folder.display().to_string()
}

/// Prometheus' operator is not here: its kinds are defined without a schema, so that the API server takes what the chart makes of them.
fn define_monitors(place: &Place) {
    for kind in ["PodMonitor", "ServiceMonitor", "PrometheusRule"] {
        let plural = format!("{}s", kind.to_lowercase());
        let anything = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": anything}],
            },
        });
        place.feed(&["apply", "-f", "-"], &definition.to_string());
        place.wait_for("it to be served", || place.tries(&["get", &plural], ""));
    }
}

#[test]
fn values_reach_the_objects_and_wrong_ones_are_refused_by_name() {
    let values = "extraEnvs[0].name=ANSWER,extraEnvs[0].value=yes-please,resources.limits.memory=333Mi,podDisruptionBudget.minAvailable=77";
    let objects = helm(&["template", "thermocline", CHART, "--set", values]);
    for expected in ["value: yes-please", "memory: 333Mi", "minAvailable: 77"] {
        assert!(objects.contains(expected), "{expected} is missing: {objects}");
    }
    for (wrong, said) in
        [("scope.kind=Everywhere", "Namespace"), ("replicas=many", "replicas"), ("replcas=2", "replcas")]
    {
        let Output { status, stderr, .. } = helm_output(&["template", "thermocline", CHART, "--set", wrong]);
        let refusal = String::from_utf8_lossy(&stderr);
        assert!(!status.success() && refusal.contains(said), "{wrong}: {refusal}");
    }
}

/// `scripts/e2e` runs `make image` for a test whose name contains `the_image_that_users_make`.
#[test]
fn the_commands_that_the_page_has_for_the_chart_run_a_store_of_the_image_that_users_make() {
    let _reinstall = uninstall_operator();
    let (place, shell) = (Place::new("page"), Shell::new("page"));
    let _uninstall = Afterwards(|| drop(shell.run("helm uninstall thermocline --ignore-not-found --wait")));
    define_monitors(&place);
    let of_chart: Vec<_> =
        commands("get-started/kubernetes.md").into_iter().filter(|line| line.starts_with("helm ")).collect();
    let [install, monitor, uninstall] = of_chart.as_slice() else { panic!("{of_chart:?}") };
    shell.run(install);
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.wait_ready();
    assert_eq!(place.field("pod/main-0", "{.spec.containers[0].image}"), format!("thermocline/thermocline:{VERSION}"));
    let written = place.fill(2000);
    shell.run(monitor);
    assert_eq!(place.kubectl(&["get", "podmonitors,prometheusrules", "-o", "name"]).lines().count(), 3);
    shell.run(uninstall);
    place.holds(&written);
}

#[test]
fn the_export_of_the_page_is_all_that_a_new_shell_needs() {
    let export = commands("get-started/kubernetes.md").into_iter().find(|line| line.starts_with("export "));
    let export = export.expect("the page sets KUBECONFIG and PATH");
    let test_cluster = Path::new(env!("CARGO_BIN_EXE_test-cluster"));
    let script = format!(r#"{export}; "$0" env; "$0" load "$1"; kubectl get nodes; helm list"#);
    let mut shell = Command::new("sh");
    shell.args(["-euc", &script]).arg(test_cluster).arg(test_cluster.with_file_name("image.tar"));
    let output = shell.env_remove("KUBECONFIG").env_remove("THERMOCLINE_CLUSTER_PROGRAMS").output().expect("sh starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().next(), Some(export.as_str()));
}

#[test]
fn an_operator_of_one_namespace_with_everything_switched_on_follows_that_one_alone() {
    let (inside, outside, before) = (Place::new("inside"), Place::new("outside"), revision());
    define_monitors(&inside);
    let system = Place::there("thermocline");
    let set = |values| helm(&["upgrade", "thermocline", CHART, "--reuse-values", "--wait", "--set", values]);
    let _as_before = Afterwards(|| drop(helm(&["rollback", "thermocline", &before, "--wait"])));
    let count = |kinds| system.kubectl(&["get", kinds, "-o", "name"]).lines().count();
    set("monitoring.podMonitors.enabled=true,monitoring.rules.enabled=true,monitoring.dashboards.enabled=true");
    assert_eq!(count("podmonitors,prometheusrules"), 3);
    set(
        "monitoring.rules.overrides.ThermoclineMovesLoop.disabled=true,monitoring.rules.overrides.ThermoclineOverloaded.for=77m",
    );
    let rules = system.field("prometheusrule/thermocline", "{.spec}");
    assert!(rules.contains("77m") && !rules.contains("ThermoclineMovesLoop"), "{rules}");
    set("monitoring.podMonitors.enabled=false,monitoring.serviceMonitors.enabled=true,networkPolicy.enabled=true");
    assert_eq!(count("servicemonitors,networkpolicies"), 3);
    set("scope.kind=Namespace,scope.namespace=inside");
    for place in [&outside, &inside] {
        place.kubectl(&["apply", "-f", QUICKSTART]);
    }
    inside.wait_ready();
    assert_eq!(outside.pods(), "");
}

#[test]
fn upgrade_rollback_and_uninstall_leave_the_stores_as_they_are_and_a_new_install_takes_them_over() {
    let place = Place::with_store("chart");
    let written = place.fill(2000);
    let pods = || place.pods();
    let before = pods();
    let (folder, first) = (tempfile::tempdir().expect("a folder"), revision());
    // Or no later run on this cluster could change them.
    let of_any_chart = ["annotate", "crd", "--all", "thermocline.dev/chart-version-"];
    let _as_before = Afterwards(|| drop(place.kubectl(&of_any_chart)));
    let has_new_field = || place.field("crd/storageclusters.thermocline.dev", "{.spec}").contains("novelty");
    helm(&["upgrade", "thermocline", &newer_chart(folder.path()), "--reuse-values", "--set", "log=debug", "--wait"]);
    assert!(has_new_field());
    let newer = revision();
    helm(&["upgrade", "thermocline", CHART, "--reuse-values", "--wait"]);
    assert!(has_new_field(), "an older chart took the definition back");
    for revision in [newer, first] {
        helm(&["rollback", "thermocline", &revision, "--wait"]);
        assert!(has_new_field(), "a rollback took the definition back");
    }
    let image =
        Place::there("thermocline").field("deployment/thermocline", "{.spec.template.spec.containers[0].image}");
    helm(&["uninstall", "thermocline", "--wait"]);
    place.holds(&written);
    assert_eq!(place.field("storagecluster/demo", "{.spec.version}"), VERSION, "definitions and objects stay");
    let (repository, tag) = image.rsplit_once(':').expect("an image has a tag");
    let image = format!("image.repository={repository},image.tag={tag}");
    helm(&["install", "thermocline", CHART, "--set", &image, "--wait"]);
    place.kubectl(&["scale", "storagepool/main", "--replicas=4"]);
    place.wait_for("the fourth node", || place.field("storagecluster/demo", "{.status.nodes}") == "4/4");
    assert!(pods().starts_with(&before), "a node was restarted: {before} before, {} now", pods());
    place.holds(&written);
}
