//! The samples of one phase, and their summary.

use std::time::Duration;

use anyhow::Context;
use hdrhistogram::Histogram;

use super::devices::{Device, PerDevice, Traffic};
use super::plateau::Point;
use super::results::{Measurement, shares};
use super::store::EngineTotals;
use super::usage::Usage;

/// The operations of some clients in an interval.
#[derive(Debug, Clone)]
pub struct Tally {
    pub operations: u64,
    /// Point reads.
    pub reads: u64,
    pub writes: u64,
    pub refusals: u64,
    nanos: Histogram<u64>,
    hot_nanos: Histogram<u64>,
}

impl Tally {
    pub fn new() -> anyhow::Result<Self> {
        let nanos = Histogram::new_with_max(3_600_000_000_000, 2).context("create a latency histogram")?;
        Ok(Self { operations: 0, reads: 0, writes: 0, refusals: 0, hot_nanos: nanos.clone(), nanos })
    }

    /// Counts a completed operation.
    pub fn record(&mut self, latency: Duration, hot: bool) {
        let nanos = latency.as_nanos() as u64;
        self.operations += 1;
        self.nanos.saturating_record(nanos);
        if hot {
            self.hot_nanos.saturating_record(nanos);
        }
    }

    pub fn add(&mut self, other: &Self) -> anyhow::Result<()> {
        self.operations += other.operations;
        self.reads += other.reads;
        self.writes += other.writes;
        self.refusals += other.refusals;
        self.nanos.add(&other.nanos).and_then(|()| self.hot_nanos.add(&other.hot_nanos)).context("add histograms")
    }

    pub fn p99_micros(&self) -> Option<f64> {
        p99_micros(&self.nanos)
    }
}

fn p99_micros(nanos: &Histogram<u64>) -> Option<f64> {
    (!nanos.is_empty()).then(|| nanos.value_at_quantile(0.99) as f64 / 1e3)
}

/// The totals at one moment, and the operations since the sample before.
#[derive(Debug, Clone)]
pub struct Sample {
    pub seconds: f64,
    pub tally: Tally,
    pub traffic: PerDevice<Traffic>,
    pub engine: Option<EngineTotals>,
    pub usage: PerDevice<Usage>,
}

/// The samples of a phase. The first one is taken at its start.
pub struct Timeline {
    samples: Vec<Sample>,
    series: Vec<Point>,
    peak: PerDevice<Usage>,
}

impl Timeline {
    pub fn new(start: Sample) -> Self {
        Self { peak: start.usage, samples: vec![start], series: Vec::new() }
    }

    pub fn series(&self) -> &[Point] {
        &self.series
    }

    pub fn push(&mut self, sample: Sample) {
        let before = &self.samples[self.series.len()];
        self.series.push(Point {
            seconds: sample.seconds,
            throughput: sample.tally.operations as f64 / (sample.seconds - before.seconds),
            hit_share: hit_share(before, &sample, sample.tally.reads),
            fast_bytes: sample.usage[Device::Fast as usize].allocated_bytes,
        });
        for device in Device::ALL {
            self.note_usage(device, sample.usage[device as usize]);
        }
        self.samples.push(sample);
    }

    pub fn note_usage(&mut self, device: Device, usage: Usage) {
        let peak = &mut self.peak[device as usize];
        peak.allocated_bytes = peak.allocated_bytes.max(usage.allocated_bytes);
        peak.file_bytes = peak.file_bytes.max(usage.file_bytes);
    }

    /// Charges the phase with the background work that followed it, without making it longer.
    pub fn extend_to(&mut self, after: &Sample) {
        let last = &mut self.samples[self.series.len()];
        (last.traffic, last.engine, last.usage) = (after.traffic, after.engine, after.usage);
    }

    /// Rates, latencies and shares cover the last `window` intervals. Amplification, refusals and peaks cover the whole phase.
    pub fn summary(&self, window: usize, record_bytes: u64) -> anyhow::Result<Measurement> {
        let end = self.series.len();
        let start = end.saturating_sub(window);
        let (first, from, last) = (&self.samples[0], &self.samples[start], &self.samples[end]);
        let sum = |samples: &[Sample]| {
            let mut sum = Tally::new()?;
            samples.iter().try_for_each(|sample| sum.add(&sample.tally)).map(|()| sum)
        };
        let (whole, recent) = (sum(&self.samples[1..])?, sum(&self.samples[start + 1..])?);
        let since = |sample: &Sample, counter: fn(&Traffic) -> u64| {
            Device::ALL
                .map(|device| counter(&last.traffic[device as usize]) - counter(&sample.traffic[device as usize]))
        };
        let written = since(first, |traffic| traffic.written_bytes);
        let promoted = first.engine.zip(last.engine).map(|(first, last)| last.promoted_bytes - first.promoted_bytes);
        Ok(Measurement {
            seconds: last.seconds,
            throughput: recent.operations as f64 / (last.seconds - from.seconds),
            p99_micros: recent.p99_micros(),
            hot_p99_micros: p99_micros(&recent.hot_nanos),
            tier_read_shares: tier_reads(from, last).and_then(shares),
            device_read_shares: shares(since(from, |traffic| traffic.reads)),
            hit_share: hit_share(from, last, recent.reads),
            write_amplification: (whole.writes > 0)
                .then(|| written.map(|bytes| bytes as f64 / (whole.writes * record_bytes) as f64)),
            device_read_bytes: since(first, |traffic| traffic.read_bytes),
            device_written_bytes: written,
            refusals: whole.refusals,
            promoted_share: promoted
                .filter(|_| whole.reads > 0)
                .map(|bytes| bytes as f64 / (whole.reads * record_bytes) as f64),
            heat_bytes: self.samples.iter().filter_map(|sample| sample.engine).map(|engine| engine.heat_bytes).max(),
            peak_bytes: self.peak.map(|usage| usage.allocated_bytes),
            peak_file_bytes: self.peak.map(|usage| usage.file_bytes),
            series: self.series.clone(),
        })
    }
}

fn tier_reads(from: &Sample, to: &Sample) -> Option<PerDevice<u64>> {
    let (from, to) = (from.engine?.tier_reads, to.engine?.tier_reads);
    Some(std::array::from_fn(|device| to[device].saturating_sub(from[device])))
}

fn hit_share(from: &Sample, to: &Sample, reads: u64) -> Option<f64> {
    let slow = tier_reads(from, to)?[Device::Slow as usize];
    (reads > 0).then(|| (1.0 - slow as f64 / reads as f64).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, reads: u64, latency_micros: u64, tier_reads: PerDevice<u64>) -> Sample {
        let mut tally = Tally { reads, writes: 10, ..Tally::new().unwrap() };
        (0..reads).for_each(|_| tally.record(Duration::from_micros(latency_micros), false));
        let traffic = [3000, 0, 1000].map(|bytes| Traffic { written_bytes: second * bytes, ..Traffic::default() });
        let engine = Some(EngineTotals { tier_reads, promoted_bytes: second * 2500, heat_bytes: 0 });
        Sample { seconds: second as f64, tally, traffic, engine, usage: PerDevice::default() }
    }

    #[test]
    fn rates_cover_the_window_and_amplification_the_whole_phase() {
        let mut timeline = Timeline::new(sample(0, 0, 0, [0, 0, 0]));
        timeline.push(sample(1, 100, 9000, [0, 0, 100]));
        timeline.note_usage(Device::Fast, Usage { allocated_bytes: 77, file_bytes: 70 });
        timeline.push(sample(2, 400, 100, [150, 0, 150]));
        let summary = timeline.summary(1, 100).unwrap();
        assert_eq!(summary.throughput, 400.0);
        assert!((summary.p99_micros.unwrap() - 100.0).abs() < 1.0);
        assert_eq!(summary.hot_p99_micros, None);
        assert_eq!(summary.tier_read_shares, Some([0.75, 0.0, 0.25]));
        assert_eq!(summary.hit_share, Some(0.875));
        assert_eq!(summary.write_amplification, Some([3.0, 0.0, 1.0]));
        assert_eq!(summary.promoted_share, Some(0.1));
        assert_eq!(summary.peak_bytes, [77, 0, 0]);
    }
}
