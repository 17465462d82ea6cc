//! `scrub`: verifies the SST files of every node now, waits for the repairs, and reports the damage.

mod losses;
mod view;

use std::time::Duration;

use thermocline_proto::v1::{
    GetScrubStatusRequest, ReplicaCondition, ScrubStatus, StartScrubRequest, scrub_client::ScrubClient,
};
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use self::view::ScrubView;
use super::Ended;
use crate::{
    CommandError, ExitCode,
    answers::Answers,
    cli::ScrubArguments,
    context::{Context, Node},
    output::bytes,
};

const OPERATION: &str = "scrub";
const POLL: Duration = Duration::from_millis(250);
/// During an election a damaged replica knows of no intact one, so that condition must last this long.
const ELECTION: Duration = Duration::from_secs(5);

/// A node's final status, and the number of findings that it had before this command.
type Scrubbed = (ScrubStatus, u64);

pub(super) async fn run(context: &Context, arguments: &ScrubArguments) -> Ended {
    let (nodes, printer) = (context.nodes().await?, context.printer);
    let Answers { told, coverage } = if arguments.status {
        nodes.each(|node| async move { Ok((status(node).await?, 0)) }).await?
    } else {
        printer.remark(&format!("scrubbing {} nodes at {}/s each", nodes.all.len(), bytes(arguments.rate)));
        nodes.each(|node| scrub(node, arguments)).await?
    };
    let view = ScrubView::of(told, coverage);
    printer.print(&view, |view| view.render(&printer))?;
    let code = view.coverage.conclude(&printer);
    if !view.damage_remains {
        return Ok(code);
    }
    printer.warn(&view.advice());
    Ok(ExitCode::Failed)
}

async fn scrub(node: &Node, arguments: &ScrubArguments) -> Result<Scrubbed, CommandError> {
    let mut started = start(node, arguments.rate).await?;
    let mut now = loop {
        tokio::time::sleep(POLL).await;
        let now = status(node).await?;
        if now.last_request < started.last_request {
            // The node has restarted.
            started = start(node, arguments.rate).await?;
        } else if now.completed_request >= started.last_request {
            break now;
        }
    };
    let (scrubbed, mut rebuilding) = (Instant::now(), Instant::now());
    loop {
        let has = |condition| now.replicas.iter().any(|replica| replica.condition() == condition);
        if has(ReplicaCondition::Rebuilding) {
            rebuilding = Instant::now();
        }
        let may_heal =
            has(ReplicaCondition::Rebuilding) || (has(ReplicaCondition::Damaged) && rebuilding.elapsed() < ELECTION);
        if !may_heal || scrubbed.elapsed() >= arguments.rebuild_timeout {
            return Ok((now, started.last_finding));
        }
        tokio::time::sleep(POLL).await;
        let ScrubStatus { files, replicas, .. } = status(node).await?;
        now = ScrubStatus { files, replicas, ..now };
    }
}

async fn start(node: &Node, bytes_per_second: u64) -> Result<ScrubStatus, CommandError> {
    let request = StartScrubRequest { bytes_per_second };
    node.call(OPERATION, |_| async { supported(ScrubClient::new(node.channel()?).start_scrub(request).await) }).await
}

async fn status(node: &Node) -> Result<ScrubStatus, CommandError> {
    let request = GetScrubStatusRequest {};
    node.call(OPERATION, |_| async { supported(ScrubClient::new(node.channel()?).get_scrub_status(request).await) })
        .await
}

fn supported(response: Result<Response<ScrubStatus>, Status>) -> Result<Response<ScrubStatus>, Status> {
    response.map_err(|status| match status.code() {
        Code::Unimplemented => Status::unimplemented("the node is standalone, or its version has no scrub"),
        _ => status,
    })
}
