//! The named cases, and the plan that runs a selection of them with as few loads as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Args, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

use super::dataset::{Dataset, LoadOrder, MIB};
use super::devices::Profile;
use super::store::System;
use super::workload::Phase;

const STANDARD_RECORDS: u64 = 1_000_000;
/// The warm-up limit of the standard hot set.
const WARM_UP_SECONDS: u64 = 90;
const MIN_MEMORY: u64 = 16 * MIB;
/// In a smaller fast tier, the minimum sizes of files and write buffers would decide the hit ratio.
const MIN_TRACE_TIER: u64 = 4 * MIB;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// 95 % of the reads go to 5 % of the keys, scattered over the key space.
    Hotspot,
    /// The hotspot with adjacent hot keys.
    Contiguous,
    /// The hotspot on 5M records of 200 B.
    SmallRecords,
    /// The hotspot on 10M records of 1 KB.
    Large,
    /// The hotspot moves to other keys.
    Shift,
    /// Reads drawn from zipf(N) with exponent 0.99.
    Zipf,
    /// The hotspot with 50 % updates.
    Updates,
    /// Uniform reads.
    Uniform,
    /// One full scan between two hotspot phases.
    Scan,
    /// Loading ten times the fast tier, with the devices' delays.
    Load,
    /// Tiers of 1 % and 19 % of the data above one that holds all of it.
    ThreeTiers,
    /// YCSB A to F.
    Ycsb,
    /// The hotspot with a hard disk as the slow device.
    Hdd,
    /// The hotspot through a replicated local cluster, then a failover.
    Cluster,
    /// All cases from `hotspot` to `three-tiers`.
    Acceptance,
}

impl Case {
    pub const QUICK: [Self; 5] = [Self::Hotspot, Self::Shift, Self::Zipf, Self::Uniform, Self::Updates];
    pub const ALL: [Self; 4] = [Self::Acceptance, Self::Ycsb, Self::Hdd, Self::Cluster];

    /// The phases that the case needs, and the systems that run them by default.
    fn needs(self) -> Vec<(Setup, &'static [Phase], &'static [System])> {
        use Phase::{AfterScan, Hotspot, Scan, YcsbA, YcsbB, YcsbC, YcsbD, YcsbE, YcsbF};
        const ALL: &[System] = &System::ALL;
        const WITHOUT_SLOW: &[System] = &[System::Engine, System::Fast, System::Paths];
        let need: (Setup, &[Phase], &[System]) = match self {
            Self::Hotspot => (Setup::Standard, &[Hotspot], ALL),
            Self::Contiguous => (Setup::Standard, &[Phase::Contiguous], ALL),
            Self::SmallRecords => (Setup::SmallRecords, &[Hotspot], WITHOUT_SLOW),
            Self::Large => (Setup::Large, &[Hotspot], WITHOUT_SLOW),
            Self::Shift => (Setup::Standard, &[Hotspot, Phase::Shift], ALL),
            Self::Zipf => (Setup::Standard, &[Phase::Zipf], ALL),
            Self::Updates => (Setup::Standard, &[Phase::Updates], ALL),
            Self::Uniform => (Setup::Standard, &[Phase::Uniform], ALL),
            Self::Scan => (Setup::Standard, &[Hotspot, Scan, AfterScan], &[System::Engine]),
            Self::Load => (Setup::Standard, &[Phase::Load], WITHOUT_SLOW),
            Self::ThreeTiers => (Setup::ThreeTiers, &[Phase::Layered], &[System::Engine, System::Fast]),
            Self::Ycsb => (Setup::Standard, &[YcsbA, YcsbB, YcsbC, YcsbD, YcsbE, YcsbF], ALL),
            Self::Hdd => (Setup::Hdd, &[Hotspot], ALL),
            Self::Cluster => return Vec::new(),
            Self::Acceptance => {
                let cases = Self::value_variants().iter().take_while(|case| **case != Self::Ycsb);
                return cases.flat_map(|case| case.needs()).collect();
            }
        };
        vec![need]
    }
}

/// The data set of a case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Setup {
    Standard,
    SmallRecords,
    Large,
    ThreeTiers,
    Hdd,
    Trace,
}

/// The options that replace the defaults of the cases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct Overrides {
    /// Systems to run [default: depends on the case].
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    pub systems: Vec<System>,
    /// Number of records.
    #[arg(long, value_parser = value_parser!(u64).range(1000..=1_000_000_000))]
    pub records: Option<u64>,
    /// Size of a value in bytes.
    #[arg(long, value_parser = value_parser!(u32).range(1..=1 << 20))]
    pub value_size: Option<u32>,
    /// Memory of each system or node in MiB [default with --records or --value-size: 1/16 of the data, at least 16; with --trace: 16].
    #[arg(long, value_parser = value_parser!(u64).range(1..=1 << 20))]
    pub memory: Option<u64>,
    /// Longest warm-up of the engine in seconds [default: depends on the case].
    #[arg(long, value_parser = value_parser!(u64).range(1..=86_400))]
    pub seconds: Option<u64>,
    /// Length of a phase without a warm-up in seconds; `updates` runs three times as long [default: 10].
    #[arg(long, value_parser = value_parser!(u64).range(1..=86_400))]
    pub baseline_seconds: Option<u64>,
    /// Speeds of the devices [default: ssd].
    #[arg(long)]
    pub profile: Option<Profile>,
    /// Order of the load [default: sorted for small-records, large, three-tiers and a trace, else random].
    #[arg(long)]
    pub load_order: Option<LoadOrder>,
    /// Size of the slowest tier in percent of the data [default: 200].
    #[arg(long, value_parser = value_parser!(u32).range(100..=10_000))]
    pub slow_tier_percent: Option<u32>,
}

impl Overrides {
    pub fn dataset(&self, setup: Setup) -> Dataset {
        let (records, value_bytes, memory, profile, load_order) = match setup {
            Setup::Standard => (STANDARD_RECORDS, 1000, Some(64 * MIB), Profile::Ssd, LoadOrder::Random),
            Setup::SmallRecords => (5_000_000, 200, None, Profile::Ssd, LoadOrder::Sorted),
            Setup::Large => (10_000_000, 1000, None, Profile::Ssd, LoadOrder::Sorted),
            Setup::ThreeTiers => (4_000_000, 1000, Some(64 * MIB), Profile::Ssd, LoadOrder::Sorted),
            Setup::Hdd => (250_000, 1000, None, Profile::Hdd, LoadOrder::Random),
            Setup::Trace => (0, 4000, None, Profile::Ssd, LoadOrder::Sorted),
        };
        let dataset = Dataset {
            records: self.records.unwrap_or(records),
            value_bytes: self.value_size.map_or(value_bytes, |bytes| bytes as usize),
            memory_bytes: 0,
            three_tiers: setup == Setup::ThreeTiers,
            headroom: f64::from(self.slow_tier_percent.unwrap_or(200)) / 100.0,
            profile: self.profile.unwrap_or(profile),
            load_order: self.load_order.unwrap_or(load_order),
        };
        let default = memory.filter(|_| (dataset.records, dataset.value_bytes) == (records, value_bytes));
        let memory = self.memory.map(|mebibytes| mebibytes * MIB).or(default);
        Dataset { memory_bytes: memory.unwrap_or_else(|| (dataset.bytes() / 16).max(MIN_MEMORY)), ..dataset }
    }

    /// One record for each key of a trace. The memory is small by default, so that the caches add little to the fast tier.
    pub fn trace_dataset(&self, records: u64) -> anyhow::Result<Dataset> {
        let memory_bytes = self.memory.map_or(MIN_MEMORY, |mebibytes| mebibytes * MIB);
        let dataset = Dataset { records, memory_bytes, ..self.dataset(Setup::Trace) };
        ensure!(
            dataset.tier_bytes()[0] >= MIN_TRACE_TIER,
            "its {records} distinct keys give a fast tier under {} MiB; use a longer trace or raise --value-size",
            MIN_TRACE_TIER / MIB
        );
        Ok(dataset)
    }

    pub fn fixed_seconds(&self) -> u64 {
        self.baseline_seconds.unwrap_or(10)
    }

    fn length(&self, dataset: &Dataset, system: System, phase: Phase) -> Length {
        let fixed = self.fixed_seconds();
        let limit = match phase {
            Phase::Load | Phase::Scan | Phase::FirstHalf | Phase::SecondHalf => return Length::Completion,
            // Updates move hot records to the upper levels, so P warms up too. All systems get the same time.
            Phase::Updates => return Length::Fixed(3 * fixed),
            Phase::AfterScan => return Length::Fixed(fixed.min(5)),
            Phase::Uniform | Phase::YcsbA | Phase::YcsbB | Phase::YcsbD | Phase::YcsbE | Phase::YcsbF => {
                return Length::Fixed(fixed);
            }
            _ if system != System::Engine => return Length::Fixed(fixed),
            _ if dataset.profile == Profile::Hdd => 300,
            Phase::Zipf => 300,
            Phase::Layered | Phase::YcsbC => 120,
            Phase::Hotspot | Phase::Shift | Phase::Contiguous => {
                WARM_UP_SECONDS.max(WARM_UP_SECONDS * dataset.records / STANDARD_RECORDS)
            }
        };
        Length::Plateau(self.seconds.unwrap_or(limit))
    }
}

/// When a phase ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Length {
    /// When its work is done.
    Completion,
    /// After so many seconds.
    Fixed(u64),
    /// At a plateau, or after so many seconds.
    Plateau(u64),
}

/// The work of one child process: one system loads a data set and runs phases on it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Job {
    pub setup: Setup,
    pub dataset: Dataset,
    pub system: System,
    pub phases: Vec<(Phase, Length)>,
    pub seed: u64,
    pub trace: Option<PathBuf>,
}

/// The first phase of the group that shares a load. Reads move the engine's data, so most of its cases start from a new load.
const fn load_group(system: System, phase: Phase) -> Phase {
    match (system, phase) {
        (_, Phase::YcsbA | Phase::YcsbB | Phase::YcsbC | Phase::YcsbD | Phase::YcsbE | Phase::YcsbF) => Phase::YcsbC,
        (System::Engine, Phase::Uniform | Phase::Zipf) => Phase::Uniform,
        (System::Engine, Phase::Contiguous | Phase::Updates) => phase,
        _ => Phase::Load,
    }
}

/// The jobs of one round.
pub fn plan(cases: &[Case], overrides: &Overrides, seed: u64) -> Vec<Job> {
    let mut groups: BTreeMap<(Setup, Phase, System), BTreeSet<Phase>> = BTreeMap::new();
    for (setup, phases, systems) in cases.iter().flat_map(|case| case.needs()) {
        for &system in if overrides.systems.is_empty() { systems } else { &overrides.systems } {
            for &phase in phases {
                groups.entry((setup, load_group(system, phase), system)).or_default().insert(phase);
            }
        }
    }
    let job = |((setup, _, system), phases): (_, BTreeSet<Phase>)| {
        let dataset = overrides.dataset(setup);
        let phases = phases.into_iter().map(|phase| (phase, overrides.length(&dataset, system, phase))).collect();
        Job { setup, dataset, system, phases, seed, trace: None }
    };
    groups.into_iter().map(job).collect()
}

/// The jobs that replay a trace, by default on the engine alone. Each round sets their seed.
pub fn plan_replays(path: &Path, dataset: Dataset, systems: &[System]) -> Vec<Job> {
    let systems = if systems.is_empty() { &[System::Engine] } else { systems };
    let job = |&system| {
        let phases = vec![(Phase::FirstHalf, Length::Completion), (Phase::SecondHalf, Length::Completion)];
        Job { setup: Setup::Trace, dataset, system, phases, seed: 0, trace: Some(path.to_owned()) }
    };
    systems.iter().map(job).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phases_by_job(cases: &[Case], system: System) -> Vec<Vec<Phase>> {
        let jobs = plan(cases, &Overrides::default(), 1).into_iter().filter(|job| job.system == system);
        jobs.map(|job| job.phases.iter().map(|(phase, _)| *phase).collect()).collect()
    }

    #[test]
    fn a_baseline_loads_once_and_writes_last() {
        let jobs = phases_by_job(&[Case::Updates, Case::Zipf, Case::Hotspot], System::Paths);
        assert_eq!(jobs, [[Phase::Hotspot, Phase::Zipf, Phase::Updates]]);
    }

    #[test]
    fn the_engine_shares_its_warm_up_but_starts_other_cases_cold() {
        let jobs = phases_by_job(&[Case::Zipf, Case::Shift, Case::Scan, Case::Hotspot], System::Engine);
        assert_eq!(jobs, [vec![Phase::Hotspot, Phase::Scan, Phase::AfterScan, Phase::Shift], vec![Phase::Zipf]]);
    }

    #[test]
    fn acceptance_data_is_at_least_15_times_the_memory() {
        let jobs = plan(&[Case::Acceptance], &Overrides::default(), 1);
        let setups: BTreeSet<Setup> = jobs.iter().map(|job| job.setup).collect();
        assert_eq!(setups, [Setup::Standard, Setup::SmallRecords, Setup::Large, Setup::ThreeTiers].into());
        assert!(jobs.iter().all(|job| job.dataset.bytes() >= 15 * job.dataset.memory_bytes));
    }

    #[test]
    fn the_warm_up_limit_scales_with_the_hot_set() {
        let limit = |case| plan(&[case], &Overrides::default(), 1)[0].phases[0].1;
        assert_eq!([Case::Hotspot, Case::SmallRecords, Case::Large].map(limit), [90, 450, 900].map(Length::Plateau));
    }
}
