//! `recover`: brings back the shards that have lost their quorum, from the surviving nodes.

mod plan;
mod restores;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use thermocline_client::Authenticated;
use thermocline_proto::v1::{self, clocks_client::ClocksClient, recovery_client::RecoveryClient};
use tokio::time::Instant;
use tonic::{Response, Status};

use self::{
    plan::{Plan, Refusal, Replica},
    restores::Source,
    view::View,
};
use super::Ended;
use crate::{
    CommandError, ExitCode,
    answers::Answers,
    cli::RecoverArguments,
    context::{Context, Node},
    output::{bound, printable},
};

/// How long a forced replica may take to apply its log.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SURVEY_RETRIES: u32 = 3;
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(context: &Context, arguments: &RecoverArguments) -> Ended {
    let (nodes, reports, plan) = Box::pin(survey(context)).await?;
    let (mut survivors, printer) = (Survivors(nodes), context.printer);
    let source = Source::find(context, survivors.time().await);
    let mut view = View::new(&plan, &reports, &source);
    if let Some(confirmed) = arguments.plan.as_ref().filter(|confirmed| **confirmed != view.plan) {
        printer.print(&view, |view| view.table(&printer))?;
        return Err(refused(format!(
            "the plan has changed: its digest is not {confirmed:?}; nothing was done, so review it again"
        )));
    }
    if plan.is_empty() {
        printer.print(&view, |view| view.table(&printer))?;
        return Ok(ExitCode::Success);
    }
    check_lost(&plan, &arguments.lost)?;
    let advice = format!(
        "nothing was changed; if the lost nodes are stopped and cannot be brought back, pass --yes --plan {}",
        view.plan
    );
    // A survivor that is only restarting looks lost too.
    let is_reviewed = arguments.plan.is_some() || !arguments.lost.is_empty();
    if arguments.yes && !is_reviewed && reports.iter().all(|report| report.replicas.is_empty()) {
        printer.print(&view, |view| view.table(&printer))?;
        return Err(refused(format!("no running node has a replica, so the plan gives up all data; {advice}")));
    }
    if !arguments.yes {
        printer.print(&view, |view| view.table(&printer))?;
        printer.remark(&printable(&advice));
        return Ok(ExitCode::Success);
    }

    // Before any change: a second run no longer finds the ranges that this one has recreated.
    for gap in plan.gaps.iter().filter(|gap| gap.has_records()) {
        let (start, end) = (bound(&gap.start, "the first key"), bound(&gap.end, "the last key"));
        let (advice, command) = (source.advice(), source.command(&gap.start, &gap.end));
        printer.warn(&format!("the records from {start} to {end} are lost (the lost nodes' volumes stay until you delete them); {advice}:\n  {command}"));
    }
    survivors.0.retain(|node, _| !plan.fence.nodes.contains(node));
    let unfinished = "the recovery has begun, and `thermoctl recover` prints the plan for the rest";
    Box::pin(survivors.recover(&plan)).await.map_err(|error| error.having_done(unfinished.to_owned()))?;
    view.recovered = true;
    let printed = printer.print(&view, |view| view.table(&printer));
    printed.map_err(|error| error.having_done("the shards were recovered".to_owned()))?;
    printer.warn("the shards are recovered, without the writes that only the lost nodes had; each has one replica until it is re-replicated");
    Ok(ExitCode::Success)
}

/// The nodes that report, their reports, and the plan. Nodes and replicas that are just starting get a few more attempts.
async fn survey(context: &Context) -> Result<(BTreeMap<u64, Node>, Vec<v1::Survivor>, Plan), CommandError> {
    let mut retries = 0..SURVEY_RETRIES;
    loop {
        let nodes = context.nodes().await?.all;
        let outcomes = join_all(nodes.iter().map(describe)).await;
        let ids: Vec<_> = outcomes.iter().map(|report| report.as_ref().ok().map(|report| report.node)).collect();
        let Answers { told, .. } = Answers::of(nodes.iter().zip(outcomes), false)?;
        let reports: Vec<v1::Survivor> = told.into_iter().map(|(_, report)| report).collect();
        let reached = ids.into_iter().zip(nodes).filter_map(|(id, node)| Some((id?, node))).collect();
        match Plan::new(&reports) {
            Err(_) if retries.next().is_some() => tokio::time::sleep(SURVEY_PAUSE).await,
            plan => return Ok((reached, reports, plan.map_err(refused)?)),
        }
    }
}

fn check_lost(plan: &Plan, named: &[String]) -> Result<(), CommandError> {
    if plan.fence.nodes.is_empty() {
        return Err(refused("no node is lost; `thermoctl shards` shows why shards are unavailable"));
    }
    let named: BTreeSet<String> = named.iter().cloned().collect();
    if named.is_empty() || (plan.lost.is_subset(&named) && (&named - &plan.lost).is_subset(&plan.fenced)) {
        return Ok(());
    }
    Err(refused(format!("--lost names {named:?}, but the lost nodes are {:?}; nothing was changed", plan.lost)))
}

fn refused(reason: impl ToString) -> CommandError {
    let detail = printable(&reason.to_string());
    CommandError::Fleet { attempted: "recovering the cluster".to_owned(), detail, code: ExitCode::Failed }
}

async fn call<T, Answer>(
    node: &Node,
    send: impl FnOnce(RecoveryClient<Authenticated>) -> Answer,
) -> Result<T, CommandError>
where
    Answer: Future<Output = Result<Response<T>, Status>>,
{
    node.call("recover", |_| async move { send(RecoveryClient::new(node.channel()?)).await }).await
}

async fn describe(node: &Node) -> Result<v1::Survivor, CommandError> {
    call(node, |mut client| async move { client.describe_survivor(v1::DescribeSurvivorRequest {}).await }).await
}

/// The nodes that took part in the confirmed plan, by id.
struct Survivors(BTreeMap<u64, Node>);

impl Survivors {
    /// The time by the nodes' clocks, which date the backups. This host's clock may be ahead of them.
    async fn time(&self) -> Timestamp {
        let clocks = self.0.values().map(|node| {
            node.call("recover", |_| async {
                ClocksClient::new(node.channel()?).describe_clock(v1::DescribeClockRequest {}).await
            })
        });
        let times = join_all(clocks).await.into_iter().flatten().map(|clock| clock.trusted_ms.unwrap_or(clock.wall_ms));
        times
            .min()
            .and_then(|time| Timestamp::from_millisecond(time.try_into().ok()?).ok())
            .unwrap_or_else(Timestamp::now)
    }

    async fn recover(&self, confirmed: &Plan) -> Result<(), CommandError> {
        for node in self.0.values() {
            let fence = confirmed.fence.clone();
            call(node, |mut client| async move { client.fence_nodes(fence).await }).await?;
        }
        let plan = self.force_quorums().await?;
        for (id, gap) in (confirmed.fence.id_floor..).zip(&plan.gaps) {
            let shown = confirmed.gaps.iter().find(|shown| shown.covers(gap));
            let shown =
                shown.ok_or_else(|| refused("more keys lack a replica than the plan showed; review it again"))?;
            self.discard(&gap.leftovers).await?;
            let request = v1::RecreateShardRequest { id, start: gap.start.clone(), end: gap.end.clone() };
            call(self.node(shown.node)?, |mut client| async move { client.recreate_shard(request).await }).await?;
        }
        Ok(())
    }

    /// Works in rounds, because a forced replica's log may split or merge its shard. Returns a plan with only gaps.
    async fn force_quorums(&self) -> Result<Plan, CommandError> {
        let (mut plan, mut done) = (self.settled_plan().await?, BTreeSet::new());
        while !plan.forced.is_empty() {
            // A frozen shard waits until all shards to its left are recovered.
            let mut round = plan.forced.into_iter();
            let first = round.next();
            let round: Vec<_> = first.into_iter().chain(round.filter(|forced| !forced.winner.state.frozen)).collect();
            for forced in &round {
                let Replica { node, state } = &forced.winner;
                if !done.insert(state.shard) {
                    return Err(refused(format!("shard {} still has no quorum; see its node's log", state.shard)));
                }
                let request = v1::ForceQuorumRequest { replica: state.replica, limit: forced.limit.clone() };
                call(self.node(*node)?, |mut client| async move { client.force_quorum(request).await }).await?;
            }
            plan = self.settled_plan().await?;
            for forced in &round {
                self.discard(&forced.others).await?;
            }
        }
        Ok(plan)
    }

    async fn settled_plan(&self) -> Result<Plan, CommandError> {
        let deadline = Instant::now() + REPLAY_TIMEOUT;
        loop {
            let mut reports = try_join_all(self.0.values().map(describe)).await?;
            // The lost nodes are fenced by now. Any other peer has joined since, and its votes count.
            let joined = reports.iter().flat_map(|report| {
                let peers = report.peers.iter().filter(|peer| !self.0.contains_key(&peer.node));
                peers.map(|peer| v1::Survivor {
                    node: peer.node,
                    cluster_id: report.cluster_id.clone(),
                    ..v1::Survivor::default()
                })
            });
            let joined = Vec::from_iter(joined);
            reports.extend(joined);
            match Plan::new(&reports) {
                Err(Refusal::NotReady { .. }) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                plan => return plan.map_err(refused),
            }
        }
    }

    async fn discard(&self, replicas: &[Replica]) -> Result<(), CommandError> {
        for Replica { node, state } in replicas {
            let request = v1::DiscardReplicaRequest { replica: state.replica };
            call(self.node(*node)?, |mut client| async move { client.discard_replica(request).await }).await?;
        }
        Ok(())
    }

    fn node(&self, id: u64) -> Result<&Node, CommandError> {
        self.0.get(&id).ok_or_else(|| refused(format!("node {id} is not among the survivors")))
    }
}
