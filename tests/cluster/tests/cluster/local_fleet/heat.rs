//! The output of `thermoctl heat`.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use futures::future::try_join_all;
use serde_json::Value;

use super::quickstart::Fleet;

#[tokio::test(flavor = "multi_thread")]
async fn the_heat_table_is_narrow_and_has_no_internal_keys() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    let keys: Vec<String> = (0..16).map(|number| format!("long/{}/{number}", "x".repeat(200))).collect();
    try_join_all(keys.iter().map(|key| client.put(key.clone(), "value"))).await.unwrap();
    for _ in 0..200 {
        try_join_all(keys.iter().map(|key| client.get(key.clone()))).await.unwrap();
    }
    let table = fleet.ok(&["heat", "--keys", "1000", "--ranges", "4096"]);
    assert!(table.contains("long/") && !table.contains("\\xff\\xff"), "{table}");
    assert!(table.lines().all(|line| line.chars().count() <= 120), "{table}");
    assert!(fleet.ok(&["heat", "-o", "json"]).contains(&keys[0]), "JSON has whole keys");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moving_hotspot_is_a_diagonal_on_the_heat_page() {
    const KEYS: u128 = 200;
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    let key = |number: u128| format!("{number:03}</script><img>");
    try_join_all((0..KEYS).map(|number| client.put(key(number), "value"))).await.unwrap();
    let missing = fleet.directory().join("missing/heat.html");
    assert!(
        fleet.refused(&["heat", "--for", "1h", "--html", missing.to_str().unwrap()], 1).contains("missing/heat.html")
    );

    let file = fleet.directory().join("heat.html");
    let mut command = fleet.command();
    command.args(["heat", "--for", "6s", "--html"]).arg(&file);
    let (recorder, start) = (std::thread::spawn(move || command.output().unwrap()), Instant::now());
    while !recorder.is_finished() {
        let first = (start.elapsed().as_millis() / 100).min(KEYS - 8);
        try_join_all((first..first + 8).map(|number| client.get(key(number)))).await.unwrap();
    }
    let output = recorder.join().unwrap();
    assert!(output.status.success(), "{output:?}");

    let page = std::fs::read_to_string(&file).unwrap();
    let data: Value = serde_json::from_str(between(&page, "id=\"data\">", "</script>")).unwrap();
    let columns: Vec<Vec<usize>> = data["columns"].as_array().unwrap().iter().map(rows_with_reads).collect();
    let middles: Vec<_> = columns.iter().filter_map(|rows| rows.get(rows.len() / 2)).collect();
    assert!(middles.is_sorted() && middles.first() < middles.last(), "{columns:?}");
    assert!(!columns.last().unwrap().contains(middles[0]), "the first hotspot has cooled: {columns:?}");

    // scripts/test reports a missing browser.
    let Some(document) = open_in_chromium(&file) else { return };
    let cells = between(&document, "id=\"reads\"", "</svg>").split("<rect").skip(1);
    let drawn: Vec<usize> = cells.map(|cell| between(cell, " y=\"", "\"").parse().unwrap()).collect();
    assert_eq!(drawn, columns.concat());
    assert!(between(&document, "id=\"keys\"", "</section>").contains("&lt;/script&gt;&lt;img&gt;"));
    assert!(between(&document, "id=\"forecast\"", "</section>").contains("COST/MONTH"));
    assert!(between(&document, "id=\"rows\"", "<h2>").contains("&lt;img&gt;\"</div>"), "row labels are text");
}

fn rows_with_reads(column: &Value) -> Vec<usize> {
    let sources: Vec<Vec<f64>> = serde_json::from_value(column["reads"].clone()).unwrap();
    (0..sources[0].len()).filter(|row| sources.iter().any(|rates| rates[*row] > 0.0)).collect()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

/// The document after its script has run, or `None` without `chromium` on the PATH.
fn open_in_chromium(file: &Path) -> Option<String> {
    let mut browser = Command::new("chromium");
    browser.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync", "--dump-dom"]);
    browser.args(["--disable-background-networking", "--disable-component-update"]);
    browser.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
    browser.arg(format!("--user-data-dir={}", file.with_extension("profile").display())).arg(file);
    match browser.output() {
        Ok(output) if output.status.success() => Some(String::from_utf8_lossy(&output.stdout).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        failed => panic!("{failed:?}"),
    }
}
