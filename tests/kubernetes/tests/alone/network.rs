//! The chart's NetworkPolicy, in a network that enforces it.

use std::path::PathBuf;

use serde_json::json;

use crate::chart::{self, CHART, helm};
use crate::place::Place;
use crate::{Afterwards, cluster, machine_of, operator};

const TOOLS: &str = "thermocline.test/tools:test";
/// A program that listens and answers, and needs nothing for it.
const LISTENER: [&str; 3] = ["/bin/prometheus", "--config.file=/dev/null", "--storage.tsdb.path=/tmp/data"];
const OPEN: u16 = 8080;
const OTHER: u16 = 9090;

/// The operator has one port. So a pod with its labels and a second one shows what the policy keeps out.
fn pod_like_the_operator() -> String {
    let listener = |name: &str, port: u16| {
        json!({
            "name": name, "image": TOOLS, "command": LISTENER, "args": [format!("--web.listen-address=:{port}")],
            "ports": [{"name": name, "containerPort": port}],
        })
    };
    let labels = json!({"app.kubernetes.io/name": "thermocline-operator", "app.kubernetes.io/instance": "thermocline"});
    let spec = json!({"containers": [listener("http", OPEN), listener("other", OTHER)]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "like", "labels": labels}, "spec": spec}).to_string()
}

#[test]
fn the_policy_lets_in_who_asks_for_metrics_and_nobody_else_and_the_operator_works_behind_it() {
    let router = PathBuf::from(std::env::var_os("THERMOCLINE_KUBE_ROUTER").expect("`make e2e-full` names it"));
    let (system, before) = (Place::there("thermocline"), chart::revision());
    let machines = system.kubectl(&["get", "nodes", "-o", "name"]).lines().count();
    let machines: Vec<_> = (1..).take(machines).map(|number| cluster().node(number)).collect();
    let _as_before = Afterwards(|| {
        machines.iter().for_each(|machine| machine.stop_enforcing().expect("it ends"));
        system.kubectl(&["delete", "pod", "like", "--ignore-not-found"]);
        helm(&["rollback", "thermocline", &before, "--wait"]);
    });
    machines.iter().for_each(|machine| machine.enforce_policies(&router).expect("it starts"));
    system.feed(&["create", "-f", "-"], &pod_like_the_operator());
    system.kubectl(&["wait", "--for=condition=Ready", "pod/like", "--timeout=5m"]);
    // From another machine: what a bridge carries need not pass the filter.
    let asking = Place::new("network");
    let elsewhere = if machine_of(&system, "like").1 == "n1" { "n2" } else { "n1" };
    let on = format!(r#"--overrides={{"spec":{{"nodeName":"{elsewhere}"}}}}"#);
    asking.kubectl(&[&["run", "asking", &on, "--image", TOOLS, "--command", "--"][..], &LISTENER].concat());
    let address = system.field("pod/like", "{.status.podIP}");
    let reaches = |port: u16| {
        let url = format!("http://{address}:{port}");
        asking.tries(&["exec", "asking", "--", "/bin/promtool", "query", "instant", &url, "1"], "")
    };
    asking.wait_for("both ports to answer", || reaches(OPEN) && reaches(OTHER));

    helm(&["upgrade", "thermocline", CHART, "--reuse-values", "--wait", "--set", "networkPolicy.enabled=true"]);
    asking.wait_for("the port of metrics alone to answer", || !reaches(OTHER) && reaches(OPEN));
    assert!(operator::metrics().contains("thermocline_operator_"));
    let store = Place::with_store("behind-a-policy");
    store.holds(&store.fill(2000));
    assert!(!reaches(OTHER));
}
