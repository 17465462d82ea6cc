//! What people look at and are told by: a real Prometheus that reads the running cluster has an answer to each query.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::layers;
use crate::load::Load;
use crate::place::Place;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Panels that are empty where all is well, or until the cluster has a history of reads and growth, or a continuous backup.
const MAY_BE_EMPTY: [&str; 5] =
    ["Continuous backup lag", "Errors by code", "Firing alerts", "Read share by tier size", "Slowest tier full in"];
/// Panels that must show the load of both gRPC and Redis.
const OF_LOAD: [&str; 4] = ["Request rate", "Byte throughput", "Request latency (p50)", "Request latency (p99)"];

fn file(path: &str) -> PathBuf {
    Path::new(ROOT).join(path)
}

/// Title and query of every panel, with the variables as they are in the test.
fn panels() -> Vec<(String, String)> {
    let folder = std::fs::read_dir(file("charts/thermocline/files/dashboards")).expect("there are dashboards");
    let texts = folder.map(|entry| std::fs::read_to_string(entry.expect("an entry").path()).expect("a dashboard"));
    let boards = texts.map(|text| serde_json::from_str::<Value>(&text).expect("a dashboard is JSON"));
    let panels = boards.flat_map(|board| board["panels"].as_array().expect("a dashboard has panels").clone());
    let queries = panels.filter(|panel| panel["type"] != "row").flat_map(|panel| {
        let title = panel["title"].as_str().expect("a panel has a title").to_owned();
        let targets = panel["targets"].as_array().expect("a panel has queries").clone();
        targets.into_iter().map(move |target| (title.clone(), target["expr"].as_str().expect("a query").to_owned()))
    });
    let set = [("$namespace", "monitoring"), ("$cluster", "demo"), ("$__rate_interval", "30s")];
    let filled = |query: String| set.iter().fold(query, |query, (name, value)| query.replace(name, value));
    queries.map(|(title, query)| (title, filled(query))).collect()
}

/// Sends reads and writes to the Redis port, and one command that is the client's mistake.
fn redis_load(place: &Place) {
    let commands = "SET redis v\r\nGET redis\r\n".repeat(50) + "LPUSH redis v\r\nQUIT\r\n";
    let replies = layers::exchange(place, "service/demo", 6379, &commands);
    let errors: Vec<_> = replies.iter().filter(|reply| reply.starts_with('-')).collect();
    assert!(matches!(errors[..], [error] if error.starts_with("-WRONGTYPE")), "{replies:?}");
}

/// The series that Prometheus returns for a query, which must be valid.
fn instant_query(place: &Place, query: &str) -> Vec<Value> {
    let encoded = query.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
    let path = format!("/api/v1/namespaces/monitoring/pods/prometheus:9090/proxy/api/v1/query?query={encoded}");
    let response: Value = serde_json::from_str(&place.kubectl(&["get", "--raw", &path])).expect("it is JSON");
    response["data"]["result"].as_array().expect("it has a result").clone()
}

#[test]
fn a_real_prometheus_answers_every_panel_of_the_dashboards_and_knows_every_alert() {
    let place = layers::start("monitoring", &serde_json::json!({}));
    // The operator exports an objective only for a tier that has one. No healthy host misses this one.
    place.declare("storagetier/hot", r#"{"objective":{"readP99":"10s"}}"#);
    place.declare("migrationpolicy/by-heat", r#"{"prefixes":[{"name":"redis","prefix":"redis","maxSize":"1Gi"}]}"#);
    // Likewise, a backup is due only where there is a schedule.
    let schedule = "---\n{apiVersion: thermocline.dev/v1alpha1, kind: BackupSchedule, metadata: {name: yearly},
        spec: {cluster: demo, schedule: '0 0 1 1 *', destination: {url: 'file:///backups/monitoring'}}}";
    place.feed(&["apply", "-f", "-"], schedule);
    let faster = std::fs::read_to_string(file("examples/monitoring/prometheus.yaml"))
        .expect("there is a configuration")
        .replace("scrape_interval: 30s", "scrape_interval: 5s");
    let folder = tempfile::tempdir().expect("a folder");
    let configuration = folder.path().join("prometheus.yaml");
    std::fs::write(&configuration, faster).expect("it is written");
    let from = |path: &Path| format!("--from-file={}", path.display());
    let (configuration, alerts) = (from(&configuration), from(&file("charts/thermocline/files/alerts.yaml")));
    place.kubectl(&["create", "configmap", "prometheus", &configuration, &alerts]);
    place.kubectl(&["apply", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/prometheus.yaml")]);
    place.kubectl(&["wait", "--for=condition=Ready", "pod/prometheus", "--timeout=5m"]);

    let load = Load::begin(&place);
    let ask = |query: &str| instant_query(&place, query);
    let panels = panels();
    assert!(panels.len() > 60, "{} panels", panels.len());
    let is_redis = |query: &str| query.contains("thermocline_redis_");
    for wanted in OF_LOAD.into_iter().chain(["Errors by code", "Server error rate"]) {
        assert!(panels.iter().any(|(title, query)| title == wanted && is_redis(query)), "{wanted} leaves out Redis");
    }
    let mut open = panels.clone();
    open.retain(|(title, query)| !MAY_BE_EMPTY.contains(&title.as_str()) || is_redis(query));
    for (_, query) in open.iter_mut().filter(|(title, _)| OF_LOAD.contains(&title.as_str())) {
        *query = format!("({query}) > 0");
    }
    place.wait_for("an answer to every panel", || {
        redis_load(&place);
        open.retain(|(_, query)| ask(query).is_empty());
        let without: Vec<_> = open.iter().map(|(title, query)| format!("{title}: {query}")).collect();
        println!("without an answer: {without:#?}");
        open.is_empty()
    });
    for (_, query) in panels.iter().filter(|(title, _)| MAY_BE_EMPTY.contains(&title.as_str())) {
        ask(query);
    }
    // This schedule has no usable repository, so its alert fires within minutes.
    place.feed(
        &["apply", "-f", "-"],
        &schedule.replace("yearly", "always").replace("spec: {", "spec: {continuous: true, "),
    );
    let (_, lag) = panels.iter().find(|(title, _)| title == "Continuous backup lag").expect("there is such a panel");
    place.wait_for("the lag of the continuous backup", || !ask(lag).is_empty());
    // A name that nobody tells would make an alert that never speaks. When they speak is tested by `scripts/alerts`.
    let alerts = std::fs::read_to_string(file("charts/thermocline/files/alerts.yaml")).expect("there are alerts");
    let words = alerts.split(|letter: char| letter != '_' && !letter.is_ascii_alphanumeric());
    for name in words.filter(|word| word.starts_with("thermocline_")).collect::<BTreeSet<_>>() {
        assert!(!ask(&format!("count({name})")).is_empty(), "no series for {name}");
    }
    let rules: Value = serde_yaml::from_str(&alerts).expect("they are YAML");
    for group in rules["groups"].as_array().expect("there are groups") {
        for rule in group["rules"].as_array().expect("a group has rules") {
            ask(rule["expr"].as_str().expect("a rule has a query"));
        }
    }
    let server_errors = ask("thermocline_redis_server_errors_total{namespace=\"monitoring\"} > 0");
    assert!(server_errors.is_empty(), "WRONGTYPE is not a server error: {server_errors:?}");
    let firing = ask("ALERTS{alertstate=\"firing\",namespace=\"monitoring\",schedule!=\"always\"}");
    assert!(firing.is_empty(), "a store that is well: {firing:?}");
    load.judge();
}
