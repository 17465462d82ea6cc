//! The steps of `docs/operations/upgrade.md`, from a release to the packaged chart and the image of `make image`.
//!
//! `scripts/e2e` builds the image of the commit that a test's name contains.

use crate::chart::{CHART, helm, uninstall_operator};
use crate::page::{Shell, commands};
use crate::place::{Place, VERSION, soak};
use crate::recording::Recording;
use crate::shutdown::ShutdownLogs;

const CLUSTER: &str = "storagecluster/demo";

fn condition(place: &Place, name: &str) -> String {
    place.field(CLUSTER, &format!(r#"{{.status.conditions[?(@.type=="{name}")].status}}"#))
}

fn node_versions(place: &Place) -> String {
    place.field("storagenodes", "{.items[*].status.version}")
}

/// Installs the release's own chart and quick start, with TLS required.
fn install_release(place: &Place, commit: &str) {
    let source = Shell::new("upgrade").run(&format!("scripts/released --source {commit}"));
    let source = source.trim_end();
    // An older chart would keep the newer CRDs.
    place.kubectl(&["delete", "-f", &format!("{CHART}/files/crds"), "--timeout=5m"]);
    helm(&["install", "thermocline", &format!("{source}/charts/thermocline"), "--wait"]);
    let manifest = |name: &str| format!("{source}/examples/quickstart/{name}.yaml");
    for name in ["tiers", "pool", "policy"] {
        place.kubectl(&["apply", "-f", &manifest(name)]);
    }
    let tls = r#"{"spec":{"tls":{"mode":"Generated"}}}"#;
    let cluster =
        place.kubectl(&["patch", "--local", "-f", &manifest("cluster"), "--type=merge", "-p", tls, "-o", "json"]);
    place.feed(&["create", "-f", "-"], &cluster);
    place.wait_ready();
    place.wait_for("TLS to be enforced", || condition(place, "Encrypted") == "True");
}

fn upgrade_operator(place: &Place, await_reconcile: impl FnOnce(&Place)) {
    let chart = std::env::var("THERMOCLINE_PACKAGED_CHART").expect("`make e2e-full` packages the chart");
    let schema = || place.field("crd/storageclusters.thermocline.dev", "{.spec.versions}");
    let (pods, old_schema) = (place.pods(), schema());
    helm(&["upgrade", "thermocline", &chart, "--wait"]);
    helm(&["test", "thermocline"]);
    assert!(schema() != old_schema, "the chart upgrades the CRDs");
    await_reconcile(place);
    std::thread::sleep(soak());
    place.wait_ready();
    assert_eq!(place.pods(), pods, "the operator's own upgrade restarts no node");
}

fn upgrade_nodes(place: &Place) {
    let (pods, patch) = (place.pods(), format!(r#""version":"{VERSION}""#));
    let command = commands("get-started/kubernetes.md").into_iter().find(|line| line.contains(&patch));
    Shell::new("upgrade").run(&command.expect("the page sets spec.version to this version"));
    place.wait_for("the first node to be restarted", || place.pods() != pods);
    crate::kill_operator();
    place.wait_for("all nodes to run the new version", || {
        place.assert_one_after_the_other();
        node_versions(place) == [VERSION; 3].join(" ")
    });
    place.wait_for("roles to be enforced", || condition(place, "RolesSeparated") == "True");
    place.wait_for("all features to be enabled", || {
        let metrics = place.printed(&["get", "--raw", "/api/v1/namespaces/upgrade/pods/main-0:7402/proxy/metrics"]);
        let features: Vec<_> = metrics.lines().filter(|line| line.starts_with("thermocline_feature_enabled")).collect();
        !features.is_empty() && features.iter().all(|line| line.ends_with(" 1"))
    });
    std::thread::sleep(soak());
    place.wait_ready();
}

/// `await_reconcile` waits for a status that only the new operator reports.
fn upgrade_under_load(commit: &str, await_reconcile: impl FnOnce(&Place)) {
    let _reinstall = uninstall_operator();
    let place = Place::new("upgrade");
    install_release(&place, commit);
    let released = place.field(CLUSTER, "{.spec.version}");
    assert_ne!(released, VERSION);
    assert_eq!(node_versions(&place), [released.as_str(); 3].join(" "));
    let claims = || place.field("pvc", "{.items[*].metadata.uid}");
    let (old_claims, written, recording) = (claims(), place.fill(20_000), Recording::begin(&place));

    upgrade_operator(&place, await_reconcile);
    let logs = ShutdownLogs::follow(&place);
    upgrade_nodes(&place);

    recording.judge();
    place.holds(&written);
    assert_eq!(claims(), old_claims, "the nodes keep their volumes");
    assert_eq!(["Degraded", "Encrypted"].map(|name| condition(&place, name)), ["False", "True"]);
    logs.assert_leadership_was_transferred(&place);
}

#[test]
fn a_cluster_of_aa60114_with_tls_upgrades_under_load_and_loses_no_write() {
    // The operator reports this once the old nodes have accepted its certificates.
    upgrade_under_load("aa60114", |place| {
        place.wait_until_told(CLUSTER, "RolesSeparated", "to a version that checks roles");
    });
}

#[test]
fn a_cluster_of_d0e22c20_with_tls_upgrades_under_load_and_loses_no_write() {
    upgrade_under_load("d0e22c20", |place| {
        let share = || place.field("storagetier/hot", "{.status.pools[0].memoryReadSharePercent}");
        place.wait_for("the share of reads from memory", || !share().is_empty());
    });
}
