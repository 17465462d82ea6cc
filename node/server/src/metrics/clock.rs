//! Metrics of the node's clock and of its shards' clocks.

use prometheus::TextEncoder;
use thermocline_cluster::Cluster;
use thermocline_cluster::clock::offset_seconds;
use thermocline_shard::clock::Standing;

use super::snapshot::Families;
use super::{CLOCK_OFFSET, CLOCK_STATE, REPLICAS_CLOCK_AHEAD};

/// The metrics in the text format. A standalone node expires nothing, and counts as trusted.
pub(crate) fn render(cluster: Option<&Cluster>) -> Result<String, prometheus::Error> {
    let (standing, offset, ahead) = cluster.map_or((Standing::Trusted, 0.0, 0), |Cluster { clock, host, .. }| {
        let (time, now) = (clock.time(), clock.now());
        let clocks = host.all().into_iter().map(|resident| resident.ledger().clock_ms());
        let ahead = clocks.filter(|clock_ms| time.settled_ms().is_some() && time.is_before(*clock_ms)).count();
        (clock.standing(), offset_seconds(now, time), ahead)
    });
    let mut out = Families::default();
    for (state, label) in
        [(Standing::Trusted, "trusted"), (Standing::Outlier, "outlier"), (Standing::InDoubt, "in_doubt")]
    {
        out.set(&CLOCK_STATE, &[label], f64::from(u8::from(state == standing)));
    }
    out.set(&CLOCK_OFFSET, &[], offset);
    out.set(&REPLICAS_CLOCK_AHEAD, &[], ahead as f64);
    TextEncoder::new().encode_to_string(&out.families)
}
