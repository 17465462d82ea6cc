//! `stats`: the engine statistics of every node, and their totals.

mod table;
mod view;

use thermocline_proto::v1::{GetStatisticsRequest, NodeStatistics, statistics_client::StatisticsClient};
use tonic::{Code, Response, Status};

use self::view::StatsView;
use super::Ended;
use crate::{
    ExitCode,
    answers::Answers,
    cli::StatsArguments,
    context::{Context, Node},
    output::{Format, Printer},
};

const OPERATION: &str = "stats";

pub(super) async fn run(context: &Context, arguments: &StatsArguments) -> Ended {
    let printer = if arguments.json { Printer { format: Format::Json, ..context.printer } } else { context.printer };
    let nodes = context.nodes().await?;
    let Answers { told, coverage } = nodes.each(|node| node.call(OPERATION, move |_| fetch(node))).await?;
    let view = StatsView::of(told, coverage);
    printer.print(&view, |view| table::render(view, &printer))?;
    let code = view.coverage.conclude(&printer);
    if view.unsupported.is_empty() {
        return Ok(code);
    }
    printer.warn(&format!(
        "no statistics from {}: these nodes run a version without the Statistics service; upgrade them, or use \
         `thermoctl tiers` and `thermoctl top`",
        view.unsupported.join(", ")
    ));
    Ok(if code == ExitCode::Success { ExitCode::Failed } else { code })
}

/// Returns `None` for a node that predates the service.
async fn fetch(node: &Node) -> Result<Response<Option<NodeStatistics>>, Status> {
    match StatisticsClient::new(node.channel()?).get_statistics(GetStatisticsRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        response => Ok(response?.map(Some)),
    }
}
