//! The table of metrics, and what a node serves of it.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_harness::Node;
use thermocline_harness::requests::{move_range, put, value};
use thermocline_node::metrics::{ALL, Kind};

/// A family of the text: its type and the label names of its series, without what the format itself adds.
#[derive(Debug, Default)]
struct Family {
    kind: String,
    labels: BTreeSet<Vec<String>>,
}

fn families(text: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    for line in text.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            families.entry(name.to_owned()).or_default().kind = kind.to_owned();
        } else if !line.starts_with('#') {
            let (series, number) = line.rsplit_once(' ').unwrap();
            number.parse::<f64>().unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let labels: Vec<String> = labels
                .trim_end_matches('}')
                .split(',')
                .filter_map(|pair| Some(pair.split_once('=')?.0.to_owned()))
                .filter(|label| label != "le")
                .collect();
            let family = ["_bucket", "_sum", "_count"]
                .iter()
                .find_map(|suffix| name.strip_suffix(suffix).filter(|family| families.contains_key(*family)))
                .unwrap_or(name);
            families.get_mut(family).unwrap().labels.insert(labels);
        }
    }
    families
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_of_the_table_is_served_and_nothing_else() {
    let node = Node::start(&[]);
    let mut kv = node.kv().await;
    kv.put(put("a-very-private-key", "value")).await.unwrap();
    assert!(value(&mut kv, "a-very-private-key").await.is_some());
    move_range(&mut node.admin().await, "", "", "cold").await;
    let (status, text) = node.http("/metrics");
    assert_eq!(status, 200);
    let served = families(&text);
    let named: BTreeSet<&str> = ALL.iter().map(|definition| definition.name).collect();
    assert_eq!(served.keys().map(String::as_str).collect::<BTreeSet<_>>(), named);
    for definition in ALL {
        let family = &served[definition.name];
        let kind = match definition.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        assert_eq!(family.kind, kind, "{}", definition.name);
        let mut expected: Vec<String> = definition.labels.iter().map(|label| (*label).to_owned()).collect();
        expected.sort();
        for labels in &family.labels {
            let mut labels = labels.clone();
            labels.sort();
            assert_eq!(labels, expected, "{}", definition.name);
        }
        assert!(!family.labels.is_empty(), "{} has no series", definition.name);
    }
    assert!(!text.contains("a-very-private-key"), "no key is in a metric");
}

#[test]
fn names_units_and_labels_of_metrics_keep_to_the_rules() {
    for definition in ALL {
        let name = definition.name;
        let rest = name.strip_prefix("thermocline_").unwrap_or_else(|| panic!("{name} lacks the prefix"));
        assert!(rest.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
        assert_eq!(name.ends_with("_total"), definition.kind == Kind::Counter, "{name}: counters, and they alone");
        for wrong in ["_ms", "_millis", "_micros", "_nanos", "_mib", "_kb", "_percent", "_minutes"] {
            assert!(!name.contains(wrong), "{name}: base units only");
        }
        assert_eq!(
            rest.starts_with("tier_") || rest.starts_with("disk_"),
            definition.labels.contains(&"tier"),
            "{name}"
        );
        for label in definition.labels {
            assert!(!["key", "shard", "range", "client", "prefix"].contains(label), "{name}: {label} has no bound");
        }
        assert!(definition.help.ends_with('.'), "{name}: the help is a sentence");
    }
}
