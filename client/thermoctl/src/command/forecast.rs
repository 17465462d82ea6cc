//! `tiers --forecast`: what each tier would serve and cost at other sizes.

use std::collections::BTreeMap;

use serde::Serialize;
use thermocline_crds::v1alpha1::{SizeForecast, TierForecast};
use thermocline_fleet::forecast::{combine, price};
use thermocline_proto::v1::TierStatus;

use super::Ended;
use crate::{
    answers::{Answers, Coverage},
    context::Context,
    output::{bytes, percent},
};

pub(super) const HEADER: [&str; 7] = ["TIER", "SIZE", "CAPACITY", "COST/MONTH", "SHARE", "HIT RATIO", "FULL IN"];

#[derive(Debug, Serialize)]
pub(super) struct TierView {
    tier: String,
    rank: u32,
    #[serde(flatten)]
    forecast: TierForecast,
}

#[derive(Debug, Serialize)]
struct ForecastView {
    tiers: Vec<TierView>,
    #[serde(flatten)]
    coverage: Coverage,
}

pub(super) async fn run(context: &Context) -> Ended {
    let Answers { told, coverage } = context.nodes().await?.statuses().await?;
    let view = ForecastView { tiers: views(told.iter().flat_map(|(_, status)| &status.tiers)), coverage };
    context.printer.print(&view, |view| {
        let (rows, notes) = rows_and_notes(&view.tiers);
        let mut lines = vec![context.printer.table(&HEADER, rows).trim_end().to_owned()];
        lines.extend(notes);
        lines.join("\n")
    })?;
    Ok(view.coverage.conclude(&context.printer))
}

pub(super) fn rows_and_notes(tiers: &[TierView]) -> (Vec<Vec<String>>, Vec<String>) {
    let sizes = || tiers.iter().flat_map(|tier| tier.forecast.sizes.iter().map(move |size| (&tier.tier, size)));
    let is_under_a_cent = |cost: f64| cost > 0.0 && cost < 0.01;
    let decimals = if sizes().any(|(_, size)| is_under_a_cent(size.cost_per_month)) { 4 } else { 2 };
    let rows = sizes().map(|(tier, size)| row(tier, size, decimals));
    let notes = tiers.iter().filter_map(|tier| Some(format!("{}: {}", tier.tier, tier.forecast.message.as_ref()?)));
    (rows.collect(), notes.collect())
}

pub(super) fn views<'a>(statuses: impl IntoIterator<Item = &'a TierStatus>) -> Vec<TierView> {
    let mut tiers: BTreeMap<(u32, String), Vec<&TierStatus>> = BTreeMap::new();
    for status in statuses {
        tiers.entry((status.rank, status.name.clone())).or_default().push(status);
    }
    let views = tiers.into_iter().map(|((rank, tier), nodes)| {
        let forecast = combine(&nodes, price(&nodes)).unwrap_or_else(|| TierForecast {
            reason: "NotReported".to_owned(),
            message: Some("no node reports a forecast; upgrade the nodes".to_owned()),
            ..TierForecast::default()
        });
        TierView { tier, rank, forecast }
    });
    views.collect()
}

fn row(tier: &str, size: &SizeForecast, decimals: usize) -> Vec<String> {
    let share = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| percent(value / 100.0));
    vec![
        tier.to_owned(),
        if size.scale == 1.0 { "current".to_owned() } else { format!("{}x", size.scale) },
        bytes(size.capacity_bytes.unsigned_abs()),
        format!("{:.decimals$}", size.cost_per_month),
        share(size.read_share_percent),
        share(size.hit_percent),
        match size.days_until_full {
            Some(days) if days > 0.0 => format!("{days:.1} days"),
            Some(_) => "full".to_owned(),
            None => "-".to_owned(),
        },
    ]
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1;

    use super::*;

    #[test]
    fn a_row_has_the_declared_price_or_that_of_the_medium() {
        let curve = vec![v1::ForecastPoint { scale: 2.0, reads_per_second: 8.0 }];
        let mut tier = TierStatus {
            name: "hot".to_owned(),
            medium: "NVMe".to_owned(),
            capacity_bytes: 1 << 30,
            forecast: Some(v1::TierForecast { offered_reads_per_second: 10.0, curve, ..v1::TierForecast::default() }),
            ..TierStatus::default()
        };
        let twice = |tier: &TierStatus| rows_and_notes(&views([tier])).0.remove(3);
        assert_eq!(twice(&tier), ["hot", "2x", "2.0 GiB", "0.60", "80.0 %", "80.0 %", "-"]);
        tier.cost_per_gib_month = Some(2.0);
        assert_eq!(twice(&tier)[3], "4.00");
        for (price, decimals) in [(0.06, 2), (0.008, 4)] {
            tier.cost_per_gib_month = Some(price);
            let (rows, _) = rows_and_notes(&views([&tier]));
            assert!(rows.iter().all(|row| row[3].len() == "0.".len() + decimals), "{rows:?}");
        }
    }

    #[test]
    fn a_tier_of_older_nodes_is_listed_with_the_reason() {
        assert_eq!(views([&TierStatus::default()])[0].forecast.reason, "NotReported");
    }
}
