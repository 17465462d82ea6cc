//! `slow`: the slow logs of all nodes, merged.

use std::{cmp::Reverse, collections::BTreeMap};

use jiff::Timestamp;
use serde::Serialize;
use thermocline_proto::v1::{self, slow_log_client::SlowLogClient};
use tonic::{Code, Response, Status};

use super::Ended;
use crate::{
    answers::{Answers, Coverage},
    cli::SlowArguments,
    context::{Context, Node},
    output::{Printer, TextField, bound, nanos},
};

const STAGES: [&str; 5] = ["FORWARD", "QUEUE", "DEVICE", "LATCH", "COMMIT"];
const KEY_COLUMNS: usize = 32;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SlowView {
    requests: Vec<RequestView>,
    /// By node.
    threshold_micros: BTreeMap<String, i64>,
    #[serde(flatten)]
    coverage: Coverage,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RequestView {
    node: String,
    id: u64,
    ended_at_ms: u64,
    duration_micros: u64,
    command: String,
    commands: u64,
    keys: Vec<TextField>,
    has_more_keys: bool,
    client: String,
    client_name: String,
    cause: String,
    tier: Option<String>,
    stage_micros: BTreeMap<String, u64>,
    /// The command and its first key, for the table.
    #[serde(skip)]
    summary: String,
}

pub(super) async fn run(context: &Context, arguments: &SlowArguments) -> Ended {
    let (nodes, printer) = (context.nodes().await?, context.printer);
    let Answers { told, coverage } = nodes.each(|node| node.call("slow", move |_| fetch(node, arguments))).await?;
    let mut view = SlowView { requests: Vec::new(), threshold_micros: BTreeMap::new(), coverage };
    for (node, log) in told {
        view.requests.extend(log.requests.into_iter().map(|request| RequestView::of(&node.name, request)));
        view.threshold_micros.insert(node.name, log.threshold_us);
    }
    view.requests.sort_by_key(|request| Reverse(request.ended_at_ms));
    view.requests.truncate(arguments.limit);
    printer.print(&view, |view| view.render(&printer))?;
    Ok(view.coverage.conclude(&printer))
}

async fn fetch(node: &Node, arguments: &SlowArguments) -> Result<Response<v1::ListSlowRequestsResponse>, Status> {
    let explain = |status: Status| match status.code() {
        Code::Unimplemented => Status::unimplemented("the node's version or layer has no slow log"),
        _ => status,
    };
    let mut client = SlowLogClient::new(node.channel()?);
    let threshold_us = arguments.threshold.map(|time| i64::try_from(time.as_micros()).unwrap_or(i64::MAX));
    if threshold_us.is_some() || arguments.reset {
        let update = v1::UpdateSlowLogRequest { threshold_us, reset: arguments.reset };
        client.update_slow_log(update).await.map_err(explain)?;
    }
    client.list_slow_requests(v1::ListSlowRequestsRequest {}).await.map_err(explain)
}

impl SlowView {
    fn render(&self, printer: &Printer) -> String {
        if self.requests.is_empty() {
            return "no slow requests\n".to_owned();
        }
        let mut header = vec!["ENDED (UTC)", "NODE", "TOTAL", "CAUSE", "TIER"];
        header.extend(STAGES);
        header.push("REQUEST");
        printer.table(&header, self.requests.iter().map(RequestView::row).collect())
    }
}

impl RequestView {
    fn of(node: &str, request: v1::SlowRequest) -> Self {
        let key = request.keys.first().map(|key| bound(key, "")).unwrap_or_default();
        let is_partial = request.keys.len() > 1 || request.has_more_keys || key.chars().count() > KEY_COLUMNS;
        Self {
            summary: format!("{} {key:.KEY_COLUMNS$}{}", request.command, if is_partial { " ..." } else { "" }),
            node: node.to_owned(),
            id: request.id,
            ended_at_ms: request.ended_at_ms,
            duration_micros: request.duration_us,
            command: request.command,
            commands: request.commands,
            keys: request.keys.iter().map(|key| TextField::of(key)).collect(),
            has_more_keys: request.has_more_keys,
            client: request.client,
            client_name: request.client_name,
            cause: request.cause,
            tier: (!request.tier.is_empty()).then_some(request.tier),
            stage_micros: request.stages.into_iter().map(|time| (time.stage, time.duration_us)).collect(),
        }
    }

    fn row(&self) -> Vec<String> {
        let time = |micros: u64| if micros == 0 { "-".to_owned() } else { nanos(micros.saturating_mul(1000)) };
        let ended = Timestamp::from_millisecond(self.ended_at_ms.cast_signed()).unwrap_or_default();
        let mut row = vec![
            ended.strftime("%m-%d %H:%M:%S").to_string(),
            self.node.clone(),
            time(self.duration_micros),
            self.cause.clone(),
            self.tier.as_deref().unwrap_or("-").to_owned(),
        ];
        row.extend(STAGES.map(|stage| time(self.stage_micros.get(&stage.to_lowercase()).copied().unwrap_or(0))));
        row.push(self.summary.clone());
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_each_stage_in_its_column_and_a_clipped_key() {
        let request = v1::SlowRequest {
            duration_us: 21_000,
            command: "GET".to_owned(),
            keys: vec!["k".repeat(100).into()],
            cause: "device".to_owned(),
            tier: "cold".to_owned(),
            stages: vec![v1::StageTime { stage: "device".to_owned(), duration_us: 20_000 }],
            ..v1::SlowRequest::default()
        };
        let row = RequestView::of("main-0", request).row();
        assert_eq!(row[..10].join("|"), "01-01 00:00:00|main-0|21.0 ms|device|cold|-|-|20.0 ms|-|-");
        assert_eq!(row[10].len(), "GET  ...".len() + KEY_COLUMNS, "{row:?}");
    }
}
