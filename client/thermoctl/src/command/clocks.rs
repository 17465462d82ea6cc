//! `clocks`: shows the nodes' clocks and the shards whose clock is in the future, and resets those.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use thermocline_proto::v1::{self, clocks_client::ClocksClient};
use tonic::{Code, Response, Status};

use super::Ended;
use crate::{
    CommandError, ExitCode,
    answers::{Answers, Coverage},
    cli::{ClocksArguments, ClocksCommand, ResetArguments},
    context::{Context, Node},
    output::{Printer, count, printable},
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct View {
    nodes: Vec<NodeClock>,
    shards: Vec<ShardClock>,
    /// Whether the shards were reset.
    reset: bool,
    #[serde(flatten)]
    coverage: Coverage,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeClock {
    node: String,
    state: &'static str,
    wall_time: Option<Timestamp>,
    trusted_time: Option<Timestamp>,
}

/// A shard whose clock is in the future.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ShardClock {
    shard: u64,
    leader: Option<String>,
    clock: Option<Timestamp>,
    ahead_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<Records>,
}

#[derive(Debug, Clone, Copy, Serialize)]
struct Records {
    deleted: u64,
    shifted: u64,
    kept: u64,
}

pub(super) async fn run(context: &Context, arguments: &ClocksArguments) -> Ended {
    let (nodes, printer) = (context.nodes().await?, context.printer);
    let Answers { told, coverage } = nodes.each(|node| node.call("clocks", move |_| describe(node))).await?;
    let mut view = View { nodes: Vec::new(), shards: Vec::new(), reset: false, coverage };
    told.into_iter().for_each(|(endpoint, description)| view.add(endpoint.name, description));
    view.shards.sort_by_key(|shard| (shard.shard, shard.leader.is_none()));
    view.shards.dedup_by_key(|shard| shard.shard);
    let Some(ClocksCommand::Reset(arguments)) = &arguments.command else {
        printer.print(&view, |view| view.node_table(&printer) + "\n" + &view.shard_table(&printer))?;
        return Ok(view.coverage.conclude(&printer));
    };

    view.require_trusted_time()?;
    view.shards.retain(|shard| arguments.shard.is_none_or(|only| only == shard.shard));
    let (mut done, mut failures) = (Vec::new(), Vec::new());
    for shard in &mut view.shards {
        let leader = nodes.all.iter().find(|node| Some(&node.endpoint.name) == shard.leader.as_ref());
        match reset(leader, shard.shard, arguments, context.global.timeout).await {
            Ok(records) => {
                shard.records = Some(records);
                done.extend(arguments.yes.then(|| format!("shard {} was reset", shard.shard)));
            }
            Err(status) => failures.push(failure(shard.shard, &status, arguments.yes)),
        }
    }
    CommandError::unless_all(&done, failures)?;
    view.reset = !done.is_empty();
    let printed = printer.print(&view, |view| view.plan(&printer));
    printed.map_err(|error| if view.reset { error.having_done(done.join(", ")) } else { error })?;
    view.advise(&printer);
    // Exit code 5 promises that nothing was changed.
    Ok(match view.coverage.conclude(&printer) {
        ExitCode::Unavailable if view.reset => ExitCode::OutcomeUnknown,
        code => code,
    })
}

/// Returns `None` for a node without the service.
async fn describe(node: &Node) -> Result<Response<Option<v1::ClockDescription>>, Status> {
    match ClocksClient::new(node.channel()?).describe_clock(v1::DescribeClockRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        response => Ok(response?.map(Some)),
    }
}

/// `timeout` applies to each progress message, because the leader reads the whole shard.
async fn reset(
    leader: Option<&Node>,
    shard: u64,
    arguments: &ResetArguments,
    timeout: Duration,
) -> Result<Records, Status> {
    let leader = leader.ok_or_else(|| Status::unavailable("it has no leader"))?;
    let shift_within_ms =
        arguments.shift_ttls_up_to.map_or(0, |ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    let request = v1::ResetShardClockRequest { shard, dry_run: !arguments.yes, shift_within_ms };
    let late = |_| Status::deadline_exceeded(format!("its leader reported no progress for {timeout:?}"));
    let mut client = ClocksClient::new(leader.channel()?);
    let mut stream =
        tokio::time::timeout(timeout, client.reset_shard_clock(request)).await.map_err(late)??.into_inner();
    while let Some(response) = tokio::time::timeout(timeout, stream.message()).await.map_err(late)?? {
        if let v1::ResetShardClockResponse { deleted, shifted, kept, done: true } = response {
            return Ok(Records { deleted, shifted, kept });
        }
    }
    Err(Status::unknown("its leader stopped; `thermoctl clocks` shows whether the clock was reset"))
}

fn failure(shard: u64, status: &Status, is_confirmed: bool) -> CommandError {
    let code = match status.code() {
        Code::Unknown | Code::DeadlineExceeded if is_confirmed => ExitCode::OutcomeUnknown,
        Code::Unavailable | Code::DeadlineExceeded => ExitCode::Unavailable,
        _ => ExitCode::Failed,
    };
    CommandError::Fleet { attempted: format!("resetting shard {shard}"), detail: printable(status.message()), code }
}

impl View {
    fn add(&mut self, node: String, description: Option<v1::ClockDescription>) {
        let Some(description) = description else {
            return self.nodes.push(NodeClock { node, state: "unsupported", wall_time: None, trusted_time: None });
        };
        self.shards.extend(description.shards_ahead.iter().map(|ahead| ShardClock {
            shard: ahead.shard,
            leader: ahead.leads.then(|| node.clone()),
            clock: timestamp(ahead.clock_ms),
            ahead_seconds: ahead.clock_ms.saturating_sub(description.trusted_ms()) / 1000,
            records: None,
        }));
        let state = match description.state() {
            v1::ClockState::InDoubt => "in_doubt",
            v1::ClockState::Trusted => "trusted",
            v1::ClockState::Outlier => "outlier",
        };
        let (wall_time, trusted_time) = (timestamp(description.wall_ms), description.trusted_ms.and_then(timestamp));
        self.nodes.push(NodeClock { node, state, wall_time, trusted_time });
    }

    /// A node without a trusted time cannot tell which of its shards are ahead.
    fn require_trusted_time(&self) -> Result<(), CommandError> {
        let Some(NodeClock { node, wall_time, .. }) = self.nodes.iter().find(|node| node.trusted_time.is_none()) else {
            return Ok(());
        };
        let (problem, code) = match wall_time {
            None => ("is standalone, or runs a version that cannot reset clocks", ExitCode::Failed),
            Some(_) => ("has no trusted time; correct the nodes' clocks and wait a minute", ExitCode::Unavailable),
        };
        let detail = format!("{} {problem}", printable(node));
        Err(CommandError::Fleet { attempted: "resetting the shards' clocks".to_owned(), detail, code })
    }

    fn node_table(&self, printer: &Printer) -> String {
        let row = |NodeClock { node, state, wall_time, trusted_time }: &NodeClock| {
            vec![printable(node), (*state).to_owned(), time_text(*wall_time), time_text(*trusted_time)]
        };
        printer.table(&["NODE", "STATE", "WALL CLOCK", "TRUSTED TIME"], self.nodes.iter().map(row).collect())
    }

    fn none_ahead(&self) -> String {
        let is_complete = !self.coverage.partial && self.nodes.iter().all(|node| node.trusted_time.is_some());
        let scope = if is_complete { "" } else { " on the nodes that report a trusted time" };
        format!("found no shard whose clock is in the future{scope}\n")
    }

    fn shard_table(&self, printer: &Printer) -> String {
        if self.shards.is_empty() {
            return self.none_ahead();
        }
        printer.table(&["SHARD", "LEADER", "CLOCK", "AHEAD BY"], self.shards.iter().map(ShardClock::row).collect())
    }

    fn plan(&self, printer: &Printer) -> String {
        if self.shards.is_empty() {
            return self.none_ahead();
        }
        let header = ["SHARD", "LEADER", "CLOCK", "AHEAD BY", "EXPIRED", "EXPIRY SHIFTED", "EXPIRY KEPT"];
        let table = printer.table(&header, self.shards.iter().map(ShardClock::row).collect());
        let (now, verb) =
            (self.nodes.iter().find_map(|node| node.trusted_time), if self.reset { "were" } else { "will be" });
        format!("{table}\nthe expired records {verb} deleted, and the clocks {verb} set to {}\n", time_text(now))
    }

    fn advise(&self, printer: &Printer) {
        if self.reset || self.shards.is_empty() {
            return;
        }
        if self.shards.iter().filter_map(|shard| shard.records).any(|records| records.kept > 0) {
            printer.remark(
                "a record whose TTL was counted from the wrong clock expires that much too late if its expiry is kept; \
                 --shift-ttls-up-to corrects that, but only as part of the reset",
            );
        }
        printer.remark("nothing was changed; pass --yes to carry out this plan");
    }
}

impl ShardClock {
    fn row(&self) -> Vec<String> {
        let leader = self.leader.as_deref().map_or_else(|| "-".to_owned(), printable);
        let ahead = humantime::format_duration(Duration::from_secs(self.ahead_seconds)).to_string();
        let records =
            self.records.iter().flat_map(|records| [records.deleted, records.shifted, records.kept].map(count));
        [self.shard.to_string(), leader, time_text(self.clock), ahead].into_iter().chain(records).collect()
    }
}

fn timestamp(unix_ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()
}

fn time_text(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "-".to_owned(), |time| format!("{time:.0}"))
}
