//! A cluster with an Edge pool, an Authority pool and the Redis port.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use crate::place::{Place, QUICKSTART};

/// The quick start with further `spec` fields, the edge `eu-3`, and the validators `ledger-4` to `ledger-7` as its archive.
pub fn start(namespace: &str, cluster: &Value) -> Place {
    let place = Place::new(namespace);
    // The cluster comes last, so that its nodes start with their final configuration.
    for file in ["tiers", "pool", "policy"] {
        place.kubectl(&["apply", "-f", &format!("{QUICKSTART}/{file}.yaml")]);
    }
    place.pin_shards();
    place.declare("storagepool/main", r#"{"archive": {"pool": "ledger", "coldAfter": "2s"}}"#);
    let edges = json!({"layer": "Edge", "region": "eu", "replicas": 1});
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "hot"}]});
    for (name, mut spec) in [("eu", edges), ("ledger", cell)] {
        (spec["cluster"], spec["resources"]) = (json!("demo"), json!({"limits": {"memory": "256Mi"}}));
        let pool = json!({"apiVersion": "thermocline.dev/v1alpha1", "kind": "StoragePool", "metadata": {"name": name}, "spec": spec});
        place.feed(&["create", "-f", "-"], &pool.to_string());
    }
    let (file, patch) = (format!("{QUICKSTART}/cluster.yaml"), json!({"spec": cluster}).to_string());
    let cluster = place.kubectl(&["patch", "--local", "-f", &file, "--type=merge", "-p", &patch, "-o", "json"]);
    place.feed(&["create", "-f", "-"], &cluster);
    place.wait_ready();
    place
}

/// Runs `client` with the local address of a `kubectl port-forward`.
pub fn forwarded<T>(
    place: &Place,
    object: &str,
    port: u16,
    client: impl FnOnce(&str) -> io::Result<T>,
) -> io::Result<T> {
    let arguments = ["port-forward", "--address=127.0.0.1", object, &format!(":{port}")];
    let mut forward = place.command().args(arguments).stdout(Stdio::piped()).spawn()?;
    let mut output = forward.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines());
    // "Forwarding from 127.0.0.1:PORT -> PORT"
    let line = output.next().and_then(Result::ok).unwrap_or_default();
    let result = client(line.split(' ').nth(2).unwrap_or_default());
    forward.kill()?;
    forward.wait()?;
    result
}

/// Sends a request through `kubectl port-forward`, and returns the lines of the response.
pub fn exchange(place: &Place, object: &str, port: u16, request: &str) -> Vec<String> {
    let response: io::Result<Vec<String>> = forwarded(place, object, port, |address| {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        stream.write_all(request.as_bytes())?;
        BufReader::new(stream).lines().collect()
    });
    response.expect("the port responds")
}

fn metric(place: &Place, pod: &str, series: &str) -> f64 {
    let lines = exchange(place, &format!("pod/{pod}"), 7402, "GET /metrics HTTP/1.0\r\n\r\n");
    lines.iter().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).expect("the node exports the series")
}

fn archive_values(place: &Place, action: &str) -> f64 {
    let series = format!(r#"thermocline_archive_values_total{{action="{action}"}}"#);
    place.nodes().iter().map(|node| metric(place, node, &series)).sum()
}

fn wait_for_endpoints(place: &Place, service: &str, wanted: &[&str]) {
    let label = format!("kubernetes.io/service-name={service}");
    let ready = "jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].targetRef.name}";
    place.wait_for(&format!("{service} to have the endpoints {wanted:?}"), || {
        let pods = place.kubectl(&["get", "endpointslices", "-l", &label, "-o", ready]);
        let mut pods: Vec<_> = pods.split_whitespace().collect();
        pods.sort_unstable();
        pods == wanted
    });
}

fn scale_edges(place: &Place) {
    place.kubectl(&["scale", "storagepool/eu", "--replicas=2"]);
    wait_for_endpoints(place, "demo-eu", &["eu-3", "eu-8"]);
    wait_for_endpoints(place, "demo", &["main-0", "main-1", "main-2"]);
    let selector =
        place.kubectl(&["get", "storagepool/eu", "--subresource=scale", "-o", "jsonpath={.status.selector}"]);
    assert_eq!(place.kubectl(&["get", "pods", "-l", &selector, "-o", "name"]), "pod/eu-3\npod/eu-8\n");
    // An autoscaler enforces its bounds even without a metrics server.
    place.kubectl(&["autoscale", "storagepool/eu", "--max=1"]);
    wait_for_endpoints(place, "demo-eu", &["eu-3"]);
}

fn lose_a_validators_volume(place: &Place) {
    place.wait_for("one eviction to be allowed", || {
        place.field("pdb/demo-ledger", "{.status.disruptionsAllowed}") == "1"
    });
    place.kubectl(&["delete", "pvc", "hot-ledger-4", "--wait=false"]);
    place.kubectl(&["delete", "pod", "ledger-4"]);
    place.wait_for("a new epoch", || place.events("ledger", "EpochStarted", "{.message}").contains("epoch 2"));
    place.wait_ready();
    assert_eq!(metric(place, "ledger-4", "thermocline_authority_epoch"), 2.0);
}

#[test]
fn a_write_through_an_edge_reaches_the_archive_and_outlives_a_validators_volume() {
    let place = start("layers", &json!({"tls": {"mode": "Generated", "allowPlaintext": true}, "networkPolicy": {}}));
    let value = "v".repeat(1000);
    let put = ["exec", "main-0", "--", "/bin/thermoctl", "--endpoints=demo-eu", "put", "cold", &value];
    place.wait_for("a write through the edges' Service", || place.tries(&put, ""));
    place.wait_for("the value to be archived", || archive_values(&place, "archived") > 0.0);
    place.wait_until_told("storagecluster/demo", "RolesSeparated", "only the rights of its role");
    for (pod, secret) in
        [("main-0", "demo-security"), ("eu-3", "demo-security-edge"), ("ledger-4", "demo-security-validator")]
    {
        assert_eq!(place.field(&format!("pod/{pod}"), "{.spec.volumes[*].secret.secretName}"), secret);
    }
    let replies = exchange(&place, "service/demo-eu", 6379, "INCR visits\r\nGET visits\r\nQUIT\r\n");
    assert_eq!(replies, [":1", "$1", "1", "+OK"]);
    scale_edges(&place);
    lose_a_validators_volume(&place);
    assert!(place.plugin(&["shards"]).contains("main-"), "the plugin uses the Active nodes");

    place.kubectl(&["delete", "storagepool/ledger", "storagepool/eu"]);
    place.wait_until_told("storagecluster/demo", "Ready", "no StoragePool");
    let edges = ["get", "pod/eu-3", "service/demo-eu", "pdb/demo-eu", "--ignore-not-found", "-o", "name"];
    place.wait_for("the Edge pool's objects to be deleted", || place.kubectl(&edges).is_empty());
    wait_for_endpoints(&place, "demo-layers", &["ledger-4", "ledger-5", "ledger-6", "ledger-7"]);
    assert_eq!(exchange(&place, "service/demo", 6379, "GET cold\r\nQUIT\r\n"), ["$1000", &value, "+OK"]);
    assert!(archive_values(&place, "fetched") > 0.0);
}
