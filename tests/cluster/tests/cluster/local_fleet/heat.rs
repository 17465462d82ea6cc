//! The output of `thermoctl heat`.

use futures::future::try_join_all;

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
