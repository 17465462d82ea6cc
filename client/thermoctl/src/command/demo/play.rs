//! The load and what happens during it: the hot set is promoted, the nodes are balanced, one is lost and replaced.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use thermocline_client::Client;
use thermocline_proto::v1::NodeStatus;

use super::{
    balance::Evening,
    disaster::{self, Recovery},
    load::DemoTarget,
    phases::{Phase, Sample, Sizes, Tiering},
    progress::Step,
    residency::{self, Residency},
    stage::Stage,
    summary::Summary,
    written::Written,
};
use crate::{
    CommandError,
    output::{percent, rate},
    workload::{self, KeyDistribution, Live, Mix, Pace, Plan, Report, Stop},
};

/// Of the operations, reads.
const READS: f64 = 0.95;
/// One record in so many is hot ...
const HOT_ONE_IN: usize = 10;
/// ... and the hot records get this share of the operations.
const HOT_OPERATIONS: f64 = 0.95;
/// Enough that concurrent reads of a shard share their leadership checks.
const WORKERS: u64 = 192;
/// The first phase is short, because promotion begins with the load.
const FIRST_PHASE: Duration = Duration::from_secs(3);
const PHASE: Duration = Duration::from_secs(5);
/// The time for balancing before the load begins.
const BALANCING: Duration = Duration::from_secs(30);
/// The time for balancing after the loss.
const AFTER_LOSS: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_secs(1);

/// What was measured.
pub(super) struct Played {
    pub(super) load: Report,
    pub(super) tiering: Tiering,
    pub(super) recovery: Recovery,
    pub(super) evening: Evening,
}

/// Runs the load for `warm_up`, destroys a node, and keeps the load running until that node is replaced.
pub(super) async fn play(
    stage: Stage<'_>,
    client: &Client,
    written: Arc<Written>,
    mut evening: Evening,
    warm_up: Duration,
    seed: u64,
) -> Result<Played, CommandError> {
    // Shard moves that ran during the first phase would slow it, and their end would look like a gain of tiering.
    stage.progress.start(Step::Rebalance);
    evening.play(stage, BALANCING).await;
    let records = written.records();
    let hot: Vec<_> = records.iter().step_by(HOT_ONE_IN).take(records.len() / HOT_ONE_IN).collect();
    let resident_before = Box::pin(residency::sample(stage, &hot)).await;
    let plan = plan(records.len(), seed);
    stage.progress.start(Step::WarmUp);
    stage.progress.log(&format!(
        "Running the load for {} s, then killing a node. {} reads, the rest writes; {}, scattered over all keys; seed {seed}",
        warm_up.as_secs(),
        percent(READS),
        plan.distribution,
    ));
    let live = Arc::new(Live::default());
    let script = async {
        let window = PHASE.min(warm_up / 2);
        let promotion = async {
            let end = tokio::time::Instant::now() + warm_up;
            let before = measure(stage, &live, FIRST_PHASE.min(window)).await;
            tokio::time::sleep_until(end - window).await;
            (before, measure(stage, &live, window).await)
        };
        let ((before, after), ()) = tokio::join!(promotion, evening.play(stage, warm_up));
        // Only now, because the row caches can grow under load.
        let statuses = stage.statuses().await;
        let sizes = Sizes::of(records.iter().map(size).sum(), hot.iter().copied().map(size), &statuses);
        let residency = Residency { before: resident_before, after: Box::pin(residency::sample(stage, &hot)).await };
        stage.progress.start(Step::NodeLoss);
        let recovery = disaster::play(stage).await?;
        stage.progress.log(&format!("shard placement after recovery:\n{}", stage.spread().await));
        evening.skip_repairs(stage);
        evening.play(stage, AFTER_LOSS).await;
        let last = measure(stage, &live, window).await;
        live.cancel();
        Ok((Tiering { sizes, residency, before, after, last }, recovery))
    };
    let (load, (tiering, recovery)) =
        tokio::try_join!(replay(stage, client, Arc::clone(&written), &plan, &live), script)?;
    Ok(Played { load, tiering, recovery, evening })
}

/// A load that runs until it is cancelled. The records are shuffled, so its hot set is scattered.
fn plan(records: usize, seed: u64) -> Plan {
    Plan {
        mix: Mix::read_update(READS),
        distribution: KeyDistribution::Hotspot { records: 1.0 / HOT_ONE_IN as f64, operations: HOT_OPERATIONS },
        records: records as u64,
        max_scan: 1,
        workers: WORKERS,
        pace: Pace::Closed,
        stop: Stop::Operations(u64::MAX),
        seed,
    }
}

fn size((key, value): &(Bytes, Bytes)) -> u64 {
    (key.len() + value.len()) as u64
}

async fn sample(stage: Stage<'_>, live: &Live) -> (Sample, Vec<NodeStatus>) {
    let statuses = stage.statuses().await;
    (Sample::of(&statuses, live.answered(), Instant::now()), statuses)
}

async fn measure(stage: Stage<'_>, live: &Live, time: Duration) -> Phase {
    let (start, _) = sample(stage, live).await;
    tokio::time::sleep(time).await;
    sample(stage, live).await.0.since(&start)
}

/// Runs the load, and shows its progress.
async fn replay(
    stage: Stage<'_>,
    client: &Client,
    written: Arc<Written>,
    plan: &Plan,
    live: &Arc<Live>,
) -> Result<Report, CommandError> {
    let target = DemoTarget::new(client.clone(), written)
        .ok_or_else(|| CommandError::Usage("latencies cannot be measured".to_owned()))?;
    let target = Arc::new(target);
    let display = async {
        let (mut earlier, _) = sample(stage, live).await;
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + TICK, TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let (now, statuses) = sample(stage, live).await;
            stage.progress.status(&line(&now.since(&earlier), target.recent(), &statuses));
            earlier = now;
        }
    };
    tokio::select! {
        report = workload::run(Arc::clone(&target), plan, Arc::clone(live)) => Ok(report),
        never = display => never,
    }
}

/// The line of progress: the last second of the load, and how full the tiers are.
fn line(phase: &Phase, (p50, p99): (u64, u64), statuses: &[NodeStatus]) -> String {
    let tiers = Summary::of(statuses, &[]).tiers;
    let fill = tiers.iter().map(|tier| {
        format!("{} {:.0} %", tier.tier, 100.0 * tier.used_bytes as f64 / tier.capacity_bytes.max(1) as f64)
    });
    format!(
        "{}  {}  p50 {p50} us  p99 {p99} us  full: {}",
        rate(phase.operations_per_second),
        phase.shares(),
        fill.collect::<Vec<_>>().join(", ")
    )
}
