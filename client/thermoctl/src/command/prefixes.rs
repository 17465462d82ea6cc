//! `tiers --by-prefix`: the size and cost of each prefix rule in each tier.

use serde::Serialize;
use thermocline_crds::v1alpha1::{PrefixStatus, key_fields};
use thermocline_fleet::prefixes::usage;
use thermocline_proto::v1::{self, prefixes_client::PrefixesClient};
use tonic::{Code, Response, Status};

use super::Ended;
use crate::{
    CommandError,
    answers::{Answers, Coverage},
    context::{Context, Node},
    output::{bytes, printable},
};

const HEADER: [&str; 8] = ["RULE", "PREFIX", "TIER", "USED", "ALL REPLICAS", "COST/MONTH", "QUOTA", "STATE"];

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RuleView {
    #[serde(flatten)]
    usage: PrefixStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
}

#[derive(Debug, Serialize)]
struct PrefixesView {
    prefixes: Vec<RuleView>,
    #[serde(flatten)]
    coverage: Coverage,
}

pub(super) async fn run(context: &Context) -> Ended {
    let nodes = context.nodes().await?;
    let Answers { told, mut coverage } = nodes.each(ask).await?;
    let mut reports = Vec::new();
    for (node, (status, report)) in &told {
        match report {
            Some(report) => reports.push((status, report)),
            None if status.shards.is_empty() => {}
            None => coverage.add(node, "its version has no prefix rules".to_owned()),
        }
    }
    let view = PrefixesView { prefixes: views(&reports), coverage };
    context.printer.print(&view, |view| {
        if view.prefixes.is_empty() {
            return "no node has prefix rules: set spec.prefixes in the cluster's MigrationPolicy".to_owned();
        }
        let table = context.printer.table(&HEADER, view.prefixes.iter().flat_map(rows).collect());
        let mut lines = vec![table.trim_end().to_owned()];
        for RuleView { usage, .. } in &view.prefixes {
            lines.extend(usage.message.iter().map(|message| printable(&format!("{}: {message}", usage.name))));
        }
        lines.join("\n")
    })?;
    Ok(view.coverage.conclude(&context.printer))
}

async fn ask(node: &Node) -> Result<(v1::NodeStatus, Option<v1::PrefixReport>), CommandError> {
    let report = node.call("prefix report", |_| read_report(node)).await?;
    Ok((node.status().await?, report))
}

/// Returns `None` for a node without the service.
async fn read_report(node: &Node) -> Result<Response<Option<v1::PrefixReport>>, Status> {
    match PrefixesClient::new(node.channel()?).get_report(v1::GetPrefixReportRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        response => Ok(response?.map(Some)),
    }
}

fn views(nodes: &[(&v1::NodeStatus, &v1::PrefixReport)]) -> Vec<RuleView> {
    let mut views: Vec<RuleView> = Vec::new();
    for rule in nodes.iter().flat_map(|(_, report)| &report.rules).filter_map(|one| one.rule.as_ref()) {
        if views.iter().all(|view| view.usage.name != rule.name) {
            let (prefix, prefix_base64) = key_fields(&rule.prefix);
            views.push(RuleView { usage: usage(rule, nodes), prefix, prefix_base64 });
        }
    }
    views
}

/// The rule's total, and then its tiers.
fn rows(view: &RuleView) -> Vec<Vec<String>> {
    let rule = &view.usage;
    let cost = |amount: f64| format!("{amount:.4}");
    let encoded = || format!("{} (base64)", view.prefix_base64.as_deref().unwrap_or_default());
    let mut rows = vec![vec![
        rule.name.clone(),
        view.prefix.as_deref().map_or_else(encoded, printable),
        "(all)".to_owned(),
        bytes(rule.used_bytes),
        bytes(rule.tiers.iter().map(|tier| tier.stored_bytes).sum()),
        cost(rule.cost_per_month),
        rule.max_bytes.map_or_else(|| "-".to_owned(), bytes),
        format!("{:?}{}", rule.placement, if rule.over_quota { ", over quota" } else { "" }),
    ]];
    for tier in &rule.tiers {
        let mut row = vec![rule.name.clone(), String::new(), tier.tier.clone()];
        row.extend([bytes(tier.used_bytes), bytes(tier.stored_bytes), cost(tier.cost_per_month)]);
        row.resize(HEADER.len(), String::new());
        rows.push(row);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_listed_once_with_the_sum_of_its_nodes() {
        let tier = v1::TierStatus { name: "hot".to_owned(), cost_per_gib_month: Some(0.5), ..Default::default() };
        let status = v1::NodeStatus { tiers: vec![tier], ..Default::default() };
        let size = |gib: u64| vec![v1::TierBytes { tier: "hot".to_owned(), bytes: gib << 30 }];
        let rule = v1::PrefixRule {
            name: "logs".to_owned(),
            prefix: vec![0xfe_u8].into(),
            over_quota: true,
            ..Default::default()
        };
        let rule =
            v1::PrefixRuleReport { rule: Some(rule), led_bytes: size(1), stored_bytes: size(2), ..Default::default() };
        let report = v1::PrefixReport { rules: vec![rule], ..Default::default() };
        let views = views(&[(&status, &report), (&status, &report)]);
        let table: Vec<String> = views.iter().flat_map(rows).map(|row| row.join("|")).collect();
        let sizes = format!("{}|{}|2.0000", bytes(2 << 30), bytes(4 << 30));
        assert_eq!(
            table,
            [format!("logs|/g== (base64)|(all)|{sizes}|-|Placed, over quota"), format!("logs||hot|{sizes}||")]
        );
    }
}
