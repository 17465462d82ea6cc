//! `heat`: the hottest keys and ranges over all nodes.
//!
//! A row is what one node knows. Nodes with copies of the same data tell each other how hot it is, so of several that know a key
//! the one that knows of most reads is told. A range is one of its node: others may have other data in the same one.

pub(super) mod page;
pub(super) mod recording;
mod timeline;

use std::collections::BTreeSet;

use serde::Serialize;
use thermocline_client::DisplayKey;
use thermocline_proto::{
    FIRST_OWN_KEY,
    v1::{HeatRequest, HeatResponse, KeyHeat, RangeHeat},
};

use super::Ended;
use crate::{
    CommandError,
    answers::{Answers, Coverage},
    args::{HeatArguments, added::HeatOptions},
    context::{Context, Nodes},
    output::{Format, TextField, TextOrBase64, bound, bytes},
};

/// The most keys and ranges that a node returns.
const MAX_KEYS: u32 = 1000;
const MAX_RANGES: u32 = 4096;
/// Requested in addition, to replace the ranges of internal keys.
const SPARE_RANGES: u32 = 256;
/// With these widths, the tables fit in 120 columns.
const KEY_WIDTH: usize = 60;
const BOUND_WIDTH: usize = 20;
const KEY_HEADER: [&str; 6] = ["KEY", "READS/DAY", "WRITES/DAY", "LAST READ", "TIER", "NODE"];

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct HeatView {
    keys: Vec<KeyView>,
    ranges: Vec<RangeView>,
    tracked_bytes: u64,
    #[serde(flatten)]
    coverage: Coverage,
}

/// Heat of a key.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KeyView {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip)]
    shown: String,
    pub(super) reads_per_day: f64,
    pub(super) writes_per_day: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_read_millis_ago: Option<u64>,
    pub(super) tier: String,
    pub(super) node: String,
}

/// Heat of a range.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RangeView {
    start: TextField,
    end: TextField,
    #[serde(skip)]
    clipped: String,
    #[serde(skip)]
    shown: String,
    pub(super) reads_per_day: f64,
    pub(super) writes_per_day: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_read_millis_ago: Option<u64>,
    pub(super) pattern: String,
    pub(super) class: String,
    bytes: Vec<TierBytesView>,
    node: String,
}

#[derive(Debug, Serialize)]
struct TierBytesView {
    tier: String,
    bytes: u64,
}

impl KeyView {
    pub(super) fn of(heat: KeyHeat, node: &str) -> Self {
        let (key, key_base64) = TextOrBase64::of(&heat.key).fields();
        Self {
            key,
            key_base64,
            shown: DisplayKey(&heat.key).to_string(),
            reads_per_day: heat.reads_per_day,
            writes_per_day: heat.writes_per_day,
            last_read_millis_ago: since_read(heat.last_read_ms_ago),
            tier: heat.tier,
            node: node.to_owned(),
        }
    }
}

impl RangeView {
    /// As its node measures it: together, whatever the shards.
    pub(super) fn of(heat: RangeHeat, node: &str) -> Self {
        let (start, end) = (bound(&heat.start, "(first key)"), bound(&heat.end, "(last key)"));
        Self {
            shown: format!("{start} to {end}"),
            clipped: format!("{} to {}", clip(&start, BOUND_WIDTH), clip(&end, BOUND_WIDTH)),
            start: TextField::of(&heat.start),
            end: TextField::of(&heat.end),
            reads_per_day: heat.reads_per_day,
            writes_per_day: heat.writes_per_day,
            last_read_millis_ago: since_read(heat.last_read_ms_ago),
            pattern: heat.pattern,
            class: heat.class,
            bytes: heat.bytes.into_iter().map(|bytes| TierBytesView { tier: bytes.tier, bytes: bytes.bytes }).collect(),
            node: node.to_owned(),
        }
    }

    /// The range as a person reads it.
    pub(super) fn shown(&self) -> &str {
        &self.shown
    }
}

impl HeatView {
    fn of(Answers { told, coverage }: Answers<HeatResponse>, keys: u32, ranges: u32) -> Self {
        let mut view = Self { keys: Vec::new(), ranges: Vec::new(), tracked_bytes: 0, coverage };
        for (node, heat) in told {
            view.tracked_bytes += heat.tracked_bytes;
            view.keys.extend(heat.keys.into_iter().map(|key| KeyView::of(key, &node.name)));
            view.ranges.extend(heat.ranges.into_iter().map(|range| RangeView::of(range, &node.name)));
        }
        view.keys.sort_by(|left, right| right.reads_per_day.total_cmp(&left.reads_per_day));
        each_once(&mut view.keys, |key| &key.shown);
        view.keys.truncate(keys as usize);
        view.ranges.sort_by(|left, right| right.reads_per_day.total_cmp(&left.reads_per_day));
        view.ranges.truncate(ranges as usize);
        view
    }
}

pub(super) async fn run(context: &Context, arguments: &HeatArguments, options: &HeatOptions) -> Ended {
    if let Some(file) = &options.html {
        return Box::pin(page::run(context, file, options.duration, arguments.keys)).await;
    }
    let nodes = context.nodes().await?;
    let mut heat = read(&nodes, arguments.ranges).await?;
    if context.printer.format == Format::Table {
        keep_user_keys(&nodes, &mut heat);
    }
    let view = HeatView::of(heat, arguments.keys, arguments.ranges);
    context.printer.print(&view, |view| tables(context, view))?;
    Ok(view.coverage.conclude(&context.printer))
}

async fn read(nodes: &Nodes, ranges: u32) -> Result<Answers<HeatResponse>, CommandError> {
    let request = HeatRequest { top_keys: MAX_KEYS, ranges: (ranges + SPARE_RANGES).min(MAX_RANGES), window_ms: 0 };
    nodes.call("heat", move |mut admin| async move { admin.heat(request).await }).await
}

fn keep_user_keys(nodes: &Nodes, answers: &mut Answers<HeatResponse>) {
    // A standalone node has no id, and reserves no keys.
    if nodes.all.iter().any(|node| node.id != 0) {
        answers.told.iter_mut().for_each(|(_, heat)| hide_internal_keys(heat));
    }
}

fn hide_internal_keys(heat: &mut HeatResponse) {
    heat.keys.retain(|key| !key.key.starts_with(FIRST_OWN_KEY));
    heat.ranges.retain(|range| !range.start.starts_with(FIRST_OWN_KEY));
    heat.ranges.iter_mut().filter(|range| range.end.starts_with(FIRST_OWN_KEY)).for_each(|range| range.end.clear());
}

/// Keeps the first row of each name.
fn each_once<T>(rows: &mut Vec<T>, name: impl Fn(&T) -> &String) {
    let mut known = BTreeSet::new();
    rows.retain(|row| known.insert(name(row).clone()));
}

/// Shortens a key to `width` characters. It keeps both ends, because keys often share a long prefix.
fn clip(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let tail = text.chars().skip(length - (width - 1) / 2);
    text.chars().take(width / 2).chain(['…']).chain(tail).collect()
}

fn key_row(key: &KeyView, width: usize) -> Vec<String> {
    vec![
        clip(&key.shown, width),
        format!("{:.0}", key.reads_per_day),
        format!("{:.0}", key.writes_per_day),
        ago(key.last_read_millis_ago),
        key.tier.clone(),
        key.node.clone(),
    ]
}

/// The size of a range, and the tier that holds most of it.
fn held(tiers: &[TierBytesView]) -> String {
    let total: u64 = tiers.iter().map(|tier| tier.bytes).sum();
    match tiers.iter().max_by_key(|tier| tier.bytes) {
        Some(most) if total > 0 => {
            format!("{}, {:.0} % {}", bytes(total), 100.0 * most.bytes as f64 / total as f64, most.tier)
        }
        _ => bytes(0),
    }
}

fn tables(context: &Context, view: &HeatView) -> String {
    let keys = view.keys.iter().map(|key| key_row(key, KEY_WIDTH));
    let ranges = view.ranges.iter().map(|range| {
        vec![
            range.clipped.clone(),
            format!("{:.0}", range.reads_per_day),
            format!("{:.0}", range.writes_per_day),
            range.pattern.clone(),
            range.class.clone(),
            held(&range.bytes),
            range.node.clone(),
        ]
    });
    let key_table = context.printer.table(&KEY_HEADER, keys.collect());
    let range_table = context
        .printer
        .table(&["RANGE", "READS/DAY", "WRITES/DAY", "PATTERN", "CLASS", "HELD", "NODE"], ranges.collect());
    format!("{key_table}\n{range_table}")
}

/// How long ago a key was read; nodes say the greatest number where it never was.
fn since_read(millis: u64) -> Option<u64> {
    (millis != u64::MAX).then_some(millis)
}

/// A time span since, coarsely.
pub(super) fn ago(millis: Option<u64>) -> String {
    let Some(millis) = millis else {
        return "never".to_owned();
    };
    let seconds = millis / 1000;
    match seconds {
        0..60 => format!("{seconds}s ago"),
        60..3600 => format!("{}m ago", seconds / 60),
        3600..86_400 => format!("{}h ago", seconds / 3600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_span_is_shown_in_its_largest_unit() {
        assert_eq!(ago(since_read(u64::MAX)), "never");
        assert_eq!(ago(Some(59_999)), "59s ago");
        assert_eq!(ago(Some(60_000)), "1m ago");
        assert_eq!(ago(Some(7_200_000)), "2h ago");
        assert_eq!(ago(Some(200_000_000)), "2d ago");
    }

    #[test]
    fn what_two_nodes_know_of_is_told_once() {
        let mut rows = vec![("b".to_owned(), "n1"), ("a".to_owned(), "n2"), ("b".to_owned(), "n2")];
        each_once(&mut rows, |row| &row.0);
        assert_eq!(rows, [("b".to_owned(), "n1"), ("a".to_owned(), "n2")]);
    }

    #[test]
    fn a_range_of_bytes_is_shown_and_encoded() {
        let view = RangeView::of(RangeHeat { start: vec![0xff].into(), ..RangeHeat::default() }, "n");
        assert_eq!(view.shown(), "b\"\\xff\" to (last key)");
        let json = serde_json::to_value(&view).unwrap_or_default();
        assert_eq!(json["start"]["base64"], "/w==");
        assert_eq!(json["end"], "");
        let view = RangeView::of(RangeHeat { end: "m".into(), ..RangeHeat::default() }, "n");
        assert_eq!(view.shown(), "(first key) to \"m\"");
    }
}
