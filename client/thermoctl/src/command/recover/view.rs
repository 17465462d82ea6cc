//! A recovery plan as it is printed.

use serde::Serialize;
use thermocline_proto::v1;

use super::{plan::Plan, restores::Source};
use crate::output::{Printer, bound, printable};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View {
    pub lost: Vec<String>,
    /// The digest for `--plan`.
    pub plan: String,
    shards: Vec<Shard>,
    pub recovered: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Shard {
    /// `None` for a range that gets a new shard.
    shard: Option<u64>,
    start: String,
    end: String,
    action: &'static str,
    node: String,
    survives: String,
    at_risk: &'static str,
    /// The command that restores a recreated range.
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<String>,
}

impl View {
    pub fn new(plan: &Plan, reports: &[v1::Survivor], source: &Source) -> Self {
        let name = |node: u64| {
            reports.iter().find(|report| report.node == node).map(|report| report.name.clone()).unwrap_or_default()
        };
        let forced = plan.forced.iter().map(|forced| {
            let state = &forced.winner.state;
            let unapplied = state.last_index.saturating_sub(state.applied);
            Shard {
                shard: Some(state.shard),
                start: bound(&state.start, "-"),
                end: bound(forced.end(), "-"),
                action: "keep",
                node: name(forced.winner.node),
                survives: format!("data up to entry {} ({unapplied} unapplied)", state.last_index),
                at_risk: "later writes",
                restore: None,
            }
        });
        let gaps = plan.gaps.iter().map(|gap| Shard {
            shard: gap.end.is_empty().then_some(0),
            start: bound(&gap.start, "-"),
            end: bound(&gap.end, "-"),
            action: "recreate",
            node: name(gap.node),
            survives: "no data replica".to_owned(),
            at_risk: if gap.end.is_empty() { "no user data" } else { "all records" },
            restore: gap.has_records().then(|| source.command(&gap.start, &gap.end)),
        });
        Self {
            lost: plan.lost.iter().cloned().collect(),
            plan: plan.digest(),
            shards: forced.chain(gaps).collect(),
            recovered: false,
        }
    }

    pub fn table(&self, printer: &Printer) -> String {
        if self.shards.is_empty() {
            return "every shard has a quorum; there is nothing to recover\n".to_owned();
        }
        let row = |shard: &Shard| {
            let (id, node) =
                (shard.shard.map_or_else(|| "new".to_owned(), |id| id.to_string()), printable(&shard.node));
            let cells: [&str; 7] = [&id, &shard.start, &shard.end, shard.action, &node, &shard.survives, shard.at_risk];
            Vec::from(cells.map(str::to_owned))
        };
        let header = ["SHARD", "START", "END", "ACTION", "NODE", "SURVIVES", "MAY BE LOST"];
        let lost = if self.lost.is_empty() { "already fenced".to_owned() } else { printable(&self.lost.join(", ")) };
        let table = printer.table(&header, self.shards.iter().map(row).collect());
        let restores = self.shards.iter().filter_map(|shard| shard.restore.as_ref());
        let restores: String = restores.map(|command| format!("  {command}\n")).collect();
        let heading = if restores.is_empty() { "" } else { "\nafter the recovery, restore the recreated ranges:\n" };
        format!("lost nodes: {lost}\nplan: {}\n\n{table}{heading}{restores}", self.plan)
    }
}
