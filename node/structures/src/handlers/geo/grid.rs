//! Points, and the 52-bit geohashes that Redis stores as their scores.

use std::collections::BTreeSet;
use std::ops::Range;

/// The resolution of each coordinate.
const BITS: u32 = 26;
const CELLS: i64 = 1 << BITS;
/// A search reads at most this many cells along each axis.
const MAX_COVER_WIDTH: i64 = 4;

/// A coordinate axis that reaches this many degrees to both sides of zero.
#[derive(Clone, Copy)]
struct Axis(f64);

const LONGITUDE: Axis = Axis(180.0);
/// The range of the Web Mercator projection.
const LATITUDE: Axis = Axis(85.051_128_78);
/// The range of the geohash standard.
const FULL_LATITUDE: Axis = Axis(90.0);

impl Axis {
    fn unbounded_cell(self, degrees: f64) -> i64 {
        ((degrees + self.0) / (2.0 * self.0) * CELLS as f64).floor() as i64
    }

    fn cell(self, degrees: f64) -> i64 {
        self.unbounded_cell(degrees).clamp(0, CELLS - 1)
    }

    fn center(self, cell: u64) -> f64 {
        let edge = |cell: u64| cell as f64 / CELLS as f64 * (2.0 * self.0) - self.0;
        edge(cell).midpoint(edge(cell + 1)).min(self.0)
    }
}

/// Coordinates in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE.0 && self.latitude.abs() <= LATITUDE.0
    }

    pub(super) fn hash(self) -> u64 {
        interleave(LONGITUDE.cell(self.longitude), LATITUDE.cell(self.latitude))
    }

    pub(super) fn from_hash(hash: u64) -> Self {
        let even_bits = |hash: u64| (0..32).map(|bit| (hash >> (2 * bit) & 1) << bit).sum();
        Self { longitude: LONGITUDE.center(even_bits(hash >> 1)), latitude: LATITUDE.center(even_bits(hash)) }
    }

    /// The standard geohash in ten characters, and the `0` that Redis appends.
    pub(super) fn standard_geohash(self) -> Vec<u8> {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = interleave(LONGITUDE.cell(self.longitude), FULL_LATITUDE.cell(self.latitude));
        let digits = (1..=10).filter_map(|digit| ALPHABET.get((hash >> (2 * BITS - 5 * digit)) as usize % 32));
        digits.chain(b"0").copied().collect()
    }

    /// Ascending ranges of hashes that include every point within `reach` degrees on both axes.
    pub(super) fn cover(self, reach: Self) -> Vec<Range<u64>> {
        let [west, east] = [-1.0, 1.0].map(|side| LONGITUDE.unbounded_cell(self.longitude + side * reach.longitude));
        let [south, north] = [-1.0, 1.0].map(|side| LATITUDE.cell(self.latitude + side * reach.latitude));
        let width = |shift: u32| ((east >> shift) - (west >> shift)).max((north >> shift) - (south >> shift)) + 1;
        let shift = (0..BITS).find(|shift| width(*shift) <= MAX_COVER_WIDTH).unwrap_or(BITS);
        let columns = (west >> shift..=east >> shift).map(|column| column.rem_euclid(CELLS >> shift));
        let cells: BTreeSet<_> = columns
            .flat_map(|column| (south >> shift..=north >> shift).map(move |row| interleave(column, row)))
            .collect();
        cells.into_iter().map(|cell| cell << (2 * shift)..(cell + 1) << (2 * shift)).collect()
    }
}

fn interleave(column: i64, row: i64) -> u64 {
    let spread = |cell: i64| (0..BITS).map(|bit| (cell.cast_unsigned() >> bit & 1) << (2 * bit)).sum::<u64>();
    spread(column) << 1 | spread(row)
}
