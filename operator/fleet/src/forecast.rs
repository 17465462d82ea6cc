//! Combines the nodes' forecasts of a tier, for its status and for `thermoctl tiers --forecast`. Pure.

use thermocline_crds::v1alpha1::{Medium, SizeForecast, TierForecast};
use thermocline_proto::v1;

const SCALES: [f64; 5] = [0.25, 0.5, 1.0, 2.0, 4.0];
const GIB: f64 = (1_u64 << 30) as f64;
const MAX_DAYS: f64 = 3650.0;

/// The forecast of a tier from its status on each node. `None` if no node reports one, as older versions do not.
#[must_use]
pub fn combine(nodes: &[&v1::TierStatus], cost_per_gib_month: f64) -> Option<TierForecast> {
    let (slowest, faster): (Vec<&v1::TierForecast>, Vec<_>) =
        nodes.iter().filter_map(|tier| tier.forecast.as_ref()).partition(|forecast| forecast.slowest);
    if slowest.is_empty() && faster.is_empty() {
        return None;
    }
    let capacity: f64 = nodes.iter().map(|tier| tier.capacity_bytes as f64).sum();
    let size = |scale: f64| {
        let (read_share_percent, hit_percent) = shares(&faster, scale).unzip();
        let days = nodes.iter().filter_map(|tier| days_until_full(tier, scale)).min_by(f64::total_cmp);
        SizeForecast {
            scale,
            capacity_bytes: (capacity * scale) as i64,
            cost_per_month: (capacity * scale / GIB * cost_per_gib_month * 10_000.0).round() / 10_000.0,
            read_share_percent,
            hit_percent,
            days_until_full: days.filter(|days| *days <= MAX_DAYS).map(|days| (days * 10.0).ceil() / 10.0),
        }
    };
    let current = size(1.0);
    let (reason, message) = if !faster.is_empty() && current.hit_percent.is_none() {
        ("TooFewReads", Some("too few reads have reached this tier to tell"))
    } else if !faster.is_empty() || current.days_until_full.is_some() {
        ("Estimated", None)
    } else if slowest.iter().any(|forecast| forecast.growth_bytes_per_day.is_none()) {
        ("TooLittleHistory", Some("growth is known about five minutes after a node starts"))
    } else {
        ("NotGrowing", Some("not full within ten years at its recent growth"))
    };
    Some(TierForecast {
        reason: reason.to_owned(),
        message: message.map(str::to_owned),
        days_until_full: current.days_until_full,
        sizes: SCALES.map(size).into(),
    })
}

/// The read share and the hit ratio in percent, if the nodes with a curve serve most of the reads.
fn shares(nodes: &[&v1::TierForecast], scale: f64) -> Option<(f64, f64)> {
    let (mut served, mut faster, mut cached, mut known, mut unknown) = (0.0, 0.0, 0.0, 0.0, 0.0);
    for node in nodes {
        let tier_reads = node.faster_reads_per_second + node.offered_reads_per_second;
        if let Some(point) = node.curve.iter().find(|point| point.scale == scale) {
            served += point.reads_per_second;
            faster += node.faster_reads_per_second;
            cached += node.cached_reads_per_second;
            known += tier_reads;
        } else {
            unknown += tier_reads;
        }
    }
    let percent = |share: f64| (share * 1000.0).round() / 10.0;
    (known > unknown).then(|| (percent(served / known), percent((cached + faster + served) / (cached + known))))
}

fn days_until_full(tier: &v1::TierStatus, scale: f64) -> Option<f64> {
    let forecast = tier.forecast.as_ref().filter(|forecast| forecast.slowest)?;
    let free = tier.capacity_bytes as f64 * scale - tier.used_bytes as f64;
    // A tier takes no more evictions within 1/64 of its capacity, so it stops growing there.
    if free <= tier.capacity_bytes as f64 * scale / 64.0 {
        return Some(0.0);
    }
    forecast.growth_bytes_per_day.filter(|growth| *growth > 0.0).map(|growth| free / growth)
}

/// The monthly price of a GiB in a tier. A node without a controller knows no price, so its medium's default applies.
#[must_use]
pub fn price(nodes: &[&v1::TierStatus]) -> f64 {
    nodes.iter().find_map(|tier| tier.cost_per_gib_month).unwrap_or_else(|| {
        let is_used = |medium: &Medium| nodes.iter().any(|tier| tier.medium == medium.as_str());
        [Medium::Nvme, Medium::Ssd, Medium::Hdd]
            .into_iter()
            .find(is_used)
            .map_or(0.0, Medium::default_cost_per_gib_month)
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn tier(forecast: v1::TierForecast) -> v1::TierStatus {
        let forecast = Some(forecast);
        v1::TierStatus { capacity_bytes: 8 << 30, used_bytes: 3 << 30, forecast, ..v1::TierStatus::default() }
    }

    /// The row cache serves half of the reads, and the curve is linear.
    fn fast(reads: f64, share: Option<f64>) -> v1::TierStatus {
        let point = |scale: f64| Some(v1::ForecastPoint { scale, reads_per_second: reads * share? * scale });
        tier(v1::TierForecast {
            cached_reads_per_second: reads,
            offered_reads_per_second: reads,
            curve: SCALES.into_iter().filter_map(point).collect(),
            ..v1::TierForecast::default()
        })
    }

    fn slow(growth_bytes_per_day: Option<f64>) -> v1::TierStatus {
        tier(v1::TierForecast { slowest: true, growth_bytes_per_day, ..v1::TierForecast::default() })
    }

    #[test]
    fn nodes_count_by_their_reads_and_all_of_them_cost() {
        let forecast = combine(&[&fast(300.0, Some(0.2)), &fast(100.0, Some(0.1)), &fast(1.0, None)], 0.5).unwrap();
        let twice = &forecast.sizes[3];
        assert_eq!((twice.read_share_percent, twice.hit_percent), (Some(35.0), Some(67.5)));
        assert_eq!((twice.capacity_bytes, twice.cost_per_month), (48 << 30, 24.0));
    }

    #[test]
    fn the_first_node_to_fill_up_sets_the_days() {
        let forecast = combine(&[&slow(Some(GIB)), &slow(Some(GIB / 2.0)), &slow(Some(-GIB))], 0.5).unwrap();
        let days: Vec<_> = forecast.sizes.iter().filter_map(|size| size.days_until_full).collect();
        assert_eq!((forecast.days_until_full, days), (Some(5.0), vec![0.0, 1.0, 5.0, 13.0, 29.0]));
    }

    #[test]
    fn a_missing_estimate_has_a_reason() {
        let reason = |nodes: &[&v1::TierStatus]| combine(nodes, 1.0).unwrap().reason;
        assert_eq!(reason(&[&fast(0.0, None)]), "TooFewReads");
        assert_eq!(reason(&[&fast(1.0, Some(0.1)), &fast(100.0, None)]), "TooFewReads");
        assert_eq!(reason(&[&slow(None)]), "TooLittleHistory");
        assert_eq!(reason(&[&slow(Some(1.0))]), "NotGrowing");
        assert_eq!(combine(&[&v1::TierStatus::default()], 1.0), None);
    }
}
