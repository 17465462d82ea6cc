//! The parts `tiers`, `fast` and `wide`: named steps on one loaded store each, against Kvrocks, on devices with latency.

use std::time::Duration;

use super::chain::{self, Block};
use super::chart::Bar;
use super::cost;
use super::generator::Sample;
use super::harness::{Harness, SETTLE_TIMEOUT, order};
use super::meter::{Meter, READ_SOURCES, Usage};
use super::settings::{ADDRESSES, MIN_RECORDS, Part, STEP_RECORDS, Settings};
use super::system::{Sizes, System};
use super::workload::{Command, Keys, Load, VALUE_BYTES};
use crate::report::median;
use crate::tiers::devices::{Device, Profile, Speed};

const NVME: Speed = Speed { latency: Duration::from_micros(30), ..Speed::NVME };
const SSD: Speed = Speed { latency: Duration::from_micros(150), ..Speed::SSD };
const HDD: Speed = Speed { latency: Duration::from_millis(6), ..Profile::Hdd.speed(Device::Slow) };
/// The chain's warm-up has the blocks of so many rounds.
const CHAIN_WARM_UP_ROUNDS: usize = 3;

const fn get(keys: Keys) -> Load {
    Load::new(Command::Get, keys)
}

const fn blocks_per_round(length: Duration) -> usize {
    5 * length.as_secs() as usize
}

/// The blocks of `--chain` that the warm-up and the rounds replay.
pub fn read_blocks(settings: &Settings, rounds: usize) -> anyhow::Result<Option<Vec<Block>>> {
    let count = (CHAIN_WARM_UP_ROUNDS + rounds) * blocks_per_round(settings.length());
    settings.chain.as_deref().map(|path| chain::read(path, count, settings.records())).transpose()
}

/// Measures those of the three parts that are selected.
pub async fn run(harness: &mut Harness<'_>, blocks: Option<&[Block]>) -> anyhow::Result<()> {
    if harness.settings.wants(&[Part::Tiers]) {
        Box::pin(tiers(harness, blocks)).await?;
    }
    if harness.settings.wants(&[Part::Fast]) {
        Box::pin(fast(harness)).await?;
    }
    if harness.settings.wants(&[Part::Wide]) {
        Box::pin(wide(harness)).await?;
    }
    Ok(())
}

/// The fast tier has a tenth of the data. The writes come late, because they add records and evict the hot set.
async fn tiers(harness: &mut Harness<'_>, blocks: Option<&[Block]>) -> anyhow::Result<()> {
    let settings = harness.settings;
    let (length, hotspot, set) = (settings.length(), get(Keys::Hotspot), Load::new(Command::Set, Keys::New));
    let mut stores = Box::pin(Stores::load(harness, settings.sizes())).await?;
    stores.report_fill()?;
    stores.warm_up(get(Keys::Hot).depth(16), 75).await?;
    stores.compare("hotspot-nvme", hotspot, length, NVME).await?;
    cost::report(stores.harness.report, [stores.ours.stored()?, stores.kvrocks.stored()?], settings.data_bytes());
    stores.idle_after(hotspot, length).await?;
    stores.compare_across_devices("hotspot-ssd", hotspot, length).await?;
    stores.compare("hotspot-paced", hotspot.paced(settings.paced_rate), length, SSD).await?;
    stores.compare("hotspot-hdd", hotspot, length * 3 / 10, HDD).await?;
    stores.compare("mixed", Load::new(Command::Mixed, Keys::Hotspot), length, NVME).await?;
    stores.warm_up(get(Keys::Cached), 3).await?;
    stores.compare("cached-get", get(Keys::Cached), length * 3 / 5, NVME).await?;
    stores.compare("uniform", get(Keys::Uniform), length * 3 / 2, NVME).await?;
    stores.compare("set", set, length * 2, NVME).await?;
    stores.compare("set-pipelined", set.depth(16), length * 4, NVME).await?;
    if let Some(blocks) = blocks {
        stores.replay(blocks).await?;
    }
    Ok(())
}

/// All data is on the fast tier and is read uniformly, so memory cannot stand in for the tier.
async fn fast(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let (length, records) = (harness.settings.length(), (harness.settings.records() / 2).max(MIN_RECORDS));
    let mut stores = Box::pin(Stores::load(harness, Sizes::new(records, 200))).await?;
    stores.warm_up(get(Keys::Uniform).depth(16), 15).await?;
    stores.compare("fast-get", get(Keys::Uniform), length, NVME).await?;
    stores.compare("fast-mget", Load::new(Command::MGet, Keys::Uniform).depth(16), length, NVME).await
}

/// The hot set exceeds memory, so promoted records on the fast tier must serve it.
async fn wide(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let (length, records) = (harness.settings.length() * 3 / 2, harness.settings.records());
    let mut stores = Box::pin(Stores::load(harness, Sizes::new(records, 50))).await?;
    let hot = get(Keys::WideHot).depth(16);
    stores.warm_up(hot, 200).await?;
    // A slow host needs longer to promote the hot set.
    stores.harness.warm_up(&stores.ours, hot).await?;
    stores.compare("wide-nvme", get(Keys::WideHotspot), length, NVME).await?;
    stores.compare_across_devices("wide-ssd", get(Keys::WideHotspot), length).await
}

/// One system's result in one round.
struct Round {
    sample: Sample,
    usage: Usage,
}

impl Round {
    fn per_operation(&self, total: u64) -> f64 {
        total as f64 / self.sample.operations
    }

    fn device_reads(&self, device: Device) -> f64 {
        self.per_operation(self.usage.traffic[device as usize].reads)
    }

    fn written_bytes(&self) -> f64 {
        self.per_operation(self.usage.traffic.iter().map(|device| device.written_bytes).sum())
    }
}

/// Both systems with the same records. Between measurements, all devices have the speed of NVMe.
struct Stores<'a, 'b> {
    harness: &'a mut Harness<'b>,
    ours: System,
    kvrocks: System,
}

impl<'a, 'b> Stores<'a, 'b> {
    async fn load(harness: &'a mut Harness<'b>, sizes: Sizes) -> anyhow::Result<Self> {
        let ours = harness.start_cluster(ADDRESSES[0], sizes).await?;
        let kvrocks = harness.start_kvrocks(sizes.records).await?;
        futures::future::try_join_all([harness.fill(&ours), harness.fill(&kvrocks)]).await?;
        harness.await_splits(&ours).await?;
        ours.set_devices(NVME, NVME)?;
        kvrocks.set_devices(NVME, NVME)?;
        Ok(Self { harness, ours, kvrocks })
    }

    const fn systems(&self) -> [&System; 2] {
        [&self.ours, &self.kvrocks]
    }

    /// Unlike a round of writes, the fill is long enough to include the slow tier's compactions.
    fn report_fill(&mut self) -> anyhow::Result<()> {
        let amplification =
            |system: &System| anyhow::Ok(system.written_bytes()? as f64 / system.records as f64 / VALUE_BYTES as f64);
        let pair = (amplification(&self.ours)?, amplification(&self.kvrocks)?);
        self.harness.report.pair("fill: write amplification", "B/B", &[pair], "", |_| true);
        Ok(())
    }

    /// Takes `seconds` on each system at the default size, and follows `--records`.
    async fn warm_up(&self, load: Load, seconds: u64) -> anyhow::Result<()> {
        let length = Duration::from_secs((seconds * self.harness.settings.records()).div_ceil(STEP_RECORDS));
        for system in self.systems() {
            self.harness.generator.run(system, load, length).await?;
        }
        Ok(())
    }

    /// Measures both systems with the same slow device.
    async fn compare(&mut self, name: &str, load: Load, length: Duration, slow: Speed) -> anyhow::Result<()> {
        let [ours, theirs] = Box::pin(self.measure([(&self.ours, slow), (&self.kvrocks, slow)], load, length)).await?;
        let sides = [ours.as_slice(), theirs.as_slice()];
        self.report(name, sides)?;
        // Kvrocks syncs each write of a pipeline, so that rate is no fair comparison.
        if slow == NVME && !(load.command == Command::Set && load.depth > 1) {
            self.add_bar(name, sides);
        }
        if load.command == Command::Set {
            self.report_pair(&format!("{name}: server CPU until settled"), "us/op", sides, |round| {
                round.per_operation(round.usage.cpu.as_micros() as u64)
            });
            self.report_pair(&format!("{name}: write amplification"), "B/B", sides, |round| {
                round.written_bytes() / VALUE_BYTES as f64
            });
        } else {
            self.report_shares(name, &ours);
        }
        Ok(())
    }

    /// Measures both systems on the SSD, and Kvrocks on NVMe in the same rounds.
    async fn compare_across_devices(&mut self, name: &str, load: Load, length: Duration) -> anyhow::Result<()> {
        let sides = [(&self.kvrocks, NVME), (&self.ours, SSD), (&self.kvrocks, SSD)];
        let [on_nvme, ours, theirs] = Box::pin(self.measure(sides, load, length)).await?;
        let across = [ours.as_slice(), on_nvme.as_slice()];
        self.report_pair(&format!("{name}, against Kvrocks on NVMe"), "ops/s", across, |round| round.sample.rate);
        self.add_bar(name, across);
        self.report(name, [ours.as_slice(), theirs.as_slice()])?;
        self.report_shares(name, &ours);
        Ok(())
    }

    /// Returns the rounds of each side, which is a system and its slow device.
    async fn measure<const N: usize>(
        &self,
        sides: [(&System, Speed); N],
        load: Load,
        length: Duration,
    ) -> anyhow::Result<[Vec<Round>; N]> {
        let mut rounds: [Vec<Round>; N] = [const { Vec::new() }; N];
        for side in (0..self.harness.bench.rounds).flat_map(|round| order(round, N)) {
            let (system, slow) = sides[side];
            if load.command == Command::Set {
                // The promotions of an earlier step are not the cost of these writes.
                self.settle(system).await?;
            }
            system.set_devices(NVME, slow)?;
            let meter = Meter::start(system).await?;
            let sample = self.harness.generator.run(system, load, length).await?;
            system.set_devices(NVME, NVME)?;
            if matches!(load.command, Command::Set | Command::Mixed) {
                self.settle(system).await?;
            }
            rounds[side].push(Round { sample, usage: meter.stop().await? });
        }
        Ok(rounds)
    }

    async fn settle(&self, system: &System) -> anyhow::Result<()> {
        if !system.settle(self.harness.settings.length() / 2, SETTLE_TIMEOUT).await? {
            eprintln!("{} still writes after {SETTLE_TIMEOUT:?}, which distorts this step", system.name);
        }
        Ok(())
    }

    /// Measures the cluster without clients, just after a load.
    async fn idle_after(&mut self, load: Load, length: Duration) -> anyhow::Result<()> {
        let (mut megabytes, mut cores) = (Vec::new(), Vec::new());
        for _ in 0..self.harness.bench.rounds {
            self.harness.generator.run(&self.ours, load, length).await?;
            let (before, meter) = (self.ours.read_bytes_beside_scrub()?, Meter::start(&self.ours).await?);
            tokio::time::sleep(length).await;
            let Usage { elapsed, cpu, .. } = meter.stop().await?;
            let bytes = self.ours.read_bytes_beside_scrub()?.saturating_sub(before);
            megabytes.push(bytes as f64 / 1e6 / elapsed.as_secs_f64());
            cores.push(cpu.div_duration_f64(elapsed));
        }
        self.report_single("idle: reads of both devices, beside the scrub", "MB/s", &megabytes);
        self.report_single("idle: server CPU", "cores", &cores);
        Ok(())
    }

    /// Each round replays the next blocks, which neither system has seen.
    async fn replay(&mut self, blocks: &[Block]) -> anyhow::Result<()> {
        let per_round = blocks_per_round(self.harness.settings.length());
        let (warm_up, measured) = blocks.split_at(CHAIN_WARM_UP_ROUNDS * per_round);
        for system in self.systems() {
            Box::pin(self.harness.generator.replay(system, warm_up)).await?;
        }
        let mut rounds: [Vec<Round>; 2] = Default::default();
        for (round, blocks) in measured.chunks(per_round).enumerate() {
            for side in order(round, 2) {
                let system = self.systems()[side];
                let meter = Meter::start(system).await?;
                let sample = Box::pin(self.harness.generator.replay(system, blocks)).await?;
                self.settle(system).await?;
                rounds[side].push(Round { sample, usage: meter.stop().await? });
            }
        }
        let (name, [ours, theirs]) = (format!("chain-{}", warm_up.len()), rounds);
        self.report(&name, [ours.as_slice(), theirs.as_slice()])?;
        self.add_bar(&name, [ours.as_slice(), theirs.as_slice()]);
        self.report_shares(&name, &ours);
        Ok(())
    }

    fn report(&mut self, name: &str, sides: [&[Round]; 2]) -> anyhow::Result<()> {
        self.report_pair(name, "ops/s", sides, |round| round.sample.rate);
        self.report_pair(&format!("{name}: p99"), "ms", sides, |round| round.sample.p99_ms);
        self.report_pair(&format!("{name}: server CPU"), "us/op", sides, |round| round.sample.cpu_micros);
        // Kvrocks often has none of these, which leaves no ratio.
        let ours = |number: fn(&Round) -> f64| sides[0].iter().map(number).collect::<Vec<f64>>();
        self.report_single(
            &format!("{name}: fast device"),
            "reads/op",
            &ours(|round| round.device_reads(Device::Fast)),
        );
        self.report_single(
            &format!("{name}: slow device"),
            "reads/op",
            &ours(|round| round.device_reads(Device::Slow)),
        );
        self.report_single(&format!("{name}: written"), "B/op", &ours(Round::written_bytes));
        self.report_single(
            &format!("{name}: peak RSS of Kvrocks so far"),
            "MiB",
            &[self.kvrocks.peak_rss_mib()? as f64],
        );
        self.harness.report_peak(&format!("{name}: peak RSS so far"), &self.ours)
    }

    fn add_bar(&mut self, step: &str, [ours, on_nvme]: [&[Round]; 2]) {
        let ratios: Vec<f64> =
            ours.iter().zip(on_nvme).map(|(ours, theirs)| ours.sample.rate / theirs.sample.rate).collect();
        self.harness.bars.push(Bar { step: step.to_owned(), ratio: median(&ratios) });
    }

    fn report_shares(&mut self, name: &str, ours: &[Round]) {
        for (index, source) in READ_SOURCES.into_iter().enumerate() {
            let percents: Vec<f64> = ours.iter().filter_map(|round| Some(round.usage.read_percents?[index])).collect();
            self.report_single(&format!("{name}: reads from {source}"), "%", &percents);
        }
    }

    fn report_pair(
        &mut self,
        name: &str,
        unit: &'static str,
        [ours, theirs]: [&[Round]; 2],
        number: fn(&Round) -> f64,
    ) {
        let pairs: Vec<(f64, f64)> = ours.iter().map(number).zip(theirs.iter().map(number)).collect();
        self.harness.report.pair(name, unit, &pairs, "", |_| true);
    }

    fn report_single(&mut self, name: &str, unit: &'static str, rounds: &[f64]) {
        self.harness.report.single(name, unit, rounds, "", |_| true);
    }
}
