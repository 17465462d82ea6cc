//! The storage cost of both systems, from the size of their files.

use super::system::Stored;
use crate::report::Report;
use crate::tiers::dataset::MIB;

/// Assumed prices, in dollars per TB.
const NVME_PRICE: f64 = 300.0;
const PRICES: [(&str, f64); 3] = [("NVMe", NVME_PRICE), ("SSD", 100.0), ("HDD", 20.0)];

/// Reports the files per copy, and their cost with each kind of slow device.
pub fn report(report: &mut Report, [ours, theirs]: [Stored; 2], data_bytes: u64) {
    for (name, bytes) in [
        ("fast tier", ours.fast),
        ("logs", ours.fast_logs),
        ("slow tier", ours.slow),
        ("Kvrocks", theirs.slow),
        ("WAL of Kvrocks", theirs.slow_logs),
    ] {
        report.single(&format!("files per copy: {name}"), "MiB", &[(bytes / MIB) as f64], "", |_| true);
    }
    for (medium, price) in PRICES {
        let costs = (cost(ours, price, data_bytes), cost(theirs, price, data_bytes));
        report.pair(&format!("storage cost per copy on {medium}"), "$/TB", &[costs], "", |_| true);
    }
}

/// Dollars per TB of data.
fn cost(stored: Stored, slow_price: f64, data_bytes: u64) -> f64 {
    let fast = (stored.fast + stored.fast_logs) as f64 * NVME_PRICE;
    (fast + (stored.slow + stored.slow_logs) as f64 * slow_price) / data_bytes as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_logs_have_the_price_of_their_device() {
        let stored = Stored { fast: 10, fast_logs: 5, slow: 100, slow_logs: 20 };
        assert_eq!(PRICES.map(|(_, price)| cost(stored, price, 100)), [405.0, 165.0, 69.0]);
    }
}
