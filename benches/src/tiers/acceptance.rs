//! The targets of tiering: each measured ratio beside the bound it must keep and the bound it aims for.

use serde::Serialize;

use super::cases::Setup;
use super::devices::{Device, Profile};
use super::name;
use super::plateau::seconds_to_reach;
use super::results::{Results, Run};
use super::store::System::{self, Engine, Fast, Paths};
use super::workload::{Phase, Workload};
use crate::report::median;

use self::Bound::{AtLeast, AtMost};

/// The share of the earlier throughput that counts as recovered.
pub const RECOVERED: f64 = 0.9;
/// The share of an ideal static placement's hits that the engine aims for.
pub const IDEAL_SHARE_AIM: f64 = 0.95;

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

impl Bound {
    pub fn holds(self, value: f64) -> bool {
        match self {
            AtLeast(bound) => value >= bound,
            AtMost(bound) => value <= bound,
        }
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct Check {
    pub case: String,
    pub measure: &'static str,
    /// Infinite (`null` in JSON) for a time that never came.
    pub value: f64,
    pub must: Option<Bound>,
    pub aim: Option<Bound>,
}

/// The checks for which the results have all inputs.
pub fn checks(results: &Results) -> Vec<Check> {
    let mut checks = Vec::new();
    for (setup, phase) in results.phases() {
        let Some(engine) = results.median(setup, Engine, phase) else { continue };
        let case = if setup == Setup::Standard { name(&phase) } else { name(&setup) };
        // The bounds are stated for the SSD profile. Other results are only reported.
        let bounded = engine.dataset.profile == Profile::Ssd;
        for (measure, value, must, aim) in rows(results, engine) {
            let (must, aim) = if bounded { (must, aim) } else { (None, None) };
            checks.extend(value.map(|value| Check { case: case.clone(), measure, value, must, aim }));
        }
    }
    let heat = |run: &Run| Some(100.0 * run.measured.heat_bytes? as f64 / run.dataset.memory_bytes as f64);
    checks.extend(results.runs.iter().filter_map(heat).reduce(f64::max).map(|value| Check {
        case: "all".to_owned(),
        measure: "heat tracking, peak % of the memory budget",
        value,
        must: Some(AtMost(15.0)),
        aim: None,
    }));
    checks
}

/// Measure, value, must and aim.
type Row = (&'static str, Option<f64>, Option<Bound>, Option<Bound>);

fn rows(results: &Results, engine: &Run) -> Vec<Row> {
    let Run { setup, phase, dataset, measured, .. } = engine;
    let baseline = |system: System| results.median(*setup, system, *phase).filter(|run| run.dataset == *dataset);
    let ratio = |system, value: fn(&Run) -> Option<f64>| Some(value(engine)? / value(baseline(system)?)?);
    let throughput = |system| ratio(system, |run| Some(run.measured.throughput));
    let against_paths = |must| ("throughput / P", throughput(Paths), Some(AtLeast(must)), None);
    let against_fast =
        |must: Option<f64>, aim| ("throughput / F", throughput(Fast), must.map(AtLeast), Some(AtLeast(aim)));
    // Pairs each round with the hotspot phase that preceded it in the same process.
    let after_hotspot = |value: fn(f64, &Run) -> f64| {
        let mut before = None;
        let mut values = Vec::new();
        for run in results.runs.iter().filter(|run| (run.setup, run.system) == (*setup, Engine)) {
            if run.phase == Phase::Hotspot {
                before = Some(run.measured.throughput);
            } else if run.phase == *phase {
                values.extend(before.map(|before| value(before, run)));
            }
        }
        (!values.is_empty()).then(|| median(&values))
    };
    let worst = |value: fn(&Run) -> f64| results.rounds(*setup, Engine, *phase).map(value).reduce(f64::max);
    let refusals = ("refused writes", worst(|run| run.measured.refusals as f64), Some(AtMost(0.0)), None);
    match phase {
        Phase::Hotspot | Phase::Contiguous => vec![
            against_paths(5.0),
            against_fast((*setup == Setup::Standard).then_some(0.7), 0.95),
            ("warm-up, s", Some(measured.seconds.floor()), None, None),
        ],
        Phase::Shift => {
            let seconds = after_hotspot(|before, run| {
                seconds_to_reach(&run.measured.series, RECOVERED * before).map_or(f64::INFINITY, f64::floor)
            });
            vec![("seconds to 90 % of the earlier throughput", seconds, Some(AtMost(90.0)), Some(AtMost(30.0)))]
        }
        Phase::Zipf => {
            let workload = Workload::new(*phase, dataset.records).ok();
            let ideal = workload.map(|workload| workload.ideal_hit_share(dataset.records_above_slowest()));
            let hits = measured.hit_share.zip(ideal).map(|(hits, ideal)| hits / ideal);
            vec![against_paths(2.0), ("hit share / ideal static placement", hits, None, Some(AtLeast(IDEAL_SHARE_AIM)))]
        }
        Phase::Updates => vec![against_paths(0.9), against_fast(None, 1.0), refusals],
        Phase::Uniform => {
            let promoted = measured.promoted_share.map(|share| 100.0 * share);
            vec![against_paths(0.9), ("promoted, % of the bytes read", promoted, None, Some(AtMost(1.0)))]
        }
        Phase::AfterScan => {
            let kept = after_hotspot(|before, run| run.measured.throughput / before);
            vec![("hotspot throughput after / before the scan", kept, Some(AtLeast(RECOVERED)), None)]
        }
        Phase::Load => {
            let peak = worst(|run| run.measured.peak_bytes[0] as f64 / run.dataset.tier_bytes()[0] as f64);
            let files = worst(|run| run.measured.peak_file_bytes[0] as f64 / run.dataset.tier_bytes()[0] as f64);
            let writes = ratio(Paths, |run| Some(run.measured.write_amplification?[Device::Fast as usize]));
            vec![
                against_paths(0.7),
                refusals,
                ("peak of the fast directory / tier size", peak, Some(AtMost(1.1)), None),
                ("the same without preallocated blocks", files, None, None),
                ("fast-device writes / P", writes, None, Some(AtMost(1.0))),
            ]
        }
        Phase::Layered => {
            let saving = |ours: f64, theirs: f64| 100.0 * (1.0 - ours / theirs);
            let provisioned = baseline(Fast).map(|fast| saving(provisioned_cost(engine), used_cost(fast)));
            let used = baseline(Fast).map(|fast| saving(used_cost(engine), used_cost(fast)));
            let middle = measured.tier_read_shares.map(|shares| 100.0 * shares[Device::Middle as usize]);
            vec![
                ("provisioned cost, % below F without headroom", provisioned, Some(AtLeast(70.0)), None),
                ("cost of the bytes on disk, % below F", used, None, None),
                ("hot-key p99 / F", ratio(Fast, |run| run.measured.hot_p99_micros), None, Some(AtMost(1.3))),
                ("middle tier, % of the tier reads", middle, None, None),
                ("throughput / F", throughput(Fast), None, None),
            ]
        }
        Phase::Scan | Phase::FirstHalf | Phase::SecondHalf => Vec::new(),
        Phase::YcsbA | Phase::YcsbB | Phase::YcsbC | Phase::YcsbD | Phase::YcsbE | Phase::YcsbF => Vec::new(),
    }
}

/// Dollars per TB of data for the peak bytes on each device.
pub fn used_cost(run: &Run) -> f64 {
    run.dataset.cost(run.measured.peak_bytes)
}

/// Dollars per TB of data for the provisioned devices. A device that overran its size is priced at its peak.
pub fn provisioned_cost(run: &Run) -> f64 {
    let sizes = run.system.provisioned(&run.dataset);
    run.dataset.cost(std::array::from_fn(|device| sizes[device].max(run.measured.peak_bytes[device])))
}

#[cfg(test)]
mod tests {
    use super::super::dataset::Dataset;
    use super::super::dataset::tests::SAMPLE;
    use super::super::plateau::tests::series;
    use super::super::results::Measurement;
    use super::*;

    fn run(system: System, phase: Phase, throughput: f64) -> Run {
        let measured = Measurement { throughput, series: series(&[(10, throughput, 0.5)]), ..Measurement::default() };
        Run { setup: Setup::Standard, dataset: SAMPLE, system, phase, measured }
    }

    fn check(runs: Vec<Run>, measure: &str) -> Option<Check> {
        checks(&Results { runs, ..Results::default() }).into_iter().find(|check| check.measure.starts_with(measure))
    }

    #[test]
    fn a_ratio_compares_the_median_rounds() {
        let mut runs = [90.0, 10.0, 48.0].map(|throughput| run(Engine, Phase::Hotspot, throughput)).to_vec();
        runs.push(run(Paths, Phase::Hotspot, 10.0));
        let check = check(runs, "throughput / P").unwrap();
        assert_eq!(check.value, 4.8);
        assert!(!check.must.unwrap().holds(check.value));
    }

    #[test]
    fn a_baseline_on_other_data_gives_no_ratio() {
        let other = Run { dataset: Dataset { records: 5000, ..SAMPLE }, ..run(Paths, Phase::Hotspot, 10.0) };
        assert!(check(vec![run(Engine, Phase::Hotspot, 90.0), other], "throughput / P").is_none());
    }

    #[test]
    fn a_shift_that_never_recovers_misses_its_bound() {
        let after = |throughput| vec![run(Engine, Phase::Hotspot, 100.0), run(Engine, Phase::Shift, throughput)];
        assert_eq!(check(after(95.0), "seconds to").unwrap().value, 3.0);
        let never = check(after(80.0), "seconds to").unwrap();
        assert!(!never.must.unwrap().holds(never.value));
    }

    #[test]
    fn one_round_with_refusals_misses_the_bound() {
        let mut runs = [1.0, 2.0, 3.0].map(|throughput| run(Engine, Phase::Load, throughput)).to_vec();
        runs[0].measured.refusals = 7;
        assert_eq!(check(runs, "refused").unwrap().value, 7.0);
    }

    #[test]
    fn a_tier_that_overruns_its_size_is_priced_at_its_peak() {
        let mut engine = run(Engine, Phase::Load, 1.0);
        assert_eq!(provisioned_cost(&engine), 30.0 + 200.0);
        engine.measured.peak_bytes = [SAMPLE.bytes(), 0, 0];
        assert_eq!(provisioned_cost(&engine), 300.0 + 200.0);
    }
}
