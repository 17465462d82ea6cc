//! The records, and the requests that clients make on them. A record's key and value follow from its number.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub const KEY_BYTES: usize = 18;
pub const VALUE_BYTES: usize = 1000;
/// So few records that every cache holds them.
pub const CACHED_RECORDS: u64 = 1000;
/// The first byte of a string's key.
pub const STRING: u8 = b's';
/// The first byte of a hash's key.
pub const HASH: u8 = b'h';

/// The SplitMix64 permutation.
const fn scatter(number: u64) -> u64 {
    let mut bits = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The key of a record. Consecutive records are scattered over the key space.
pub fn key(kind: u8, record: u64) -> [u8; KEY_BYTES] {
    key_at(kind, scatter(record))
}

/// The keys that divide the strings evenly among shards.
pub fn split_keys(shards: u64) -> Vec<Vec<u8>> {
    (1..shards).map(|shard| key_at(STRING, u64::MAX / shards * shard).to_vec()).collect()
}

fn key_at(kind: u8, position: u64) -> [u8; KEY_BYTES] {
    std::array::from_fn(|index| match index {
        0 => kind,
        1 => b':',
        _ => b"0123456789abcdef"[(position >> (4 * (KEY_BYTES - 1 - index))) as usize & 15],
    })
}

/// Incompressible values, as windows into random bytes.
#[derive(Clone)]
pub struct Values {
    pool: Bytes,
    /// The size of a value.
    pub bytes: usize,
}

impl Values {
    pub fn new(pool_bytes: usize, seed: u64) -> Self {
        let mut pool = vec![0; pool_bytes + VALUE_BYTES];
        ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut pool);
        Self { pool: pool.into(), bytes: VALUE_BYTES }
    }

    pub fn of(&self, record: u64) -> &[u8] {
        &self.pool[scatter(!record) as usize % (self.pool.len() - self.bytes)..][..self.bytes]
    }
}

/// Which records a load uses.
#[derive(Debug, Clone, Copy)]
pub enum Keys {
    /// 95 % of the draws are hot, and the others uniform.
    Hotspot,
    /// All records.
    Uniform,
    /// The first 5 % of the records.
    Hot,
    /// The other 95 %.
    Cold,
    /// The first 25 % of the records.
    WideHot,
    /// Like [`Keys::Hotspot`], with the hot set of [`Keys::WideHot`].
    WideHotspot,
    /// The first [`CACHED_RECORDS`].
    Cached,
    /// Records that do not exist yet.
    New,
    /// So many records, each once. The load then ends.
    Each(u64),
    /// These reads of the trace, in order. The load then ends.
    Trace { start: usize, end: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    Get,
    Set,
    /// 95 % GET and 5 % SET.
    Mixed,
    GetSet,
    HGet,
    HSet,
    MGet,
    MSet,
    /// `EVAL` of a fixed-window rate limiter.
    RateLimit,
    /// `MULTI`, an `INCR` of each of these keys, and `EXEC`.
    IncrementBoth([&'static str; 2]),
    /// Through the Rust client, which sends a request to the shard's leader.
    GrpcGet,
    /// Through a generated client, so that one node gets the whole batch.
    GrpcBatchGet,
}

/// The requests of clients that each have their own connection.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub command: Command,
    pub keys: Keys,
    pub clients: usize,
    /// The commands of a pipeline, or the keys of a multi-key command.
    pub depth: usize,
    /// The time between the round trips of all clients together. Without it, the loop is closed.
    pub interval: Option<Duration>,
}

impl Load {
    /// 64 clients without pipelining.
    pub const fn new(command: Command, keys: Keys) -> Self {
        Self { command, keys, clients: 64, depth: 1, interval: None }
    }

    pub const fn clients(self, clients: usize) -> Self {
        Self { clients, ..self }
    }

    pub const fn depth(self, depth: usize) -> Self {
        Self { depth, ..self }
    }

    pub fn paced(self, per_second: u32) -> Self {
        Self { interval: Some(Duration::from_secs(1) / per_second), ..self }
    }
}

/// One client's sequence of records.
pub struct Draws {
    pub keys: Keys,
    pub records: u64,
    pub random: ChaCha8Rng,
    /// The position in [`Keys::Each`] or [`Keys::Trace`], which the clients of a load share.
    pub cursor: Arc<AtomicU64>,
    pub trace: Arc<[u64]>,
}

impl Iterator for Draws {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let hot = self.records / 20;
        let range = match self.keys {
            Keys::Hotspot | Keys::WideHotspot if self.random.random_ratio(1, 20) => 0..self.records,
            Keys::Hotspot | Keys::Hot => 0..hot,
            Keys::WideHotspot | Keys::WideHot => 0..self.records / 4,
            Keys::Uniform => 0..self.records,
            Keys::Trace { start, end } => {
                return self.trace[start..end].get(self.cursor.fetch_add(1, Ordering::Relaxed) as usize).copied();
            }
            Keys::Cold => hot..self.records,
            Keys::Cached => 0..CACHED_RECORDS,
            Keys::New => self.records..u64::MAX,
            Keys::Each(count) => return Some(self.cursor.fetch_add(1, Ordering::Relaxed)).filter(|next| *next < count),
        };
        Some(self.random.random_range(range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_of_a_trace_is_replayed_once() {
        let (keys, random) = (Keys::Trace { start: 1, end: 4 }, ChaCha8Rng::seed_from_u64(1));
        let draws = Draws { keys, records: 9, random, cursor: Arc::default(), trace: vec![5, 8, 2, 8, 3].into() };
        assert_eq!(draws.collect::<Vec<_>>(), [8, 2, 8]);
    }

    #[test]
    fn the_hot_set_gets_most_draws_and_is_spread_over_all_shards() {
        let random = ChaCha8Rng::seed_from_u64(1);
        let draws =
            Draws { keys: Keys::Hotspot, records: 1_000_000, random, cursor: Arc::default(), trace: Arc::default() };
        let (splits, mut by_shard) = (split_keys(8), [0; 8]);
        for record in draws.take(10_000).filter(|record| *record < 50_000) {
            by_shard[splits.partition_point(|split| split[..] <= key(STRING, record)[..])] += 1;
        }
        assert!((9400..9650).contains(&by_shard.iter().sum::<i32>()), "{by_shard:?}");
        assert!(by_shard.iter().all(|draws| (1000..1400).contains(draws)), "{by_shard:?}");
    }
}
