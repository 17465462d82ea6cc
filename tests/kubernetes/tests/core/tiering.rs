//! Heat that moves data between volumes.

use std::fs;

use crate::place::{Place, QUICKSTART, soak};

const LOAD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/load");

/// A number in the output of `kubectl get storagetiers`, or 0 for an empty cell.
fn cell(listing: &str, tier: &str, column: &str) -> f64 {
    let start = listing.find(column).unwrap_or_else(|| panic!("no column {column}:\n{listing}"));
    let row = listing.lines().find(|line| line.starts_with(tier)).expect("the tier is listed");
    row[start..].split(' ').next().and_then(|text| text.parse().ok()).unwrap_or_default()
}

#[test]
fn what_is_read_stays_on_the_fast_volumes_and_the_rest_goes_down_and_the_tiers_say_so() {
    let place = Place::new("tiering");
    // Each medium on volumes of its own.
    let mut tiers = fs::read_to_string(format!("{QUICKSTART}/tiers.yaml")).expect("the tiers");
    for (medium, class) in [("NVMe", "local-nvme"), ("SSD", "local-ssd"), ("HDD", "local-hdd")] {
        let before = format!("medium: {medium}\n");
        assert!(tiers.contains(&before), "{tiers}");
        tiers = tiers.replace(&before, &format!("{before}  storageClassName: {class}\n"));
    }
    place.feed(&["apply", "-f", "-"], &tiers);
    for part in ["cluster", "pool"] {
        place.kubectl(&["apply", "-f", &format!("{QUICKSTART}/{part}.yaml")]);
    }
    place.wait_ready();
    place.kubectl(&["apply", "-f", LOAD]);
    place.pin_shards();
    // The example keeps a record warm for 60 s and hot for 20 s. A short run demotes sooner.
    let window = format!("{}s", (2 * soak().as_secs()).clamp(25, 60));
    let policy = serde_json::json!({"temperatures": {"warm": {"per": window, "readWithin": window}}});
    place.declare("migrationpolicy/by-heat", &policy.to_string());
    let of = |tier: &str, field: &str| -> f64 {
        let told = place.field(&format!("storagetier/{tier}"), &format!("{{.status.pools[0].{field}}}"));
        told.parse().unwrap_or_default()
    };
    // 20,000 records, each on two nodes; of them the thousand that are read.
    place.wait_for("most records to go down", || of("cold", "keys") > 20_000.0);
    place.wait_for("hot to have those that are read", || {
        let (hot, cold) = (of("hot", "keys"), of("cold", "keys"));
        hot > 500.0 && hot < cold / 2.0
    });
    // The figures of "Watch data move between tiers" in docs/get-started/kubernetes.md.
    place.wait_for("the listing to show that memory serves most reads, and cold few", || {
        let listing = place.kubectl(&["get", "storagetiers"]);
        let [hot, warm, cold] = ["hot", "warm", "cold"].map(|tier| cell(&listing, tier, "ALL READS %"));
        let memory = cell(&listing, "cold", "FROM MEMORY %");
        let keys = |tier: &str| cell(&listing, tier, "KEYS");
        keys("cold") > keys("hot") + keys("warm")
            && memory > 85.0
            && cold > 0.0
            && cold < 10.0
            && (memory + hot + warm + cold - 100.0).abs() < 0.5
    });
}
