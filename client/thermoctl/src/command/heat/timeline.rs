//! Sampled accesses by key and time, in bounded memory. Pure.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_proto::v1::RangeHeat;

/// Even, because a full timeline merges its columns in pairs.
const MAX_COLUMNS: usize = 120;
const MAX_ROWS: usize = 48;
/// Per column and series.
const MAX_SAMPLES: usize = 1024;
const MAX_KEY_BYTES: usize = 128;
/// The share of the rows that follows the sampled keys instead of the stored bytes, so that a small, busy prefix gets some.
const SAMPLED_SHARE: f64 = 0.2;

/// Writes, or the reads that one source served.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Series {
    Writes,
    Memory,
    Tier { rank: u32, name: String },
}

/// Keys, each with the number of accesses that it represents.
type Samples = Vec<(Vec<u8>, f64)>;

/// The time from the end of the previous column to `end`.
#[derive(Debug, Default)]
pub(super) struct Column {
    /// Seconds since the recording started.
    pub(super) end: f64,
    pub(super) sampled_seconds: f64,
    /// Whether a node's samples are missing.
    pub(super) partial: bool,
    pub(super) series: BTreeMap<Series, Samples>,
}

impl Column {
    pub(super) fn add(&mut self, series: Series, key: &[u8], accesses: f64) {
        self.series.entry(series).or_default().push((truncated(key).to_vec(), accesses));
    }

    fn merge(&mut self, next: Self) {
        self.end = next.end;
        self.sampled_seconds += next.sampled_seconds;
        self.partial |= next.partial;
        for (series, added) in next.series {
            let samples = self.series.entry(series).or_default();
            samples.extend(added);
            // With one offset for all columns, the rounding errors would line up as stripes.
            thin(samples, (self.end * 1000.0).fract());
        }
    }

    /// Accesses per second in each row.
    pub(super) fn rates(&self, series: &Series, row_starts: &[Vec<u8>]) -> Vec<f64> {
        let mut rates = vec![0.0; row_starts.len()];
        for (key, accesses) in self.series.get(series).into_iter().flatten() {
            let row = row_starts.partition_point(|start| start <= key).saturating_sub(1);
            rates[row] += accesses / self.sampled_seconds;
        }
        rates
    }
}

fn truncated(key: &[u8]) -> &[u8] {
    &key[..key.len().min(MAX_KEY_BYTES)]
}

/// Systematic resampling in key order: the total of any key range changes by less than one step.
fn thin(samples: &mut Samples, offset: f64) {
    if samples.len() <= MAX_SAMPLES {
        return;
    }
    samples.sort_by(|left, right| left.0.cmp(&right.0));
    let step = samples.iter().map(|sample| sample.1).sum::<f64>() / MAX_SAMPLES as f64;
    let mut carried = offset;
    samples.retain_mut(|(_, accesses)| {
        carried += *accesses / step;
        *accesses = carried.floor() * step;
        carried = carried.fract();
        *accesses > 0.0
    });
    samples.shrink_to_fit();
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) columns: Vec<Column>,
    windows: usize,
    /// A column has two to this power of windows.
    merges: u32,
}

impl Timeline {
    pub(super) fn push(&mut self, window: Column) {
        if self.windows >> self.merges == MAX_COLUMNS {
            self.merges += 1;
            let mut columns = std::mem::take(&mut self.columns).into_iter();
            while let (Some(mut first), Some(second)) = (columns.next(), columns.next()) {
                first.merge(second);
                self.columns.push(first);
            }
        }
        let index = self.windows >> self.merges;
        self.columns.resize_with(index + 1, Column::default);
        self.columns[index].merge(window);
        self.windows += 1;
    }

    /// The first key of each row; there is at least one. Rows hold similar amounts of the data in `stored`. Rows of equal
    /// traffic would make every steady load look uniform.
    pub(super) fn row_starts(&self, stored: &[RangeHeat]) -> Vec<Vec<u8>> {
        let samples = self.columns.iter().flat_map(|column| column.series.values().flatten());
        let mut keys: BTreeSet<&[u8]> = samples.map(|(key, _)| key.as_slice()).collect();
        keys.extend(stored.iter().map(|range| truncated(&range.start)));
        let keys: Vec<&[u8]> = keys.into_iter().collect();
        let size = |range: &RangeHeat| range.bytes.iter().map(|tier| tier.bytes as f64).sum::<f64>();
        let total = stored.iter().map(size).sum::<f64>().max(1.0);
        let position = |bound: &[u8]| keys.partition_point(|key| *key < truncated(bound));
        let mut weights = vec![SAMPLED_SHARE / keys.len() as f64; keys.len()];
        for range in stored {
            let first = position(&range.start[..]);
            let end = if range.end.is_empty() { keys.len() } else { position(&range.end[..]).max(first + 1) };
            let share = (1.0 - SAMPLED_SHARE) * size(range) / total / (end - first) as f64;
            weights[first..end].iter_mut().for_each(|weight| *weight += share);
        }
        let step = weights.iter().sum::<f64>() / MAX_ROWS as f64;
        let (mut starts, mut filled) = (vec![Vec::new()], 0.0);
        for (key, weight) in keys.iter().zip(weights) {
            if filled >= step {
                starts.push(key.to_vec());
                filled %= step;
            }
            filled += weight;
        }
        starts
    }
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1::TierBytes;

    use super::*;

    /// One read of each key in one second.
    fn window(second: u32, keys: std::ops::Range<u32>) -> Column {
        let mut column = Column { end: f64::from(second + 1), sampled_seconds: 1.0, ..Column::default() };
        keys.for_each(|key| column.add(Series::Memory, &key.to_be_bytes(), 1.0));
        column
    }

    fn busy_rows(column: &Column, starts: &[Vec<u8>]) -> Vec<usize> {
        let rates = column.rates(&Series::Memory, starts);
        (0..rates.len()).filter(|row| rates[*row] > 0.0).collect()
    }

    #[test]
    fn a_long_recording_of_a_moving_hotspot_is_a_bounded_diagonal_with_the_true_rate() {
        let mut timeline = Timeline::default();
        for second in 0..480 {
            timeline.push(Column { partial: second == 5, ..window(second, second * 300..(second + 1) * 300) });
        }
        let starts = timeline.row_starts(&[]);
        assert_eq!((timeline.columns.len(), starts.len()), (MAX_COLUMNS, MAX_ROWS));
        for (index, column) in timeline.columns.iter().enumerate() {
            assert!(column.series[&Series::Memory].len() <= MAX_SAMPLES);
            assert!((column.rates(&Series::Memory, &starts).iter().sum::<f64>() - 300.0).abs() < 1.0);
            assert!(busy_rows(column, &starts).iter().all(|row| row.abs_diff(index * MAX_ROWS / MAX_COLUMNS) <= 1));
            assert_eq!(column.partial, index == 1);
        }
    }

    #[test]
    fn data_that_nobody_reads_keeps_most_rows() {
        let bound = |index: u32| (index * 1000).to_be_bytes().to_vec();
        let range = |index: u32| RangeHeat {
            start: bound(index).into(),
            end: bound(index + 1).into(),
            bytes: vec![TierBytes { tier: "cold".to_owned(), bytes: 1 << 20 }],
            ..RangeHeat::default()
        };
        let mut timeline = Timeline::default();
        timeline.push(window(0, 50_000..51_000));
        let starts = timeline.row_starts(&(0..100).map(range).collect::<Vec<_>>());
        let busy = busy_rows(&timeline.columns[0], &starts);
        assert!(!busy.is_empty() && busy.iter().all(|row| (18..30).contains(row)), "{busy:?}");
    }
}
