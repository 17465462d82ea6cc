//! What a move will take and do, as objects say it, and what came of it.

use std::time::Duration;

use thermocline_crds::v1alpha1::{Effect, EffectOutcome, Forecast, MigrationResult};
use thermocline_planner::{self as planner, Figure, FleetState, NodeId, Outcome, Proposal, TierRank};

use super::proposals::name_of;
use super::words::number;
use crate::rebalance::{Known, LoadAverage, named};

/// A forecast as objects say it.
#[must_use]
pub fn told(forecast: &planner::Forecast, known: &Known) -> Forecast {
    let effect = |effect: &planner::Effect| Effect {
        figure: figure_told(effect.figure),
        node: effect.node.map(|node| name_of(known, node)),
        before: effect.before,
        after: effect.after,
    };
    Forecast {
        bytes: number(forecast.bytes),
        milliseconds: milliseconds(forecast.duration),
        effects: forecast.effects.iter().map(effect).collect(),
    }
}

/// So long after a move the averages of load have forgotten all but a seventh of what was before it.
const SETTLED: Duration = LoadAverage::OVER.saturating_mul(2);
/// Later than this they tell of other things than the move.
const OUTDATED: Duration = SETTLED.saturating_mul(3);

/// Whether a figure is an average over time: at the end of a move it still tells how things were before.
fn is_averaged(effect: &EffectOutcome) -> bool {
    matches!(figure(&effect.figure), Some(Figure::CpuPercent | Figure::IoPercent))
}

/// A result as it is told at the end of its move: without the averages.
#[must_use]
pub fn unsettled(mut result: MigrationResult) -> MigrationResult {
    result.effects.iter_mut().filter(|effect| is_averaged(effect)).for_each(|effect| effect.actual = None);
    result
}

/// The same with its averages, taken from `measure`, where they are missing and its move ended long enough `ago`.
pub fn settled(
    told: &MigrationResult,
    ago: Duration,
    measure: impl FnOnce() -> MigrationResult,
) -> Option<MigrationResult> {
    let is_missing = |effect: &EffectOutcome| is_averaged(effect) && effect.actual.is_none();
    if !(SETTLED..OUTDATED).contains(&ago) || !told.effects.iter().any(is_missing) {
        return None;
    }
    let (mut result, now) = (told.clone(), measure());
    for effect in result.effects.iter_mut().filter(|effect| is_missing(effect)) {
        let same = now.effects.iter().find(|now| (&now.figure, &now.node) == (&effect.figure, &effect.node));
        effect.actual = same.and_then(|now| now.actual);
    }
    Some(result)
}

/// What came of a forecast, by the fleet as it is after the move.
#[must_use]
pub fn result(
    proposal: &Proposal,
    forecast: Option<&Forecast>,
    (bytes, took): (u64, Duration),
    after: Option<&FleetState>,
    known: &Known,
) -> MigrationResult {
    let effects = forecast.map(|forecast| forecast.effects.iter().filter_map(|told| effect(told, known)).collect());
    let mut proposal = proposal.clone();
    proposal.forecast.effects = effects.unwrap_or_default();
    let outcome = after.map(|after| Outcome::of(&proposal, bytes, took, after));
    let outcome_told = |figure: planner::FigureOutcome| EffectOutcome {
        figure: figure_told(figure.predicted.figure),
        node: figure.predicted.node.map(|node| name_of(known, node)),
        predicted: figure.predicted.after,
        actual: figure.actual,
    };
    let effects = outcome.map(|outcome| outcome.figures.into_iter().map(outcome_told).collect());
    MigrationResult { bytes: number(bytes), milliseconds: milliseconds(took), effects: effects.unwrap_or_default() }
}

fn effect(told: &Effect, known: &Known) -> Option<planner::Effect> {
    let figure = figure(&told.figure)?;
    let node = match &told.node {
        Some(name) => Some(NodeId(named(known, name)?)),
        None => None,
    };
    Some(planner::Effect { figure, node, before: told.before, after: told.after })
}

fn milliseconds(of: Duration) -> i64 {
    i64::try_from(of.as_millis()).unwrap_or(i64::MAX)
}

const FIGURES: [(&str, Figure); 8] = [
    ("DiskPercent", Figure::DiskPercent),
    ("CpuPercent", Figure::CpuPercent),
    ("IoPercent", Figure::IoPercent),
    ("Members", Figure::Members),
    ("ReadReplicas", Figure::ReadReplicas),
    ("LatencyMillis", Figure::LatencyMillis),
    ("ShardBytes", Figure::ShardBytes),
    ("ShardOperations", Figure::ShardOperations),
];
/// Before the rank of the tier that it is of.
const TIER: &str = "TierPercent/";

fn figure_told(of: Figure) -> String {
    let plain = FIGURES.iter().find(|(_, figure)| *figure == of);
    match (of, plain) {
        (Figure::TierPercent(rank), _) => format!("{TIER}{}", rank.0),
        (_, Some((name, _))) => (*name).to_owned(),
        (other, None) => format!("{other:?}"),
    }
}

fn figure(told: &str) -> Option<Figure> {
    let plain = || FIGURES.iter().find(|(name, _)| *name == told).map(|(_, figure)| *figure);
    let tier = told.strip_prefix(TIER).and_then(|rank| rank.parse().ok());
    tier.map(|rank| Figure::TierPercent(TierRank(rank))).or_else(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(disk: f64, processor: Option<f64>) -> MigrationResult {
        let effect =
            |figure: &str, actual| EffectOutcome { figure: figure.to_owned(), node: None, predicted: 40.0, actual };
        let effects = vec![effect("DiskPercent", Some(disk)), effect("CpuPercent", processor)];
        MigrationResult { effects, ..MigrationResult::default() }
    }

    #[test]
    fn what_a_move_did_to_the_load_is_told_once_when_the_averages_have_settled() {
        let at_the_end = unsettled(measured(41.0, Some(90.0)));
        assert_eq!(at_the_end, measured(41.0, None));
        let after = |told: &MigrationResult, seconds| {
            settled(told, Duration::from_secs(seconds), || measured(55.0, Some(45.0)))
        };
        let whole = measured(41.0, Some(45.0));
        assert_eq!([59, 60, 180].map(|seconds| after(&at_the_end, seconds)), [None, Some(whole.clone()), None]);
        assert_eq!(after(&whole, 61), None);
    }
}
